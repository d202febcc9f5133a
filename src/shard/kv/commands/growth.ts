/**
 * A command declares its growth: how much data it may add to each key (`CommandDefinition.growth`). This file uses the
 * declaration in three ways: to estimate the command's effect on the shard's memory budget, to check it against key
 * prefix limits, and to enforce a node's value size limit.
 */
import { equalBytes } from '../../../foundation/base/index.js';
import { ArgumentError, KEY_BYTES_MAX, lengthOf, type Arguments } from '../../protocol/index.js';
import { chargeOf, chargeOfItem, type Budget } from '../../store/index.js';
import { comparePrefix } from '../rules/rule-encoding.js';
import { END_OF_HASHES } from '../rules/rule-usage.js';
import type { ShardRules } from '../rules/shard-rules.js';
import type { ReplicatedRule, ReplicatedState } from '../state/replicated-state.js';
import { stepsForLookup, type Pausable } from '../../compute/index.js';
import { KEY_TOO_LONG, valueTooLongText } from './command-context.js';
import { firstKeyAt, lastKeyAt, type Command, type Growth, type KeySpec } from './command.js';

/** Whether the command may need more memory, depending on its arguments. */
export function mayGrow({ isWrite, definition }: Command): boolean {
  return isWrite && definition?.growth !== null;
}

/**
 * Reports what the command adds to one key. Returns false if the arguments are invalid, in which case the command adds
 * nothing.
 */
function declareKey(
  growth: Growth,
  command: Command,
  args: Arguments,
  spec: KeySpec,
  keyAt: number,
): boolean {
  const declare = command.definition?.growth;
  try {
    if (declare) declare(growth, args, keyAt);
    else growth.append(keyAt, argumentBytesOf(args, spec, keyAt));
    return true;
  } catch (error) {
    if (error instanceof ArgumentError) return false;
    throw error;
  }
}

/**
 * The total size of the arguments that belong to a key. If keys alternate with other arguments, as in MSET, these are
 * the arguments before the next key. Otherwise they are all arguments except for the key itself.
 */
function argumentBytesOf(args: Arguments, { step }: KeySpec, keyAt: number): number {
  if (step > 1) return args.end(Math.min(keyAt + step, args.count) - 1) - args.end(keyAt);
  return args.end(args.count - 1) - args.end(0) - lengthOf(args, keyAt);
}

function declare(growth: Growth, command: Command, args: Arguments): void {
  if (!mayGrow(command) || !command.fitsArity(args.count)) return;
  for (const spec of command.keys) {
    if (!spec.isWritten) continue;
    for (let at = firstKeyAt(spec, args), last = lastKeyAt(spec, args); at <= last; at += spec.step)
      if (!declareKey(growth, command, args, spec, at)) return;
  }
}

/** The length of the value that the key `bytes[start, end)` has in a database; 0 if it is absent. */
export interface ValueLengths {
  /** The shard's rules, whose indexes grow with each new key. */
  readonly rules?: Pick<ShardRules, 'indexes' | 'indexChargeOf'>;
  readonly budget?: Budget;
  valueLengthOf(database: number, bytes: Uint8Array, start: number, end: number): number;
  /** The size of the result that a command has just failed to store under this key for lack of memory, or 0. */
  rejectedResultBytesOf?(bytes: Uint8Array, start: number, end: number): number;
}

/**
 * The part of the budget that is reserved for a result that may be anything from empty to as large as its sources. It
 * is what a shard may evict for unsure growth, so in a full shard such commands wait for each other. Each then finds the
 * whole excess of `chargeLimit` unused.
 */
const UNKNOWN_RESULT_SHARE = 1 / 64;

/** What a command declares for one key. */
export interface KeyWrite {
  readonly database: number;
  readonly key: Uint8Array;
  /** The value grows to at most this length, and then by at most `addedBytes`. */
  readonly valueBytes: number;
  readonly addedBytes: number;
  /** See `CommandDefinition.leastGrowth`. */
  readonly leastIfAbsent: number | null;
  readonly leastIfPresent: number | null;
  /** The command fails if the key has another type. Null if it replaces the value. */
  readonly type: string | null;
}

/** The type that each group of commands works on, unless that is a string. */
const TYPE_OF_GROUP: Readonly<Record<string, string>> = {
  list: 'list',
  hash: 'hash',
  set: 'set',
  'sorted-set': 'zset',
  geo: 'zset',
  stream: 'stream',
};

/** Learns what a request does to each key, in the order in which it happens. */
export interface KeyWriteListener {
  onWrite(write: KeyWrite): void;
  /** The request may now move values away from their keys without freeing their memory, as RENAME does. */
  onMove(): void;
}

export function mayMove(command: Command): boolean {
  return command.definition?.movesValues ?? command.keys.length > 1;
}

/**
 * An upper bound on the bytes and items that commands add to a shard. COPY and BITOP add an amount that depends on
 * existing values, and writes in flight may change those values. So these commands check the memory again when they run
 * (`CommandContext.hasMemoryFor`).
 */
export class GrowthEstimate implements Growth {
  bytes = 0;
  items = 0;
  /** The parts of `bytes` and `items` that are for scripts. */
  scriptBytes = 0;
  scriptItems = 0;
  /** The part of `bytes` that is for the indexes of `ordered` rules. */
  indexBytes = 0;
  /**
   * Set for a request, such as a script, that may need less than the estimate and does its own memory check when it
   * runs. The leader must not reject such a request for lack of memory.
   */
  isEstimate = false;
  /** The argument index of the last key whose growth was declared. */
  keyAt = 0;
  /** The length of that key's new value, if it replaces the old one; else -1. */
  replacingBytes = -1;
  listener: KeyWriteListener | null = null;
  private command!: Command;
  private args!: Arguments;
  private database = 0;
  private values: ValueLengths | null = null;
  /** The command's `leastGrowth`, if there is a listener. */
  private leastIfAbsent: number | null = null;
  private leastIfPresent: number | null = null;

  /** The part of `bytes` that depends on what the keys contain. A script's estimate is taken as it is. */
  get unsureBytes(): number {
    return this.isEstimate ? 0 : this.bytes - this.scriptBytes;
  }

  get unsureItems(): number {
    return this.isEstimate ? 0 : this.items - this.scriptItems;
  }

  reset(listener: KeyWriteListener | null = null): this {
    this.bytes = this.items = this.scriptBytes = this.scriptItems = this.indexBytes = this.keyAt = 0;
    this.isEstimate = false;
    this.listener = listener;
    return this;
  }

  /** Adds a command. Copied values are only counted if `values` is given. */
  add(command: Command, args: Arguments, database: number, values: ValueLengths | null): void {
    this.command = command;
    this.args = args;
    this.database = database;
    this.values = values;
    const { listener } = this;
    if (listener !== null) {
      const least = command.fitsArity(args.count) ? command.definition?.leastGrowth : undefined;
      this.leastIfAbsent = least?.(args, false) ?? null;
      this.leastIfPresent = least?.(args, true) ?? null;
    }
    declare(this, command, args);
    this.values = null;
    if (listener !== null && mayMove(command)) listener.onMove();
  }

  replace(keyAt: number, valueBytes: number): void {
    this.addWrite(this.database, keyAt, valueBytes, 0, true);
    this.replacingBytes = valueBytes;
  }

  append(keyAt: number, addedBytes: number): void {
    this.addWrite(this.database, keyAt, 0, addedBytes);
  }

  addElements(keyAt: number, addedBytes: number): void {
    this.append(keyAt, addedBytes);
  }

  extend(keyAt: number, valueBytes: number): void {
    this.addWrite(this.database, keyAt, valueBytes, 0);
  }

  /**
   * A move adds at most the size of the new key name. It also adds one item for a moment, until the old key is deleted.
   */
  copy(sourceAt: number, targetAt: number, isMove: boolean, database = this.database): void {
    this.addWrite(database, targetAt, isMove ? 0 : this.valueLengthOf(sourceAt), 0);
  }

  /** Reserving the sources' size would empty a cache for a few members of a huge set. */
  storeResult(keyAt: number, isUnion: boolean): void {
    const { args, values } = this;
    let [sum, largest] = [0, 0];
    for (const spec of this.command.keys) {
      if (spec.isWritten) continue;
      for (let at = firstKeyAt(spec, args), last = lastKeyAt(spec, args); at <= last; at += spec.step) {
        const length = this.valueLengthOf(at);
        sum += length;
        largest = Math.max(largest, length);
      }
    }
    const rejectedBytes =
      values?.rejectedResultBytesOf?.(args.bytes, args.start(keyAt), args.end(keyAt)) ?? 0;
    const expectedBytes = Math.max(rejectedBytes, isUnion ? largest : 0);
    const unknownBytesMax = Math.floor(UNKNOWN_RESULT_SHARE * (values?.budget?.bytesMax ?? 0));
    // At least one byte, so that the command doesn't run in a full shard even if its target exists.
    this.addWrite(
      this.database,
      keyAt,
      expectedBytes,
      Math.max(1, Math.min(sum - expectedBytes, unknownBytesMax)),
    );
  }

  private addWrite(
    database: number,
    keyAt: number,
    valueBytes: number,
    addedBytes: number,
    replaces = false,
  ): void {
    const { args } = this;
    this.bytes += chargeOf(lengthOf(args, keyAt), valueBytes + addedBytes);
    this.items++;
    this.keyAt = keyAt;
    this.replacingBytes = -1;
    this.listener?.onWrite({
      database,
      key: new Uint8Array(args.bytes.subarray(args.start(keyAt), args.end(keyAt))),
      valueBytes,
      addedBytes,
      leastIfAbsent: this.leastIfAbsent,
      leastIfPresent: this.leastIfPresent,
      type: replaces ? null : (TYPE_OF_GROUP[this.command.definition?.group ?? ''] ?? 'string'),
    });
    const rules = this.values?.rules;
    if (rules === undefined || rules.indexes.length === 0) return;
    const indexBytes = rules.indexChargeOf(args.bytes, args.start(keyAt), args.end(keyAt));
    this.bytes += indexBytes;
    this.indexBytes += indexBytes;
  }

  valueLengthOf(keyAt: number): number {
    const { args } = this;
    return this.values?.valueLengthOf(this.database, args.bytes, args.start(keyAt), args.end(keyAt)) ?? 0;
  }
}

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
    const charge = chargeOf(lengthOf(args, targetAt), this.valueLengthOf(sourceAt));
    const bytes = charge - this.countedCharge(longest, database, targetAt);
    for (let rule: ReplicatedRule | null = longest; rule !== null; rule = rule.parent) {
      const staysInside =
        isMove &&
        comparePrefix(rule.options.prefix, args.bytes, args.start(sourceAt), args.end(sourceAt)) === 0;
      this.addToRule(rule, staysInside ? lengthOf(args, targetAt) - lengthOf(args, sourceAt) : bytes);
    }
  }

  valueLengthOf(keyAt: number): number {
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

class ValueLimit implements Growth {
  bytesMax = 0;
  error = '';

  replace(_keyAt: number, valueBytes: number): void {
    if (valueBytes > this.bytesMax) this.error ||= valueTooLongText(this.bytesMax);
  }

  append(keyAt: number, addedBytes: number): void {
    this.replace(keyAt, addedBytes);
  }

  extend(_keyAt: number, valueBytes: number, tooLongError = ''): void {
    if (valueBytes > this.bytesMax) this.error ||= tooLongError;
  }

  addElements(): void {
    // Nothing to check, because the parsers limit each element's size.
  }

  storeResult(): void {
    // Nothing to check, because the elements already exist.
  }

  copy(): void {
    // Nothing to check, because the value already exists.
  }

  valueLengthOf(): number {
    return 0;
  }
}

const valueLimit = new ValueLimit();

/**
 * For API listeners. Returns an error if a data command has a key that is too long, or a value that exceeds the node's
 * `limits.valueBytesMax` setting. Otherwise returns ''.
 */
export function limitErrorOf(command: Command, args: Arguments, valueBytesMax: number): string {
  if (args.end(args.count - 1) - args.start(0) > KEY_BYTES_MAX) {
    for (const spec of command.keys) {
      for (let at = firstKeyAt(spec, args), last = lastKeyAt(spec, args); at <= last; at += spec.step)
        if (lengthOf(args, at) > KEY_BYTES_MAX) return KEY_TOO_LONG;
    }
  }
  // A command without its own `growth` function isn't checked. The default would add up the sizes of its arguments,
  // which isn't the size of any one value. The protocol parsers already limit the size of each argument.
  if (!command.definition?.growth) return '';
  valueLimit.bytesMax = valueBytesMax;
  valueLimit.error = '';
  declare(valueLimit, command, args);
  return valueLimit.error;
}
