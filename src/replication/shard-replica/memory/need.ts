/** What a write needs from its shard's memory, as plain data. need-estimator.ts fills it in, and decide.ts reads it. */
import type { PossibleBudget } from './outlook.js';

/** What writes add to a shard, either in bytes or in items. */
export class Amount {
  /** The upper bound, which is reserved. */
  max = 0;
  /**
   * The part of `max` that the writes may turn out not to add. A write that looks sure can still fail, for example
   * because of a syntax error or a write ahead of it. What was evicted for it then stays free for the next writes.
   */
  unsure = 0;
  /** The part of `unsure` that is needed only if a command in flight moves the keys' values elsewhere. */
  ifMoved = 0;
  /** What the writes need besides `max`, and get from the values that they replace. */
  reused = 0;

  reset(): void {
    this.max = this.unsure = this.ifMoved = this.reused = 0;
  }

  add({ max, unsure, ifMoved, reused }: Amount): void {
    this.max += max;
    this.unsure += unsure;
    this.ifMoved += ifMoved;
    this.reused += reused;
  }
}

export class Amounts {
  readonly bytes = new Amount();
  readonly items = new Amount();

  reset(): void {
    this.bytes.reset();
    this.items.reset();
  }

  add({ bytes, items }: Amounts): void {
    this.bytes.add(bytes);
    this.items.add(items);
  }

  /** Sets amounts that count on no stored value. */
  setBound(bytes: number, items: number, unsureBytes: number, unsureItems: number): void {
    this.reset();
    this.bytes.max = bytes;
    this.items.max = items;
    this.bytes.unsure = unsureBytes;
    this.items.unsure = unsureItems;
  }
}

/**
 * Where the amounts come from: the write's upper bound, a trial run that is exact if the write is the next one, or an
 * earlier trial run. It is 'unknown' if the write needs a trial run, and the writes in flight must be applied first.
 */
export type Basis = 'bound' | 'exact' | 'outdated' | 'unknown';

/** Whether the line of waiting writes (waiting-line.ts) is beyond one of its limits. */
export type LineState = 'hasRoom' | 'tooManyCommands' | 'tooManyBytes';

export class Need extends Amounts {
  basis: Basis = 'bound';
  /** The request, such as a script, checks the memory itself when it runs. Its amounts are only a guess. */
  checksItself = false;
  /** Only scripts in the request need memory. A transaction may have other writes too. */
  isOnlyScripts = false;

  // ---- how its wait has gone ----

  waitedMs = 0;
  line: LineState = 'hasRoom';
  /** False once the evictor has been asked for this write, or has found nothing for an earlier one of the entry. */
  mayEvict = true;

  // ---- what takes a lookup, and is therefore filled in only if the write doesn't simply fit ----

  /** It only replaces a value that is at least as large. */
  isOverwrite = false;
  /** Its keys can go straight to the cold tier. */
  mayGoToDisk = false;
  /** Set for a write that is larger than the whole budget, if the node has said what that can grow to. */
  possibleBudget: PossibleBudget | null = null;
}

/** For evictions that only bring the shard back within its limits. Never changed. */
export const NO_NEED: Need = new Need();
