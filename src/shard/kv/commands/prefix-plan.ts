/** Checks what commands declare (growth.ts) against the memory limits of their keys' prefixes. */
import { equalBytes } from '../../../foundation/base/index.js';
import { stepsForLookup, type Pausable } from '../../compute/index.js';
import { lengthOf, type Arguments } from '../../protocol/index.js';
import { chargeOf, chargeOfItem } from '../../store/index.js';
import { comparePrefix } from '../rules/rule-encoding.js';
import { END_OF_HASHES } from '../rules/rule-usage.js';
import type { ReplicatedRule, ReplicatedState } from '../state/replicated-state.js';
import { firstKeyAt, lastKeyAt, type Command, type Growth } from './command.js';
import { declareKey, mayGrow } from './growth.js';

/**
 * Checks the writes of a transaction or multi-key command against their prefix limits before anything changes, so that
 * a full prefix rejects either all writes or none. Memory that the writes free isn't credited.
 *
 * Two kinds of writes have sizes that aren't known in advance: a script's writes, and copies of values that the same
 * transaction writes. They are checked when they are written. Every replica runs this check and must get the same
 * result, so changing a command's declared growth needs a new cluster version.
 */
export class PrefixPlan implements Growth {
  private readonly addedBytesOf = new Map<ReplicatedRule, number>();
  /**
   * The largest size planned so far for each key, by database and hash. It keeps a value from being counted again for
   * every command that edits it. On a hash collision one key replaces the other, which can only overestimate the total.
   */
  private readonly planned = new Map<number, { readonly key: Uint8Array; readonly charge: number }>();
  private args!: Arguments;
  private database = 0;

  constructor(private readonly state: ReplicatedState) {}

  /**
   * Adds a command's writes to the plan. Its keys must already be checked. This may change the selected database, so
   * the caller must select one again afterward.
   */
  *add(command: Command, args: Arguments, database: number): Pausable<void> {
    if (!mayGrow(command) || !command.fitsArity(args.count)) return;
    const { work } = this.state;
    this.args = args;
    this.database = database;
    for (const spec of command.keys) {
      if (!spec.isWritten) continue;
      for (let at = firstKeyAt(spec, args), last = lastKeyAt(spec, args); at <= last; at += spec.step) {
        if (!declareKey(this, command, args, spec, at)) return;
        work.check();
        if (work.shouldPause) yield;
      }
    }
  }

  /** Whether all planned writes fit. */
  fits(): boolean {
    if (this.state.rules.areLimitsSuspended) return true;
    for (const [rule, bytes] of this.addedBytesOf) {
      if (rule.usage.bytes + bytes <= rule.ceilingBytes) continue;
      rule.onWriteRejected();
      return false;
    }
    return true;
  }

  replace(keyAt: number, valueBytes: number): void {
    this.addWrite(keyAt, valueBytes, false);
  }

  append(keyAt: number, addedBytes: number): void {
    this.addWrite(keyAt, addedBytes, true);
  }

  addElements(keyAt: number, addedBytes: number): void {
    this.append(keyAt, addedBytes);
  }

  extend(keyAt: number, valueBytes: number): void {
    this.addWrite(keyAt, valueBytes, false);
  }

  storeResult(keyAt: number): void {
    this.append(keyAt, 1);
  }

  copy(sourceAt: number, targetAt: number, isMove: boolean, database = this.database): void {
    const { args } = this;
    const longest = this.ruleOf(targetAt);
    if (longest === null) return;
    const charge = chargeOf(lengthOf(args, targetAt), this.storedLengthOf(sourceAt));
    const bytes = charge - this.countedCharge(longest, database, targetAt);
    for (let rule: ReplicatedRule | null = longest; rule !== null; rule = rule.parent) {
      const staysInside =
        isMove &&
        comparePrefix(rule.options.prefix, args.bytes, args.start(sourceAt), args.end(sourceAt)) === 0;
      this.addToRule(rule, staysInside ? lengthOf(args, targetAt) - lengthOf(args, sourceAt) : bytes);
    }
  }

  valueLengthOf(keyAt: number): number {
    const { args, state, database } = this;
    const length = this.storedLengthOf(keyAt);
    return state.decompressedLengthOf(database, args.bytes, args.start(keyAt), args.end(keyAt)) || length;
  }

  private storedLengthOf(keyAt: number): number {
    const { args, state } = this;
    const length = state.valueLengthOf(this.database, args.bytes, args.start(keyAt), args.end(keyAt));
    state.work.spend(stepsForLookup(lengthOf(args, keyAt), state.lookupWasCold));
    return length;
  }

  private addWrite(keyAt: number, valueBytes: number, isAppended: boolean): void {
    const { args, state, planned, database } = this;
    const longest = this.ruleOf(keyAt);
    if (longest === null) return;
    const key = args.bytes.subarray(args.start(keyAt), args.end(keyAt));
    const place = database * END_OF_HASHES + state.hash(key, 0, key.length);
    const charge = chargeOf(key.length, valueBytes);
    const earlier = planned.get(place);
    const isPlanned = earlier !== undefined && equalBytes(earlier.key, key);
    const before = isPlanned ? earlier.charge : this.countedCharge(longest, database, keyAt);
    const after = isAppended ? before + charge : Math.max(before, charge);
    planned.set(place, { key, charge: after });
    for (let rule: ReplicatedRule | null = longest; rule !== null; rule = rule.parent)
      this.addToRule(rule, after - before);
  }

  private ruleOf(keyAt: number): ReplicatedRule | null {
    const { args } = this;
    return this.state.rules.match(args.bytes, args.start(keyAt), args.end(keyAt));
  }

  /**
   * The bytes that the key currently counts toward its prefix limits. Returns 0 if the key is absent, or if one of its
   * prefix rules hasn't counted it yet (a new rule counts existing keys gradually).
   */
  private countedCharge(longest: ReplicatedRule, database: number, keyAt: number): number {
    const { args, state } = this;
    const hash = state.hash(args.bytes, args.start(keyAt), args.end(keyAt));
    for (let rule: ReplicatedRule | null = longest; rule !== null; rule = rule.parent) {
      if (!rule.usage.isCounted(database, hash)) return 0;
    }
    const isThere = state.findStored(database, hash, args.bytes, args.start(keyAt), args.end(keyAt));
    state.work.spend(stepsForLookup(lengthOf(args, keyAt), isThere && state.found.isCold));
    return isThere ? chargeOfItem(state.found) : 0;
  }

  private addToRule(rule: ReplicatedRule, bytes: number): void {
    this.addedBytesOf.set(rule, (this.addedBytesOf.get(rule) ?? 0) + Math.max(0, bytes));
  }
}
