/**
 * A connection to a Redis server, in RESP2. Replies are pulled, so a caller that is busy holds the server back. The raw bytes can be
 * read, too: replication sends a snapshot between two replies, which no client library passes on.
 */
import net from 'node:net';
import tls from 'node:tls';

import { QuorateError } from '../../../base/errors/index.js';
import type { LoginOptions } from '../../../ports/index.js';
import { lineOf } from '../../bytes-text.js';

/** An error that the server has sent. */
export class ErrorReply {
  constructor(readonly text: string) {}
}

/** A status is a string, and a bulk string a `Buffer`. */
export type Reply = Buffer | string | number | null | ErrorReply | readonly Reply[];
export type RedisCommand = readonly (string | Uint8Array)[];

export interface ConnectionSettings {
  readonly login: LoginOptions;
  /** Null: nothing is encrypted. */
  readonly tls: tls.ConnectionOptions | null;
  /** How long the server may be silent while a reply is due. */
  readonly timeoutMs: number;
}

const LINE_BYTES_MAX = 64 * 1024;
const DEPTH_MAX = 8;
const CRLF = Buffer.from('\r\n');
const INCOMPLETE = Symbol('incomplete');

export class RedisConnection {
  /** The bytes of all replies that `nextReply` has returned. */
  replyBytes = 0;
  private buffer: Buffer = Buffer.alloc(0);
  private at = 0;
  /** The reply at hand is known to need so many bytes of the buffer. */
  private neededBytes = 0;
  private readonly chunks: AsyncIterator<Buffer>;
  private lastCall: Promise<unknown> = Promise.resolve();

  private constructor(
    readonly address: string,
    private readonly socket: net.Socket,
    private readonly timeoutMs: number,
  ) {
    this.chunks = socket[Symbol.asyncIterator]() as AsyncIterator<Buffer>;
    socket.on('error', () => undefined); // the next read has it
    socket.on('timeout', () => socket.destroy(new Error(`no answer within ${timeoutMs} ms`)));
  }

  /** Logs in. The connection lasts until the signal fires. Rejects with UNAVAILABLE or UNAUTHENTICATED. */
  static async open(
    address: string,
    settings: ConnectionSettings,
    signal: AbortSignal,
  ): Promise<RedisConnection> {
    signal.throwIfAborted();
    const socket = socketTo(address, settings);
    socket.setNoDelay(true).setKeepAlive(true, 10_000);
    signal.addEventListener('abort', () => socket.destroy());
    const connection = new RedisConnection(address, socket, settings.timeoutMs);
    const { user, password = '' } = settings.login;
    const hasLogin = user !== undefined || password !== '';
    await connection.call(
      ...(hasLogin ? ['AUTH', ...(user === undefined ? [] : [user]), password] : ['PING']),
    );
    return connection;
  }

  send(commands: readonly RedisCommand[]): void {
    let text = '';
    for (const command of commands) {
      text += `*${command.length}\r\n`;
      for (const word of command) {
        const bytes =
          typeof word === 'string'
            ? Buffer.from(word)
            : Buffer.from(word.buffer, word.byteOffset, word.length);
        text += `$${bytes.length}\r\n${bytes.toString('latin1')}\r\n`;
      }
    }
    this.socket.write(text, 'latin1');
  }

  /** The replies, errors included. Callers may overlap: they take turns. */
  pipeline(commands: readonly RedisCommand[]): Promise<Reply[]> {
    const replies = this.lastCall.then(async () => {
      this.socket.setTimeout(this.timeoutMs);
      this.send(commands);
      const read: Reply[] = [];
      while (read.length < commands.length) {
        const reply = this.nextReply();
        if (reply === undefined) await this.receive();
        else read.push(reply);
      }
      this.socket.setTimeout(0);
      return read;
    });
    this.lastCall = replies;
    return replies;
  }

  /** Rejects if the reply is an error. */
  async call(...command: RedisCommand): Promise<Reply> {
    const [reply = null] = await this.pipeline([command]);
    if (reply instanceof ErrorReply) throw this.refusal(String(command[0]), reply);
    return reply;
  }

  /** For a command that a managed service may have renamed or forbidden; undefined if it has. */
  async callIfAllowed(...command: RedisCommand): Promise<Reply | undefined> {
    const [reply = null] = await this.pipeline([command]);
    if (!(reply instanceof ErrorReply)) return reply;
    if (TRANSIENT.test(reply.text)) throw this.refusal(String(command[0]), reply);
    return undefined;
  }

  /** The fields of a section of INFO. Empty if the server hides it. */
  async info(section: string): Promise<Map<string, string>> {
    const lines = textOf(await this.callIfAllowed('INFO', section))
      .split(/\r?\n/)
      .filter((line) => line.includes(':'));
    return new Map(
      lines.map((line) => [line.slice(0, line.indexOf(':')), line.slice(line.indexOf(':') + 1)]),
    );
  }

  /** The error for a command that the server has refused. */
  refusal(command: string, { text }: ErrorReply): QuorateError {
    const message = `${this.address} refuses ${command}: ${lineOf(text)}`;
    if (command === 'AUTH' || text.startsWith('NOAUTH')) {
      return new QuorateError('UNAUTHENTICATED', message, {
        next: 'give the login of the source: --source-password-file FILE, and --source-user NAME if it has users',
      });
    }
    if (!text.startsWith('NOPERM'))
      return new QuorateError('UNAVAILABLE', message, { next: 'check the source' });
    return new QuorateError('PERMISSION_DENIED', message, {
      next: 'docs/guides/migration.md lists the rights that the user of the source needs',
    });
  }

  /** The next reply; undefined until `receive` has brought all of it. Bulk strings stay valid. */
  nextReply(): Reply | undefined {
    const start = this.at;
    const reply = this.parse(0);
    if (reply === INCOMPLETE) this.at = start;
    this.replyBytes += this.at - start;
    return reply === INCOMPLETE ? undefined : reply;
  }

  /** The next line that isn't empty. A server sends empty ones while it makes a snapshot. */
  async line(): Promise<string> {
    for (;;) {
      while (this.buffer[this.at] === CRLF[1]) this.at++;
      const line = this.parseLine();
      if (line !== INCOMPLETE) return line;
      this.socket.setTimeout(this.timeoutMs);
      await this.receive();
      this.socket.setTimeout(0);
    }
  }

  /** At least one byte, and at most so many. */
  async bytes(countMax: number): Promise<Buffer> {
    if (this.at === this.buffer.length) await this.receive();
    const bytes = this.buffer.subarray(this.at, this.at + countMax);
    this.at += bytes.length;
    return bytes;
  }

  /** Gives back the last bytes that `bytes` has returned. */
  unread(count: number): void {
    this.at -= count;
  }

  /** Waits for more bytes. Rejects with UNAVAILABLE when the connection is lost. */
  async receive(): Promise<void> {
    const parts = [this.buffer.subarray(this.at)];
    let missing = this.neededBytes - this.buffer.length;
    do {
      const chunk = await this.chunks.next().catch((error: Error) => this.fail(error.message));
      if (chunk.done === true) this.fail('it has closed the connection');
      parts.push(chunk.value);
      missing -= chunk.value.length;
    } while (missing > 0);
    [this.buffer, this.at, this.neededBytes] = [Buffer.concat(parts), 0, 0];
  }

  private parse(depth: number): Reply | typeof INCOMPLETE {
    const line = this.parseLine();
    if (line === INCOMPLETE) return line;
    if (line[0] === '+') return line.slice(1);
    if (line[0] === '-') return new ErrorReply(line.slice(1));
    const number = Number(line.slice(1));
    if (!Number.isInteger(number) || !':$*'.includes(line[0] ?? ' ') || depth > DEPTH_MAX) this.fail(NO_RESP);
    if (line[0] === ':') return number;
    if (number < 0) return null;
    if (line[0] === '$') {
      const start = this.at;
      this.at += number + CRLF.length;
      if (this.at <= this.buffer.length) return this.buffer.subarray(start, start + number);
      this.neededBytes = this.at;
      return INCOMPLETE;
    }
    const replies: Reply[] = [];
    while (replies.length < number) {
      const reply = this.parse(depth + 1);
      if (reply === INCOMPLETE) return reply;
      replies.push(reply);
    }
    return replies;
  }

  private parseLine(): string | typeof INCOMPLETE {
    const { buffer, at } = this;
    let end = at;
    while (end < buffer.length && buffer[end] !== CRLF[1]) end++;
    if (end - at > LINE_BYTES_MAX) this.fail(NO_RESP);
    if (end === buffer.length) return INCOMPLETE;
    this.at = end + 1;
    return buffer.toString('latin1', at, Math.max(at, end - 1));
  }

  private fail(problem: string): never {
    this.socket.destroy();
    throw new QuorateError('UNAVAILABLE', `the source at ${this.address} fails: ${problem.trim()}`, {
      next: 'check its address, and whether it needs TLS (rediss://, --source-tls-ca)',
    });
  }
}

function socketTo(address: string, settings: ConnectionSettings): net.Socket {
  const colon = address.lastIndexOf(':');
  const host = address.slice(0, colon).replace(/^\[|\]$/g, '');
  const options = { host, port: Number(address.slice(colon + 1)) };
  try {
    return settings.tls === null
      ? net.connect(options)
      : tls.connect({ ...options, ...settings.tls, ...(net.isIP(host) === 0 && { servername: host }) });
  } catch (error) {
    throw new QuorateError('INVALID_ARGUMENT', `cannot connect to ${lineOf(address)}: ${String(error)}`, {
      next: 'check the address, and the files of --source-tls-cert and --source-tls-key',
    });
  }
}

/** Errors that pass: the server allows the command, but not now. */
export const TRANSIENT = /^(LOADING|NOMASTERLINK|BUSY|TRYAGAIN|MASTERDOWN|CLUSTERDOWN)/;

const NO_RESP = 'it does not speak the protocol of Redis';

/** A string or a number as text; empty for other replies. */
export function textOf(reply: Reply | undefined): string {
  return Buffer.isBuffer(reply) || typeof reply === 'string' || typeof reply === 'number'
    ? reply.toString()
    : '';
}

/** Empty if the reply is no array. */
export function listOf(reply: Reply | undefined): readonly Reply[] {
  return Array.isArray(reply) ? (reply as readonly Reply[]) : [];
}
