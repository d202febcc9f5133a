/**
 * A minimal RESP2 client with one connection, for tests against real processes. Commands may be pipelined, and replies
 * arrive in order. If the connection is lost, all pending and later commands are rejected.
 */
import net from 'node:net';
import tls from 'node:tls';

/** An error reply. It is returned as a value, so that tests can inspect its text. */
export class ReplyError {
  constructor(readonly text: string) {}
}

export type Reply = string | number | null | ReplyError | Reply[];

interface Waiter {
  readonly resolve: (reply: Reply) => void;
  readonly reject: (error: Error) => void;
}

export class RespClient {
  /** The bytes that aren't parsed yet. They are joined only when enough have arrived to get further. */
  private pieces: Buffer[] = [];
  private missingBytes = 0;
  private readonly waiting: Waiter[] = [];
  private lost: Error | null = null;

  /** Tests use `socket` to read slowly, or to send an unfinished command. */
  private constructor(readonly socket: net.Socket) {
    socket.setNoDelay(true);
    socket.on('data', (bytes: Buffer) => {
      this.pieces.push(bytes);
      this.missingBytes -= bytes.length;
      if (this.missingBytes <= 0) this.drain();
    });
    socket.on('error', (error) => this.lose(error));
    socket.on('close', () => this.lose(new Error('the connection was closed')));
  }

  /** Connects to `HOST:PORT`. Uses TLS if `secure` is a CA certificate or TLS options. */
  static connect(address: string, secure?: string | tls.ConnectionOptions): Promise<RespClient> {
    const colon = address.lastIndexOf(':');
    return new Promise((resolve, reject) => {
      const to = { host: address.slice(0, colon), port: Number(address.slice(colon + 1)) };
      const options = typeof secure === 'string' ? { ca: secure } : secure;
      const socket = options === undefined ? net.connect(to) : tls.connect({ ...to, ...options });
      socket.once('error', reject);
      socket.once('connect', () => {
        socket.off('error', reject);
        resolve(new RespClient(socket));
      });
    });
  }

  call(...words: readonly (string | number)[]): Promise<Reply> {
    if (this.lost) return Promise.reject(this.lost);
    const parts = words.map((word) => `$${Buffer.byteLength(String(word))}\r\n${word}\r\n`);
    return new Promise((resolve, reject) => {
      this.waiting.push({ resolve, reject });
      this.socket.write(`*${words.length}\r\n${parts.join('')}`);
    });
  }

  /** Sends the commands with one system call. */
  callAll(commands: readonly (readonly (string | number)[])[]): Promise<Reply[]> {
    this.socket.cork();
    const replies = commands.map((words) => this.call(...words));
    this.socket.uncork();
    return Promise.all(replies);
  }

  /** Sends raw bytes, for input that no real client would send, and returns the reply. */
  raw(bytes: string): Promise<Reply> {
    return new Promise((resolve, reject) => {
      this.waiting.push({ resolve, reject });
      this.socket.write(bytes);
    });
  }

  close(): void {
    this.socket.destroy();
  }

  /** After the connection is lost, returns once the start of the string that was arriving, if there is one. */
  takeUnfinishedString(): { readonly text: string; readonly announcedBytes: number } | null {
    const text = Buffer.concat(this.pieces.splice(0)).toString();
    const header = /^\$(\d+)\r\n/.exec(text);
    if (header === null) return null;
    const announcedBytes = Number(header[1]);
    return { text: text.slice(header[0].length, header[0].length + announcedBytes), announcedBytes };
  }

  private drain(): void {
    const bytes = this.pieces.length === 1 ? (this.pieces[0] as Buffer) : Buffer.concat(this.pieces);
    let at = 0;
    let parsed = parseReply(bytes, at);
    for (; parsed.reply !== undefined; parsed = parseReply(bytes, at)) {
      at = parsed.end;
      this.waiting.shift()?.resolve(parsed.reply);
    }
    this.pieces = at === bytes.length ? [] : [bytes.subarray(at)];
    this.missingBytes = parsed.end - bytes.length;
  }

  private lose(error: Error): void {
    if (this.lost) return;
    this.lost = error;
    for (const waiter of this.waiting.splice(0)) waiter.reject(error);
  }
}

/** If the reply is incomplete, there is no `reply`, and it ends at `end` at the earliest. */
interface Parsed {
  readonly reply?: Reply;
  readonly end: number;
}

/** Parses one reply at `start`. */
function parseReply(bytes: Buffer, start: number): Parsed {
  const lineEnd = bytes.indexOf('\r\n', start);
  if (lineEnd < 0) return { end: bytes.length + 1 };
  const text = bytes.toString('utf8', start + 1, lineEnd);
  const end = lineEnd + 2;
  switch (String.fromCharCode(bytes[start] ?? 0)) {
    case '+':
      return { reply: text, end };
    case '-':
      return { reply: new ReplyError(text), end };
    case ':':
      return { reply: Number(text), end };
    case '$':
      return parseBulk(bytes, end, Number(text));
    case '*':
      return parseArray(bytes, end, Number(text));
    default:
      throw new Error(`unexpected reply: ${bytes.toString('utf8', start, lineEnd)}`);
  }
}

function parseBulk(bytes: Buffer, start: number, length: number): Parsed {
  if (length < 0) return { reply: null, end: start };
  const end = start + length + 2;
  return bytes.length < end ? { end } : { reply: bytes.toString('utf8', start, start + length), end };
}

function parseArray(bytes: Buffer, start: number, length: number): Parsed {
  if (length < 0) return { reply: null, end: start };
  const items: Reply[] = [];
  let at = start;
  for (let i = 0; i < length; i++) {
    const item = parseReply(bytes, at);
    if (item.reply === undefined) return item;
    items.push(item.reply);
    at = item.end;
  }
  return { reply: items, end: at };
}
