/**
 * A RESP2 connection to a Redis server. It reads from the socket only when the caller asks for more, so a busy caller
 * applies backpressure to the server. The caller can also read raw bytes, which no client library allows. Replication
 * needs this, because the server sends a snapshot between two replies.
 */
import net from 'node:net';
import tls from 'node:tls';

import { QuorateError } from '../../../foundation/base/errors/index.js';
import type { LoginOptions } from '../../../foundation/ports/index.js';
import { lineOf } from '../../bytes-text.js';

/** An error reply from the server. */
export class ErrorReply {
  constructor(readonly text: string) {}
}

/** A status is a string, and a bulk string a `Buffer`. */
export type Reply = Buffer | string | number | null | ErrorReply | readonly Reply[];
export type RedisCommand = readonly (string | Uint8Array)[];

/** The part of the adapters' resolver that a connection needs. */
export interface HostNames {
  readonly lookup: net.LookupFunction;
  /** What is wrong with the host's recent lookups, or an empty string. */
  problemOf(host: string): string;
}

export interface ConnectionSettings {
  readonly names: HostNames;
  readonly login: LoginOptions;
  /** Null if TLS isn't used. */
  readonly tls: tls.ConnectionOptions | null;
  /** How long the server may stay silent while a reply is expected. */
  readonly timeoutMs: number;
}

const LINE_BYTES_MAX = 64 * 1024;
const DEPTH_MAX = 8;
const CRLF = Buffer.from('\r\n');
const INCOMPLETE = Symbol('incomplete');

export class RedisConnection {
  /** The total size of all replies that `nextReply` has returned. */
  replyBytes = 0;
  private buffer: Buffer = Buffer.alloc(0);
  private at = 0;
  /** How many bytes the buffer must have before the current reply can be parsed. */
  private neededBytes = 0;
  private readonly chunks: AsyncIterator<Buffer>;
  private lastCall: Promise<unknown> = Promise.resolve();

  private constructor(
    readonly address: string,
    private readonly socket: net.Socket,
    private readonly timeoutMs: number,
    names: HostNames,
  ) {
    this.chunks = socket[Symbol.asyncIterator]() as AsyncIterator<Buffer>;
    socket.on('error', () => undefined); // the next read reports the error
    socket.on('timeout', () => {
      const dns = socket.connecting ? names.problemOf(hostOf(address)) : '';
      socket.destroy(new Error(`no reply within ${timeoutMs} ms${dns && `; ${dns}`}`));
    });
  }

  /**
   * Connects and logs in. The connection stays open until the signal fires. Rejects with UNAVAILABLE or
   * UNAUTHENTICATED.
   */
  static async open(
    address: string,
    settings: ConnectionSettings,
    signal: AbortSignal,
  ): Promise<RedisConnection> {
    signal.throwIfAborted();
    const socket = socketTo(address, settings);
    socket.setNoDelay(true).setKeepAlive(true, 10_000);
    signal.addEventListener('abort', () => socket.destroy());
    const connection = new RedisConnection(address, socket, settings.timeoutMs, settings.names);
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

  /** Returns the replies, including error replies. Concurrent calls run one after another. */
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
    if (reply instanceof ErrorReply) throw this.rejection(String(command[0]), reply);
    return reply;
  }

  /** For commands that a managed service may have renamed or disabled. Returns undefined in that case. */
  async callIfAllowed(...command: RedisCommand): Promise<Reply | undefined> {
    const [reply = null] = await this.pipeline([command]);
    if (!(reply instanceof ErrorReply)) return reply;
    if (TRANSIENT.test(reply.text)) throw this.rejection(String(command[0]), reply);
    return undefined;
  }

  /** The fields of an INFO section. Empty if the server hides the section. */
  async info(section: string): Promise<Map<string, string>> {
    const lines = textOf(await this.callIfAllowed('INFO', section))
      .split(/\r?\n/)
      .filter((line) => line.includes(':'));
    return new Map(
      lines.map((line) => [line.slice(0, line.indexOf(':')), line.slice(line.indexOf(':') + 1)]),
    );
  }

  /** Builds the error for a command that the server rejected. */
  rejection(command: string, { text }: ErrorReply): QuorateError {
    // The error for an unknown command quotes its arguments, which may include the password.
    const message = `${this.address} rejected ${command}: ${lineOf(text.replace(/, with args beginning.*/s, ''))}`;
    if (command === 'AUTH' || text.startsWith('NOAUTH')) {
      return new QuorateError('UNAUTHENTICATED', message, {
        next: "pass the source's credentials with --source-password-file FILE, and --source-user NAME if it has users",
      });
    }
    if (!text.startsWith('NOPERM'))
      return new QuorateError('UNAVAILABLE', message, { next: 'check the source' });
    return new QuorateError('PERMISSION_DENIED', message, {
      next: "see docs/guides/migration.md for the permissions that the source's user needs",
    });
  }

  /**
   * Returns the next reply, or undefined until `receive` has delivered all of it. Bulk strings stay valid after later
   * reads.
   */
  nextReply(): Reply | undefined {
    const start = this.at;
    const reply = this.parse(0);
    if (reply === INCOMPLETE) this.at = start;
    this.replyBytes += this.at - start;
    return reply === INCOMPLETE ? undefined : reply;
  }

  /** Returns the next non-empty line. A server sends empty lines while it is creating a snapshot. */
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

  /** Returns between 1 and `countMax` bytes. */
  async bytes(countMax: number): Promise<Buffer> {
    if (this.at === this.buffer.length) await this.receive();
    const bytes = this.buffer.subarray(this.at, this.at + countMax);
    this.at += bytes.length;
    return bytes;
  }

  /** Pushes back the last `count` bytes that `bytes` returned. */
  unread(count: number): void {
    this.at -= count;
  }

  /** Waits for more bytes. Rejects with UNAVAILABLE when the connection is lost. */
  async receive(): Promise<void> {
    const parts = [this.buffer.subarray(this.at)];
    let missing = this.neededBytes - this.buffer.length;
    do {
      const chunk = await this.chunks.next().catch((error: Error) => this.fail(error.message));
      if (chunk.done === true) this.fail('it closed the connection');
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
    throw new QuorateError('UNAVAILABLE', `the source at ${this.address} failed: ${problem.trim()}`, {
      next: 'check its address, and whether it needs TLS (rediss://, --source-tls-ca)',
    });
  }
}

function hostOf(address: string): string {
  return address.slice(0, address.lastIndexOf(':')).replace(/^\[|\]$/g, '');
}

function socketTo(address: string, settings: ConnectionSettings): net.Socket {
  const host = hostOf(address);
  const port = Number(address.slice(address.lastIndexOf(':') + 1));
  const options = { host, port, lookup: settings.names.lookup };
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

/** Transient errors: the server allows the command, but can't run it right now. */
export const TRANSIENT = /^(LOADING|NOMASTERLINK|BUSY|TRYAGAIN|MASTERDOWN|CLUSTERDOWN)/;

const NO_RESP = "it doesn't use the Redis protocol";

/** Converts a string or number reply to text. Returns an empty string for other replies. */
export function textOf(reply: Reply | undefined): string {
  return Buffer.isBuffer(reply) || typeof reply === 'string' || typeof reply === 'number'
    ? reply.toString()
    : '';
}

/** Returns an empty array if the reply isn't an array. */
export function listOf(reply: Reply | undefined): readonly Reply[] {
  return Array.isArray(reply) ? (reply as readonly Reply[]) : [];
}
