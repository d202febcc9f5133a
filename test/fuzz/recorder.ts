/**
 * A proxy in front of the nodes' ports that records what clients send. Nodes advertise its address, so peer links pass
 * through it too.
 */
import { once } from 'node:events';
import net from 'node:net';

export const RECORDER_HOST = '127.0.0.2';

interface RecordedConnection {
  readonly port: number;
  readonly chunks: Buffer[];
  readonly client: net.Socket;
}

export class Recorder {
  private readonly open = new Set<RecordedConnection>();
  private readonly recorded: RecordedConnection[] = [];
  private readonly servers = new Map<number, net.Server>();
  private isRecording = true;

  async listen(port: number): Promise<void> {
    const server = net.createServer({ noDelay: true }, (client) => this.accept(port, client));
    this.servers.set(port, server);
    await once(server.listen(port, RECORDER_HOST), 'listening');
  }

  /** The bytes of each connection to these ports so far. */
  take(...ports: number[]): Buffer[] {
    return this.recorded
      .filter(({ port }) => ports.includes(port))
      .map(({ chunks }) => Buffer.concat(chunks));
  }

  stopRecording(): void {
    this.isRecording = false;
  }

  stopListening(port: number): void {
    this.servers.get(port)?.close();
  }

  close(): void {
    for (const server of this.servers.values()) server.close();
    for (const { client } of this.open) client.destroy();
  }

  private accept(port: number, client: net.Socket): void {
    const node = net.connect({ port, host: '127.0.0.1', noDelay: true });
    const connection: RecordedConnection = { port, chunks: [], client };
    this.open.add(connection);
    if (this.isRecording) this.recorded.push(connection);
    client.on('data', (bytes: Buffer) => {
      if (this.isRecording) connection.chunks.push(bytes);
    });
    for (const [from, to] of [
      [client, node],
      [node, client],
    ] as const) {
      from.on('error', () => undefined); // 'close' follows
      from.on('close', () => {
        this.open.delete(connection);
        to.destroy();
      });
      from.pipe(to);
    }
  }
}
