/**
 * An MGET whose reply is too large to buffer for one client. It reads the keys in pages, and sends each page's values
 * before it reads the next page, so its reply can have any size. Each page is read atomically. If the listener's
 * `transactions` option is `fast`, only each shard's part of a page is read atomically.
 *
 * A paged MGET runs alone. It is the connection's oldest pending command, and no later command is sent until it
 * finishes. Once the reply has started, the only way to report a failure is to close the connection, so a failed page
 * is retried before giving up.
 */
import { copyBytes, type ByteWriter, type MonoMs } from '../../../base/index.js';
import type { Command } from '../../../kv/index.js';
import {
  COMMAND_HEADER_BYTES,
  databaseOf,
  EncodedArguments,
  writeArray,
  writeError,
  type Arguments,
  type RespVersion,
  type ResultEncoder,
} from '../../../kv/index.js';
import type { ScatterGather } from './scatter-gather.js';

/** The offset of the keys in the encoded command, after its header and command ID (kv/encoding/command-encoding.ts). */
const KEYS_AT = COMMAND_HEADER_BYTES + 2;
/** If a page is too large, its key count is divided by this number, and it is read again. */
const SMALLER_PAGE_DIVISOR = 4;

/**
 * `taken` means that the page's values were written, `again` that it must be read again, and `failed` that the command
 * failed.
 */
export const PageResult = { taken: 0, again: 1, failed: 2 } as const;
export type PageResult = (typeof PageResult)[keyof typeof PageResult];

export class PagedMget implements Arguments {
  readonly database: number;
  readonly bytes: Uint8Array;
  /** The number of keys in the next page. `start` and `end` give their positions in `bytes`. */
  count: number;
  /** When the shards started failing. Reset to Infinity by a successful page. */
  private failingSinceMs: MonoMs = Infinity;
  private values = 0;
  private nulls = 0;
  private readonly keys = new EncodedArguments();
  private readonly keyCount: number;
  private next = 0;

  /**
   * `bytes[start, end)` is the encoded command. `resultBytes` is the approximate size of its whole result, and
   * `pageBytes` is the target size of a page.
   */
  constructor(
    readonly sequence: number,
    readonly command: Command,
    bytes: Uint8Array,
    start: number,
    end: number,
    resultBytes: number,
    private readonly pageBytes: number,
  ) {
    this.bytes = copyBytes(bytes, start, end);
    this.database = databaseOf(bytes, start);
    this.keys.read(this.bytes, KEYS_AT, this.bytes.length);
    this.count = this.keyCount = this.keys.count - 1;
    this.choosePageKeys(resultBytes / this.keyCount);
  }

  start(index: number): number {
    return this.keys.start(1 + this.next + index);
  }

  end(index: number): number {
    return this.keys.end(1 + this.next + index);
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

  /** Handles all shards' results for the page, and writes its values. */
  takePage(
    page: ScatterGather,
    w: ByteWriter,
    version: RespVersion,
    encoder: ResultEncoder,
    nowMs: MonoMs,
  ): PageResult {
    if (page.isTooLarge && this.count > 1) {
      this.count = Math.ceil(this.count / SMALLER_PAGE_DIVISOR);
      return PageResult.again;
    }
    if (page.hasFailed) {
      if (!this.hasBegun) return PageResult.failed;
      this.failingSinceMs = Math.min(this.failingSinceMs, nowMs);
      return PageResult.again;
    }
    if (!this.hasBegun) writeArray(w, this.keyCount);
    const before = w.length;
    if (page.isTooLarge) writeError(w, page.rejectionText);
    else page.encodeElements(w, version, this.command.name, encoder);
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
