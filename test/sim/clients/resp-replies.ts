/**
 * A client-side codec for RESP2 and the subset of RESP3 that the simulator needs. It accepts replies split at any byte.
 * Malformed input throws, which fails the run.
 */
export type RespReply =
  | { readonly kind: 'status'; readonly text: string }
  | { readonly kind: 'error'; readonly text: string }
  | { readonly kind: 'int'; readonly value: number }
  /** `text` is null for the nil reply. */
  | { readonly kind: 'bulk'; readonly text: string | null }
  | { readonly kind: 'array'; readonly items: readonly RespReply[] }
  /** A RESP3 push message, which isn't a reply to any command. */
  | { readonly kind: 'push'; readonly items: readonly RespReply[] };

interface OpenArray {
  readonly kind: 'array' | 'push';
  readonly count: number;
  readonly items: RespReply[];
}

export function encodeRequest(parts: readonly string[]): Uint8Array {
  return Buffer.from(
    `*${parts.length}\r\n` + parts.map((p) => `$${Buffer.byteLength(p)}\r\n${p}\r\n`).join(''),
  );
}

export class RespReplies {
  /** The bytes that aren't parsed yet. */
  private pieces: Uint8Array[] = [];
  /** How many more bytes the bulk string at the start of `pieces` needs. */
  private missingBytes = 0;
  /** The incomplete arrays, outermost first. */
  private readonly open: OpenArray[] = [];
  private complete: RespReply[] = [];

  /** Adds bytes, and returns the replies that are now complete. */
  push(bytes: Uint8Array): RespReply[] {
    this.missingBytes -= bytes.length;
    if (this.missingBytes > 0) {
      this.pieces.push(Buffer.from(bytes));
      return [];
    }
    const data = Buffer.concat([...this.pieces, bytes]);
    this.complete = [];
    let at = 0;
    while (at < data.length) {
      const end = this.parse(data, at);
      if (end === null) break;
      at = end;
    }
    this.pieces = at < data.length ? [data.subarray(at)] : [];
    return this.complete;
  }

  /** Parses the value or array header at `start`, and returns its end. Returns null if it is incomplete. */
  private parse(data: Buffer, start: number): number | null {
    const lineEnd = data.indexOf('\r\n', start);
    if (lineEnd < 0) return null;
    const line = data.toString('latin1', start + 1, lineEnd);
    const end = lineEnd + 2;
    const type = String.fromCharCode(data[start] as number);
    if (type === '$') return this.parseBulk(data, end, Number(line));
    if (type === '+') this.add({ kind: 'status', text: line });
    else if (type === '-') this.add({ kind: 'error', text: line });
    else if (type === ':') this.add({ kind: 'int', value: Number(line) });
    else if (type === '_') this.add({ kind: 'bulk', text: null });
    else if (type === '*') this.begin('array', Number(line));
    else if (type === '%') this.begin('array', 2 * Number(line));
    else if (type === '>') this.begin('push', Number(line));
    else throw new Error(`no RESP reply: ${JSON.stringify(data.toString('latin1', start, start + 80))}`);
    return end;
  }

  private parseBulk(data: Buffer, start: number, length: number): number | null {
    if (!Number.isInteger(length)) throw new Error('a bulk string has no length');
    const end = length < 0 ? start : start + length + 2;
    this.missingBytes = end - data.length;
    if (this.missingBytes > 0) return null;
    this.add({ kind: 'bulk', text: length < 0 ? null : data.toString('utf8', start, start + length) });
    return end;
  }

  private begin(kind: OpenArray['kind'], count: number): void {
    if (count > 0) this.open.push({ kind, count, items: [] });
    else this.add({ kind, items: [] });
  }

  private add(reply: RespReply): void {
    const parent = this.open.at(-1);
    if (parent === undefined) this.complete.push(reply);
    else if (parent.items.push(reply) === parent.count) {
      this.open.pop();
      this.add({ kind: parent.kind, items: parent.items });
    }
  }
}
