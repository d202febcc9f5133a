/**
 * Charges a request for what it decompresses beyond the bytes that its commands pay for anyway. The charge depends only
 * on the request and the stored bytes, and not on which blocks this replica has cached.
 */
import { BLOCK_BYTES } from '../../foundation/base/compression/index.js';
import { stepsForBytes, type WorkBudget } from '../compute/index.js';
import { plainLengthOf, type StoredString } from '../store/index.js';

/** The smallest cache holds this many blocks, so reading them again takes no time. */
const PAID_BLOCKS_MAX = 16;
/** Decompressing takes this many times as long as the work on the plain bytes. */
const DECOMPRESSION_COST = 2;

export class CompressedReads {
  /** The blocks that the running request has paid for last. */
  private readonly paid: number[] = [];

  beginRequest(): void {
    if (this.paid.length > 0) this.paid.length = 0;
  }

  /** Call for each read of the bytes `[from, to)` of a compressed string, if the command pays for those bytes. */
  onRead(work: WorkBudget, item: StoredString, from: number, to: number): void {
    if (from >= to) return;
    const [first, last] = [Math.floor(from / BLOCK_BYTES), Math.floor((to - 1) / BLOCK_BYTES)];
    if (from % BLOCK_BYTES !== 0) this.payFor(work, item, first);
    if (to % BLOCK_BYTES !== 0 && to !== plainLengthOf(item)) this.payFor(work, item, last);
    work.shortenSlice(DECOMPRESSION_COST * stepsForBytes(to - from));
  }

  /** Like `onRead`, if the command may pay for less. */
  onUnpaidRead(work: WorkBudget, item: StoredString, from: number, to: number): void {
    this.onRead(work, item, from, to);
    work.spend(stepsForBytes(to - from));
  }

  private payFor(work: WorkBudget, item: StoredString, index: number): void {
    const { paid } = this;
    const id = item.version + index / 256;
    if (paid.includes(id)) return;
    if (paid.push(id) > PAID_BLOCKS_MAX) paid.shift();
    work.spend(stepsForBytes(Math.min(BLOCK_BYTES, plainLengthOf(item))));
  }
}
