/**
 * `scan`, which returns a page of keys, and `randomKey`. Both go through the keys in the order of their hashes. The seed
 * of the hash is replicated, so this order is the same on every replica, however the table grows, and in every copy of a
 * snapshot. So a scan in pages returns every key that exists from its first page to its last.
 *
 * The work of one command is bounded by constants. They decide results, so they must stay the same on every replica.
 */
import { Glob } from '../../base/index.js';
import { SCAN_COUNT_MAX, SCAN_PATTERN_BYTES_MAX } from '../encoding/command-encoding.js';
import { expectEnd, malformed, readFlag, readKey } from './operands.js';
import { KvError, putArray, putBytes, putError, putInt } from '../encoding/result.js';
import type { Pausable } from '../work/work-budget.js';
import type { CommandContext } from './command-context.js';

/** A page ends at the next hash once it has this many bytes of keys, … */
const PAGE_BYTES_MAX = 1024 * 1024;
/** … or this many steps of pattern matching: a few milliseconds. */
const PAGE_STEPS_MAX = 1_000_000;
/** A page is read in parts of this many steps, and can pause between them. Cold keys make it long. */
const PART_STEPS = 200_000;
/** Expired items that the search for a random key skips at most. */
const EXPIRED_PASSED_MAX = 10_000;
/** The same for cold items, in steps. */
const RANDOM_KEY_STEPS_MAX = 3_000_000;
/** Hashes are below this. */
const END_OF_HASHES = 2 ** 32;

/**
 * Visits keys from a hash on until it has seen `countMax` of them, including expired ones, and then the rest of those with
 * the same hash as the last. The next hash in its result is that of an item, or the end.
 */
export function* runScan(context: CommandContext): Pausable<void> {
  const { reader, state, out } = context;
  const fromHash = reader.u32();
  const countWanted = reader.u32();
  const patternGiven = readFlag(reader);
  const patternStart = readKey(reader);
  const patternEnd = reader.position;
  expectEnd(reader);
  if (countWanted === 0) throw malformed('a page of no keys');
  if (!patternGiven && patternEnd > patternStart) throw malformed('a pattern that is not given');
  if (patternEnd - patternStart > SCAN_PATTERN_BYTES_MAX) return putError(out, KvError.tooLarge);

  const { found, work, database } = state;
  const glob = patternGiven ? new Glob(reader.buffer, patternStart, patternEnd) : null;
  const countMax = Math.min(countWanted, SCAN_COUNT_MAX);
  const mark = out.length;
  putHead(context, END_OF_HASHES, 0);
  let nextHash = END_OF_HASHES;
  let lastHash = fromHash;
  let looked = 0;
  let listed = 0;
  let partEnd = 0;
  let isPageOver = false;
  const visit = (): boolean => {
    if (found.hash !== lastHash) {
      const steps = glob === null ? 0 : glob.steps;
      isPageOver = looked >= countMax || out.length - mark > PAGE_BYTES_MAX || steps > PAGE_STEPS_MAX;
      if (isPageOver || work.stepsLeft < partEnd) {
        nextHash = found.hash;
        return false;
      }
      lastHash = found.hash;
    }
    looked++;
    const matches = glob === null || glob.matches(found.keyBytes, found.keyStart, found.keyEnd);
    if (matches && state.isLive(context.nowMs)) {
      putBytes(out, found.keyBytes, found.keyStart, found.keyEnd);
      listed++;
    }
    return true;
  };
  for (;;) {
    partEnd = work.stepsLeft - PART_STEPS;
    state.scan(database, lastHash, visit);
    if (isPageOver || nextHash === END_OF_HASHES) break;
    lastHash = nextHash;
    nextHash = END_OF_HASHES;
    work.check();
    if (work.shouldPause) yield;
  }
  work.spend(glob === null ? 0 : Math.ceil(glob.steps / 2));
  const end = out.length;
  out.length = mark;
  putHead(context, nextHash, listed);
  out.length = end;
}

/** Has the same length for all values, so that it can be overwritten when they are known. */
function putHead(context: CommandContext, nextHash: number, listed: number): void {
  putArray(context.out, 2);
  putInt(context.out, nextHash);
  putArray(context.out, listed);
}

/**
 * Returns the first live key at or after a hash, and goes on at the first hash after the last one. The probability of a
 * key is proportional to the gap before its hash. Nil when the shard is empty, or when more than 10,000 expired items
 * come first.
 */
export function runRandomKey(context: CommandContext): void {
  const { reader, state, out } = context;
  const atHash = reader.u32();
  expectEnd(reader);
  const { found, database } = state;
  const mark = out.length;
  const stepsBefore = state.work.stepsLeft;
  let passed = 0;
  const canGoOn = (): boolean =>
    passed <= EXPIRED_PASSED_MAX && stepsBefore - state.work.stepsLeft <= RANDOM_KEY_STEPS_MAX;
  const visit = (): boolean => {
    if (!state.isLive(context.nowMs)) {
      passed++;
      return canGoOn();
    }
    putBytes(out, found.keyBytes, found.keyStart, found.keyEnd);
    return false;
  };
  state.scan(database, atHash, visit);
  if (out.length === mark && canGoOn()) state.scan(database, 0, () => found.hash < atHash && visit());
  if (out.length === mark) context.putNil();
}
