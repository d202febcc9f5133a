/** A RESP2 and RESP3 connection that sends commands and returns the raw bytes of each reply. */
import net from 'node:net';

/** A command's name and arguments. Each character is one byte. */
export type Command = readonly string[];

const LINE_END = '\r\n';
/** The time limit for all replies together. */
const REPLIES_MS_MAX = 20_000;

export class RawClient {
  private received = '';
  /** Called when bytes arrive or the connection closes. */
  private wake: () => void = () => undefined;

  private constructor(private readonly socket: net.Socket) {
    socket.setNoDelay(true);
    socket.setEncoding('latin1');
    socket.on('data', (text: string) => {
      this.received += text;
      this.wake();
    });
    socket.on('error', () => this.wake());
    socket.on('close', () => this.wake());
  }

  static connect(port: number): Promise<RawClient> {
    return new Promise((resolve, reject) => {
      const socket = net.connect(port, '127.0.0.1');
      socket.once('error', reject);
      socket.once('connect', () => resolve(new RawClient(socket)));
    });
  }

  /**
   * Sends all commands in one write. Returns one reply per command, or fewer if the server closes the connection. If
   * `readsAfter` is given, nothing is read from the socket until it has resolved.
   */
  async ask(commands: readonly Command[], readsAfter?: Promise<void>): Promise<string[]> {
    this.socket.write(commands.map(encode).join(''), 'latin1');
    if (readsAfter !== undefined) {
      this.socket.pause();
      await readsAfter;
      this.socket.resume();
    }
    return this.read(commands.length, (replyCount) => JSON.stringify(commands[replyCount]));
  }

  /** The next message that a subscriber gets; undefined if the server closes the connection. */
  async nextMessage(): Promise<string | undefined> {
    return (await this.read(1, () => 'the subscription'))[0];
  }

  private async read(count: number, nameOf: (replyCount: number) => string): Promise<string[]> {
    const replies: string[] = [];
    let at = 0;
    const endMs = performance.now() + REPLIES_MS_MAX;
    while (replies.length < count) {
      const end = replyEnd(this.received, at);
      if (end >= 0) {
        replies.push(this.received.slice(at, end));
        at = end;
      } else if (this.socket.destroyed) {
        break;
      } else if (performance.now() > endMs) {
        throw new Error(`no reply to ${nameOf(replies.length)}`);
      } else {
        await this.untilMore(endMs - performance.now());
      }
    }
    this.received = this.received.slice(at);
    return replies;
  }

  close(): void {
    this.socket.destroy();
  }

  private untilMore(timeoutMs: number): Promise<void> {
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, timeoutMs);
      this.wake = () => {
        clearTimeout(timer);
        resolve();
      };
    });
  }
}

function encode(words: Command): string {
  return `*${words.length}\r\n${words.map((word) => `$${word.length}\r\n${word}\r\n`).join('')}`;
}

/** Returns the end offset of the reply that starts at `at`, or -1 if the reply is incomplete. */
function replyEnd(text: string, at: number): number {
  const lineEnd = text.indexOf(LINE_END, at);
  if (lineEnd < 0) return -1;
  let end = lineEnd + LINE_END.length;
  const count = Number(text.slice(at + 1, lineEnd));
  switch (text[at]) {
    case '$':
    case '!':
    case '=':
      if (count < 0) return end;
      end += count + LINE_END.length;
      return end <= text.length ? end : -1;
    case '*':
    case '~':
    case '>':
      return repliesEnd(text, end, count);
    case '%':
      return repliesEnd(text, end, 2 * count);
    default:
      return end;
  }
}

function repliesEnd(text: string, at: number, count: number): number {
  let end = at;
  for (let i = 0; i < count && end >= 0; i++) end = replyEnd(text, end);
  return end;
}

/** The elements of an array, a set or a map, as bytes. */
export function elementsOf(reply: string): string[] {
  const elements: string[] = [];
  let at = reply.indexOf(LINE_END) + LINE_END.length;
  while (at < reply.length) {
    const end = replyEnd(reply, at);
    if (end < 0) break;
    elements.push(reply.slice(at, end));
    at = end;
  }
  return elements;
}
