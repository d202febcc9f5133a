/** The spans of one connection's commands. Redis' protocol has no place for a client's context, so the node samples them. */
import { decodeUtf8 } from '../../../base/index.js';
import { Command, type Arguments } from '../../../kv/index.js';
import type { Span, Tracer } from '../../../ports/index.js';

const ERROR = '-'.charCodeAt(0);
/** The word with which an error begins is never longer. */
const ERROR_WORD_BYTES_MAX = 32;

export class RequestSpans {
  /** The span of the command that is being sent; null if that is not sampled. */
  current: Span | null = null;
  /** By the sequences of the commands. Most connections never have one. */
  private open: Map<number, Span> | null = null;

  constructor(
    private readonly tracer: Tracer,
    private readonly client: string,
  ) {}

  begin(sequence: number, command: Command | undefined, args: Arguments): void {
    this.current = this.tracer.beginRequest('resp', command?.name ?? 'NULL', '', this.client);
    if (this.current === null) return;
    const keyAt = command?.firstKeyIn(args) ?? 0;
    if (keyAt > 0) this.current.setKey(args.bytes, args.start(keyAt), args.end(keyAt));
    (this.open ??= new Map<number, Span>()).set(sequence, this.current);
  }

  /** The reply begins at `bytes[start]`. Of an error only the first word is recorded, since the rest may name a key. */
  end(sequence: number, bytes: Uint8Array, start: number): void {
    const span = this.open?.get(sequence);
    if (span === undefined) return;
    this.open?.delete(sequence);
    if (this.open?.size === 0) this.open = null;
    if (bytes[start] !== ERROR) return span.endWithReply(null);
    const text = decodeUtf8(bytes, start + 1, Math.min(bytes.length, start + ERROR_WORD_BYTES_MAX));
    span.endWithReply(/^[A-Z]+/.exec(text)?.[0] ?? 'ERR');
  }

  close(): void {
    for (const span of this.open?.values() ?? []) span.end('CANCELLED');
    this.open = null;
  }
}
