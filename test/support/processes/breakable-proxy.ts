/** A TCP proxy to one address. Closing it drops all connections at once, as if the process had died. */
import { connect, createServer, type AddressInfo, type Server, type Socket } from 'node:net';

export class BreakableProxy {
  private server: Server | null = null;
  private address = '';
  private readonly sockets = new Set<Socket>();

  /** Returns an address on 127.0.0.1 that forwards to `target`. Later calls return the same address. */
  async reach(target: string): Promise<string> {
    if (this.address !== '') return this.address;
    const colon = target.lastIndexOf(':');
    const server = createServer((near) => {
      const far = connect(Number(target.slice(colon + 1)), target.slice(0, colon));
      this.pass(near, far);
      this.pass(far, near);
    });
    this.server = server;
    await new Promise<void>((resolve) => {
      server.listen(0, '127.0.0.1', resolve);
    });
    this.address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
    return this.address;
  }

  close(): void {
    this.server?.close();
    this.server = null;
    for (const socket of this.sockets) socket.resetAndDestroy();
  }

  private pass(from: Socket, to: Socket): void {
    this.sockets.add(from);
    from.on('close', () => {
      this.sockets.delete(from);
      to.destroy();
    });
    // A `close` event follows every error.
    from.on('error', () => undefined);
    from.pipe(to);
  }
}
