/**
 * What keeps a prefix within its limit after a slot migration (docs/design/memory.md#prefix-limits).
 *
 *   readWithheld:   nothing
 *                   result: nil during a slot migration, or as bytes: u64 epoch | amounts (withheld) | amounts (excess)
 *   lowerWithheld:  u64 epoch | amounts
 *                   result: OK
 *   amounts:        u16 count | (key prefix | u64 amount)…
 */
import {
  ByteReader,
  ByteWriter,
  copyBytes,
  equalBytes,
  type MapVersion,
} from '../../foundation/base/index.js';
import { beginCommand, Op, putKey, readKey } from './command-encoding.js';
import { putBytes, Tag } from './result.js';

/** A number for each of some prefix rules. That of any other rule is 0. */
export type RuleAmounts = readonly { readonly prefix: Uint8Array; readonly amount: number }[];

export function amountOf(amounts: RuleAmounts, prefix: Uint8Array): number {
  return amounts.find((each) => equalBytes(each.prefix, prefix))?.amount ?? 0;
}

/** Combines the amounts that the lists have for the same prefix. */
export function combineAmounts(
  lists: readonly RuleAmounts[],
  combine: (a: number, b: number) => number,
): RuleAmounts {
  const combined: { prefix: Uint8Array; amount: number }[] = [];
  for (const { prefix, amount } of lists.flat()) {
    const known = combined.find((each) => equalBytes(each.prefix, prefix));
    if (known === undefined) combined.push({ prefix, amount });
    else known.amount = combine(known.amount, amount);
  }
  return combined;
}

export function putAmounts(w: ByteWriter, amounts: RuleAmounts): void {
  w.u16(amounts.length);
  for (const { prefix, amount } of amounts) {
    putKey(w, prefix);
    w.u64(amount);
  }
}

/** @throws ShortBytesError */
export function readAmounts(r: ByteReader): RuleAmounts {
  return Array.from({ length: r.u16() }, () => ({
    prefix: copyBytes(r.buffer, readKey(r), r.position),
    amount: r.u64(),
  }));
}

export interface WithheldStatus {
  /** See `Ownership.epoch`. */
  readonly epoch: MapVersion;
  /** The bytes of its part of each limit that the shard doesn't use. */
  readonly withheld: RuleAmounts;
  /** The bytes that it holds beyond its part. */
  readonly excess: RuleAmounts;
}

/** The leader answers from its applied state, so the result may be stale (see `acceptsAnyStaleness`). */
export function encodeReadWithheld(w: ByteWriter): void {
  beginCommand(w, Op.readWithheld);
}

export function putWithheldStatus(out: ByteWriter, { epoch, withheld, excess }: WithheldStatus): void {
  const w = new ByteWriter(64);
  w.u64(epoch);
  putAmounts(w, withheld);
  putAmounts(w, excess);
  putBytes(out, w.view());
}

/** Returns null if the shard had no answer. */
export function readWithheldStatus(result: Uint8Array): WithheldStatus | null {
  const r = new ByteReader(result);
  if (r.u8() !== Tag.bytes) return null;
  r.u32();
  return { epoch: r.u64(), withheld: readAmounts(r), excess: readAmounts(r) };
}

/** The shard then withholds at most `amounts`, unless its epoch has changed. */
export function encodeLowerWithheld(w: ByteWriter, epoch: MapVersion, amounts: RuleAmounts): void {
  beginCommand(w, Op.lowerWithheld);
  w.u64(epoch);
  putAmounts(w, amounts);
}
