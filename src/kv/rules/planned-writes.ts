/**
 * Checks the writes of an MSET or a transaction against the limits of their prefixes, before the first of them changes
 * anything. So a full prefix refuses all of them or none. What they delete or shorten is not credited.
 *
 * For scripts, and for copies of values that the same transaction writes, the size is not known before they run. These are
 * checked when they write. The estimates of `growthOf` decide results here, so they belong to the cluster version.
 */
import type { ByteReader } from '../../base/index.js';
import { growth, growthOf } from '../commands/growth.js';
import { skipToWrittenKey } from '../commands/key-places.js';
import { readKey, readOp, readValue } from '../commands/operands.js';
import { DATABASE_COUNT, databaseOf, Op } from '../encoding/command-encoding.js';
import { CopyFlag } from '../encoding/string-encoding.js';
import { chargeOf, chargeOfItem } from '../eviction/budget.js';
import type { ReplicatedRule, ReplicatedState } from '../state/replicated-state.js';
import { stepsForLookup } from '../work/command-costs.js';
import type { Pausable } from '../work/work-budget.js';
import { comparePrefix } from './rule-encoding.js';
import { END_OF_HASHES } from './rule-usage.js';

export class WritePlan {
  private readonly addedBytesOf = new Map<ReplicatedRule, number>();
  /** The charges that keys will have at most, by database and hash: many commands may edit the same value. */
  private readonly plannedCharges = new Map<number, number>();

  /** The plan moves `reader`. */
  constructor(
    private readonly state: ReplicatedState,
    private readonly reader: ByteReader,
  ) {}

  /** Adds the nested command `bytes[start, end)` of a transaction. Its keys must have been checked. */
  *addCommand(bytes: Uint8Array, start: number, end: number): Pausable<void> {
    const { reader } = this;
    if (!growthOf(bytes, start, end, this)) return;
    const op = readOp(reader.reset(bytes, start, end));
    const database = databaseOf(bytes, start);
    if (op === Op.copy) this.addCopy(database);
    else if (op === Op.mset || op === Op.msetnx) yield* this.addPairs(database);
    else if (skipToWrittenKey(reader, op)) this.addWrite(database, growth.bytes, op === Op.append);
  }

  /** Adds the well-formed pairs of an MSET. The reader is at their number. */
  *addPairs(database: number): Pausable<void> {
    const { reader, state } = this;
    for (let left = reader.u32(); left > 0; left--) {
      const start = readKey(reader);
      const end = reader.position;
      const valueStart = readValue(reader);
      const rule = state.rules.match(reader.buffer, start, end);
      if (rule === null) continue;
      const charge = chargeOf(end - start, reader.position - valueStart);
      this.addToAll(rule, charge - this.countedCharge(rule, database, start, end));
      state.work.check();
      if (state.work.shouldPause) yield;
    }
  }

  /** `ShardState.valueLengthOf`, charged to the request. */
  valueLengthOf(database: number, bytes: Uint8Array, start: number, end: number): number {
    const { state } = this;
    if (database >= DATABASE_COUNT) return 0;
    const length = state.valueLengthOf(database, bytes, start, end);
    state.work.spend(stepsForLookup(end - start, state.lookupWasCold));
    return length;
  }

  /** Whether all planned writes fit. */
  fits(): boolean {
    for (const [rule, bytes] of this.addedBytesOf) {
      if (rule.usage.bytes + bytes <= rule.ceilingBytes) continue;
      rule.onWriteRefused();
      return false;
    }
    return true;
  }

  /** The reader is at the key. `charge` is that of the new item, or with `isAppended` what is added to the present one. */
  private addWrite(database: number, charge: number, isAppended: boolean): void {
    const { reader, state, plannedCharges } = this;
    const start = readKey(reader);
    const end = reader.position;
    const rule = state.rules.match(reader.buffer, start, end);
    if (rule === null) return;
    const key = database * END_OF_HASHES + state.hash(reader.buffer, start, end);
    const before = plannedCharges.get(key) ?? this.countedCharge(rule, database, start, end);
    const after = isAppended ? before + charge : Math.max(before, charge);
    plannedCharges.set(key, after);
    this.addToAll(rule, after - before);
  }

  private addCopy(database: number): void {
    const { reader, state } = this;
    const { buffer } = reader;
    const isMove = (reader.u8() & CopyFlag.move) !== 0;
    const targetDatabase = reader.u8();
    const sourceStart = readKey(reader);
    const sourceEnd = reader.position;
    const start = readKey(reader);
    const end = reader.position;
    const longest = state.rules.match(buffer, start, end);
    if (longest === null || targetDatabase >= DATABASE_COUNT) return;
    const length = this.valueLengthOf(database, buffer, sourceStart, sourceEnd);
    const bytes = chargeOf(end - start, length) - this.countedCharge(longest, targetDatabase, start, end);
    for (let rule: ReplicatedRule | null = longest; rule !== null; rule = rule.parent) {
      const staysInside = isMove && comparePrefix(rule.options.prefix, buffer, sourceStart, sourceEnd) === 0;
      this.add(rule, staysInside ? end - start - (sourceEnd - sourceStart) : bytes);
    }
  }

  /** The present charge of a key; 0 unless all of its rules have counted it. */
  private countedCharge(longest: ReplicatedRule, database: number, start: number, end: number): number {
    const { reader, state } = this;
    const hash = state.hash(reader.buffer, start, end);
    for (let rule: ReplicatedRule | null = longest; rule !== null; rule = rule.parent) {
      if (!rule.usage.isCounted(database, hash)) return 0;
    }
    const isThere = state.findStored(database, hash, reader.buffer, start, end);
    state.work.spend(stepsForLookup(end - start, isThere && state.found.isCold));
    return isThere ? chargeOfItem(state.found) : 0;
  }

  private addToAll(longest: ReplicatedRule, bytes: number): void {
    for (let rule: ReplicatedRule | null = longest; rule !== null; rule = rule.parent) this.add(rule, bytes);
  }

  private add(rule: ReplicatedRule, bytes: number): void {
    this.addedBytesOf.set(rule, (this.addedBytesOf.get(rule) ?? 0) + Math.max(0, bytes));
  }
}
