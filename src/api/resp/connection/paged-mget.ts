/**
 * An MGET whose reply can't be built whole or be streamed. It reads the keys in pages, and sends each page's values
 * before it reads the next page, so its reply can have any size. Each page is read atomically.
 *
 * A paged MGET runs alone. It is the connection's oldest pending command, and no later command is sent until it
 * finishes. Once the reply has started, the only way to report a failure is to close the connection, so a failed page
 * is retried before giving up.
 */
import { ByteReader, copyBytes, ByteWriter, type MonoMs } from '../../../base/index.js';
import {
  ARRAY_HEAD_BYTES,
  beginPartOfCall,
  CALL_HEAD_BYTES,
  EncodedArguments,
  KvError,
  kvErrorText,
  Tag,
  writeArray,
  writeError,
  type RespVersion,
  type ResultEncoder,
} from '../../../protocol/index.js';

/** If a page is too large, its key count is divided by this number, and it is read again. */
const SMALLER_PAGE_DIVISOR = 4;

/**
 * `taken` means that the page's values were written, `again` that it must be read again, and `failed` that the command
 * failed.
 */
export const PageResult = { taken: 0, again: 1, failed: 2 } as const;
export type PageResult = (typeof PageResult)[keyof typeof PageResult];

export class PagedMget {
  /** True while a page's result is pending. */
  isReading = false;
  private readonly bytes: Uint8Array;
  /** The number of keys in the next page. */
  private count: number;
  /** When the shards started failing. Reset to Infinity by a successful page. */
  private failingSinceMs: MonoMs = Infinity;
  private values = 0;
  private nulls = 0;
  private readonly keys = new EncodedArguments();
  private readonly keyCount: number;
  private next = 0;

  /**
   * `command` is the encoded MGET. `resultBytes` is the approximate size of its whole result, and `pageBytes` is the
   * target size of a page.
   */
  constructor(
    readonly sequence: number,
    command: Uint8Array,
    resultBytes: number,
    private readonly pageBytes: number,
  ) {
    this.bytes = copyBytes(command);
    this.keys.read(this.bytes, CALL_HEAD_BYTES, this.bytes.length);
    this.count = this.keyCount = this.keys.count - 1;
    this.choosePageKeys(resultBytes / this.keyCount);
  }

  /** Returns the MGET of the next page's keys, whose result must be passed to `takePage`. */
  nextPage(): Uint8Array {
    const { bytes, keys, next } = this;
    const w = new ByteWriter();
    beginPartOfCall(w, bytes);
    w.bytes(bytes, keys.end(next), keys.end(next + this.count));
    this.isReading = true;
    return w.view();
  }

  /** Whether the current page has more than one key. */
  get canShrink(): boolean {
    return this.count > 1;
  }

  private get hasBegun(): boolean {
    return this.next > 0;
  }

  /** Whether shards have been failing for longer than `timeoutMs`. */
  isStuck(nowMs: MonoMs, timeoutMs: number): boolean {
    return nowMs - this.failingSinceMs > timeoutMs;
  }

  get isComplete(): boolean {
    return this.next === this.keyCount;
  }

  /** Stores the hit and miss counts in the encoder, for the metrics. */
  reportCounts(encoder: ResultEncoder): void {
    encoder.values = this.values;
    encoder.nulls = this.nulls;
  }

  /** Writes a page's values. `page` is its result, or null if that was too large. */
  takePage(
    page: Uint8Array | null,
    w: ByteWriter,
    version: RespVersion,
    encoder: ResultEncoder,
    nowMs: MonoMs,
  ): PageResult {
    this.isReading = false;
    if (page === null && this.canShrink) {
      this.count = Math.ceil(this.count / SMALLER_PAGE_DIVISOR);
      return PageResult.again;
    }
    if (page !== null && page[0] !== Tag.array) {
      if (!this.hasBegun) return PageResult.failed;
      this.failingSinceMs = Math.min(this.failingSinceMs, nowMs);
      return PageResult.again;
    }
    if (!this.hasBegun) writeArray(w, this.keyCount);
    const before = w.length;
    encoder.values = encoder.nulls = 0;
    if (page === null) writeError(w, kvErrorText(KvError.tooLarge, 'mget'));
    else
      for (const r = new ByteReader(page, ARRAY_HEAD_BYTES); r.remaining > 0;)
        encoder.encodeOne(w, r, version, 'mget');
    this.values += encoder.values;
    this.nulls += encoder.nulls;
    this.next += this.count;
    this.failingSinceMs = Infinity;
    this.choosePageKeys((w.length - before) / this.count);
    return PageResult.taken;
  }

  /** Chooses the next page's key count, assuming that each value has about `valueBytes` bytes. */
  private choosePageKeys(valueBytes: number): void {
    const fitting = Math.max(1, Math.floor(this.pageBytes / Math.max(1, valueBytes)));
    this.count = Math.min(fitting, this.keyCount - this.next);
  }
}
