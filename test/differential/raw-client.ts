/** A RESP2 and RESP3 connection that sends commands and returns the raw bytes of each reply. */
import net from 'node:net';

/** A command's name and arguments. Each character is one byte. */
export type Command = readonly string[];

const LINE_END = '\r\n';
/** The default time limit for all replies together. */
const REPLIES_MS_MAX = 20_000;

export class RawClient {
  private received = '';
  /** Called when bytes arrive or the connection closes. */
  private wake: () => void = () => undefined;

  private constructor(
    private readonly socket: net.Socket,
    private readonly repliesMsMax: number,
  ) {
    socket.setNoDelay(true);
    socket.setEncoding('latin1');
    socket.on('data', (text: string) => {
      this.received += text;
      this.wake();
    });
    socket.on('error', () => this.wake());
    socket.on('close', () => this.wake());
  }

  static connect(port: number, repliesMsMax = REPLIES_MS_MAX): Promise<RawClient> {
    return new Promise((resolve, reject) => {
      const socket = net.connect(port, '127.0.0.1');
      socket.once('error', reject);
      socket.once('connect', () => resolve(new RawClient(socket, repliesMsMax)));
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
    // What has been scanned of the current reply is set aside, so that a long reply is scanned only once.
    let scanned = '';
    let missing = 1;
    const endMs = performance.now() + this.repliesMsMax;
    while (replies.length < count) {
      const progress = scan(this.received, 0, missing);
      scanned += this.received.slice(0, progress.end);
      this.received = this.received.slice(progress.end);
      missing = progress.missing;
      if (missing === 0) {
        replies.push(scanned);
        scanned = '';
        missing = 1;
      } else if (this.socket.destroyed) {
        break;
      } else if (performance.now() > endMs) {
        throw new Error(`no reply to ${nameOf(replies.length)}`);
      } else {
        await this.untilMore(endMs - performance.now());
      }
    }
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

/**
 * Skips `count` values from the offset `at`, or as many as have arrived. Returns the offset that it reached, and the
 * number of values that are still missing, including the elements of the aggregates that have begun.
 */
function scan(text: string, at: number, count: number): { end: number; missing: number } {
  let end = at;
  let missing = count;
  while (missing > 0) {
    const lineEnd = text.indexOf(LINE_END, end);
    if (lineEnd < 0) break;
    const type = text.charAt(end);
    const length = Number(text.slice(end + 1, lineEnd));
    const bodyBytes = '$!='.includes(type) && length >= 0 ? length + LINE_END.length : 0;
    const next = lineEnd + LINE_END.length + bodyBytes;
    if (next > text.length) break;
    end = next;
    missing--;
    if ('*~>%'.includes(type) && length > 0) missing += type === '%' ? 2 * length : length;
  }
  return { end, missing };
}

/** The elements of an array, a set or a map, as bytes. */
export function elementsOf(reply: string): string[] {
  const elements: string[] = [];
  let at = reply.indexOf(LINE_END) + LINE_END.length;
  while (at < reply.length) {
    const { end, missing } = scan(reply, at, 1);
    if (missing > 0) break;
    elements.push(reply.slice(at, end));
    at = end;
  }
  return elements;
}
