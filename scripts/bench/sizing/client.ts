/** A Redis client for the `sizing` suite, whose commands all have short replies. */
import { once } from 'node:events';
import net from 'node:net';

import { parseReply, type RespValue } from '../load/resp-values.js';

export type Words = readonly (string | number)[];

/** About this much is sent before the client waits for the replies. */
const BATCH_BYTES = 256 * 1024;

function encode(words: Words): string {
  let text = `*${words.length}\r\n`;
  for (const word of words) text += `$${String(word).length}\r\n${word}\r\n`;
  return text;
}

export class Client {
  private input = '';
  private readonly pending: { resolve(value: RespValue): void; reject(error: unknown): void }[] = [];

  private constructor(private readonly socket: net.Socket) {
    socket.setEncoding('latin1');
    socket.on('data', (text: string) => this.onData(text));
    socket.on('error', () => undefined); // `close` follows
    socket.on('close', () => this.fail(new Error('the connection was closed')));
  }

  static async connect(port: number): Promise<Client> {
    const socket = net.connect({ port, host: '127.0.0.1', noDelay: true });
    await once(socket, 'connect');
    return new Client(socket);
  }

  /** An error reply rejects all pending calls, and closes the connection. */
  call(...words: Words): Promise<RespValue> {
    return this.send(encode(words), 1);
  }

  /** Pipelines the commands that `commandOf` returns for the numbers from `from` up to `to`, which is excluded. */
  async callEach(from: number, to: number, commandOf: (n: number) => Words): Promise<void> {
    for (let n = from; n < to;) {
      const first = n;
      let text = '';
      while (n < to && text.length < BATCH_BYTES) text += encode(commandOf(n++));
      await this.send(text, n - first);
    }
  }

  /** A numeric field of `INFO`. */
  async info(section: string, field: string): Promise<number> {
    const text = String(await this.call('INFO', section));
    const value = new RegExp(`^${field}:(\\d+)`, 'm').exec(text)?.[1];
    if (value === undefined) throw new Error(`INFO ${section} has no ${field}`);
    return Number(value);
  }

  close(): void {
    this.socket.destroy();
  }

  /** Resolves to the last of `count` replies. */
  private send(text: string, count: number): Promise<RespValue> {
    return new Promise((resolve, reject) => {
      if (this.socket.destroyed) return reject(new Error('the connection was closed'));
      const earlier = { resolve: () => undefined, reject };
      for (let i = 1; i < count; i++) this.pending.push(earlier);
      this.pending.push({ resolve, reject });
      this.socket.write(text, 'latin1');
    });
  }

  private onData(text: string): void {
    const input = this.input + text;
    let at = 0;
    try {
      for (let reply = parseReply(input); reply !== null; reply = parseReply(input, at)) {
        at = reply.end;
        this.pending.shift()?.resolve(reply.value);
      }
    } catch (error) {
      this.fail(error);
    }
    this.input = input.slice(at);
  }

  private fail(error: unknown): void {
    this.close();
    for (const call of this.pending.splice(0)) call.reject(error);
  }
}
