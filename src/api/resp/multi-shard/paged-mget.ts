/**
 * An MGET whose reply is too large to be kept for one client. It reads the keys in pages, and sends the values of a
 * page before it reads the next page, so its reply may have any size. The keys of a page are read at one moment; on a `fast`
 * listener only those of each shard.
 *
 * It runs alone: it is the first command without a reply, and no command behind it is sent meanwhile. Once the reply
 * has begun, a failure can't be reported except by closing the connection. So a page that fails is read again first.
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

/** The header and the command's id (kv/encoding/command-encoding.ts). */
const KEYS_AT = COMMAND_HEADER_BYTES + 2;
/** A page that is too large is read again with this fraction of its keys. */
const SMALLER_PAGE_DIVISOR = 4;

/** `taken`: its values were written. `again`: it has to be read again. `failed`: the command has failed. */
export const PageResult = { taken: 0, again: 1, failed: 2 } as const;
export type PageResult = (typeof PageResult)[keyof typeof PageResult];

export class PagedMget implements Arguments {
  readonly database: number;
  readonly bytes: Uint8Array;
  /** Keys of the next page; `start` and `end` give their positions in `bytes`. */
  count: number;
  /** Since when shards fail; Infinity after a page that was read. */
  private failingSinceMs: MonoMs = Infinity;
  private values = 0;
  private nulls = 0;
  private readonly keys = new EncodedArguments();
  private readonly keyCount: number;
  private next = 0;

  /**
   * `bytes[start, end)` is the encoded command. Its whole result had about `resultBytes`; a page is to have about
   * `pageBytes`.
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

  /** Whether shards have failed for longer than `timeoutMs`. */
  isStuck(nowMs: MonoMs, timeoutMs: number): boolean {
    return nowMs - this.failingSinceMs > timeoutMs;
  }

  get isComplete(): boolean {
    return this.next === this.keyCount;
  }

  /** Sets the counts of values and missing keys in the encoder, for the metrics. */
  reportCounts(encoder: ResultEncoder): void {
    encoder.values = this.values;
    encoder.nulls = this.nulls;
  }

  /** Takes the results of all shards for the page, and writes its values. */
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
    if (page.isTooLarge) writeError(w, page.refusalText);
    else page.encodeElements(w, version, this.command.name, encoder);
    this.values += encoder.values;
    this.nulls += encoder.nulls;
    this.next += this.count;
    this.failingSinceMs = Infinity;
    this.choosePageKeys((w.length - before) / this.count);
    return PageResult.taken;
  }

  /** Chooses how many keys the next page has, by the size of the last values. */
  private choosePageKeys(valueBytes: number): void {
    const fitting = Math.max(1, Math.floor(this.pageBytes / Math.max(1, valueBytes)));
    this.count = Math.min(fitting, this.keyCount - this.next);
  }
}
