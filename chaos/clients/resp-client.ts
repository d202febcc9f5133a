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
  private buffered: Buffer = Buffer.alloc(0);
  private readonly waiting: Waiter[] = [];
  private lost: Error | null = null;

  private constructor(private readonly socket: net.Socket) {
    socket.setNoDelay(true);
    socket.on('data', (bytes: Buffer) => {
      this.buffered = this.buffered.length === 0 ? bytes : Buffer.concat([this.buffered, bytes]);
      this.drain();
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

  private drain(): void {
    let at = 0;
    for (;;) {
      const parsed = parseReply(this.buffered, at);
      if (!parsed) break;
      at = parsed.end;
      this.waiting.shift()?.resolve(parsed.reply);
    }
    this.buffered = this.buffered.subarray(at);
  }

  private lose(error: Error): void {
    if (this.lost) return;
    this.lost = error;
    for (const waiter of this.waiting.splice(0)) waiter.reject(error);
  }
}

/** Parses one reply at `start`. Returns null if the reply is incomplete. */
function parseReply(bytes: Buffer, start: number): { reply: Reply; end: number } | null {
  const lineEnd = bytes.indexOf('\r\n', start);
  if (lineEnd < 0) return null;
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

function parseBulk(bytes: Buffer, start: number, length: number): { reply: Reply; end: number } | null {
  if (length < 0) return { reply: null, end: start };
  const end = start + length + 2;
  return bytes.length < end ? null : { reply: bytes.toString('utf8', start, start + length), end };
}

function parseArray(bytes: Buffer, start: number, length: number): { reply: Reply; end: number } | null {
  if (length < 0) return { reply: null, end: start };
  const items: Reply[] = [];
  let at = start;
  for (let i = 0; i < length; i++) {
    const item = parseReply(bytes, at);
    if (!item) return null;
    items.push(item.reply);
    at = item.end;
  }
  return { reply: items, end: at };
}
