/**
 * What a leader checks before it appends a request: how much memory the request may need, and whether the shard's
 * cluster version supports it. These functions never throw, whatever the input. A malformed request has no effect, so
 * it needs no memory.
 */
import { ByteReader, EMPTY_BYTES, readU32, ShortBytesError } from '../../../foundation/base/index.js';
import type { Command } from '../commands/command.js';
import type { GrowthEstimate, KeyWriteListener, ValueLengths } from '../commands/growth-estimate.js';
import { mayMove } from '../commands/growth.js';
import { commandWithId, readCall } from '../commands/registry.js';
import {
  COMMAND_HEADER_BYTES,
  databaseOf,
  EncodedArguments,
  forEachNested,
  isCall,
  isTransaction,
  keyCountOfScriptAt,
  KvError,
  NESTED_LENGTH_BYTES,
  nestedCommandsOf,
  Op,
  operandsAt,
  partAt,
  PartFlag,
  partFlagsOf,
  readOp,
} from '../../protocol/index.js';
import { COLD_ITEM_CHARGE_BYTES, ITEM_CHARGE_BYTES } from '../../store/index.js';
import type { Rule } from '../rules/rule.js';
import type { ShardRules } from '../rules/shard-rules.js';
import type { ShardState } from '../state/shard-state.js';

const reader = new ByteReader(EMPTY_BYTES);
const args = new EncodedArguments();

/**
 * Fills `growth` with an upper bound on what the request `bytes[start, end)` adds to a shard, and returns it. A
 * request without `items` needs no memory. Values that the request copies from existing keys are counted only if `values` is given.
 * The bound holds whatever the written keys contain. A `listener` learns the keys, so that it can find a lower one.
 */
export function estimateGrowth(
  growth: GrowthEstimate,
  bytes: Uint8Array,
  start: number,
  end: number,
  values: ValueLengths | null = null,
  listener: KeyWriteListener | null = null,
): GrowthEstimate {
  growth.reset(listener);
  const op = bytes[start];
  if (op === Op.prepare || op === Op.decide) addPartGrowth(growth, bytes, start, end, values);
  else if (op === Op.transaction) addTransactionGrowth(growth, bytes, start, end, values);
  else addGrowth(growth, bytes, start, end, values);
  growth.isSingleWrite = op === Op.call && growth.items === 1;
  return growth;
}

function addTransactionGrowth(
  growth: GrowthEstimate,
  bytes: Uint8Array,
  start: number,
  end: number,
  values: ValueLengths | null,
): void {
  for (let at = nestedCommandsOf(bytes, start, end); at + NESTED_LENGTH_BYTES < end;) {
    const from = at + NESTED_LENGTH_BYTES;
    at = from + readU32(bytes, at);
    if (at <= end) addGrowth(growth, bytes, from, at, values);
  }
  growth.checksItself = false;
}

/**
 * Adds the growth of this shard's part of a cross-shard transaction. The shard reserves that memory when it prepares
 * the part, so the later `finish` needs no further memory.
 */
function addPartGrowth(
  growth: GrowthEstimate,
  bytes: Uint8Array,
  start: number,
  end: number,
  values: ValueLengths | null,
): void {
  let hasRemoteKeys = false;
  forEachNested(bytes, partAt(bytes, start, end), end, (_, from, to) => {
    if (bytes[from] === Op.transaction) return addTransactionGrowth(growth, bytes, from, to, values);
    if (bytes[from] !== Op.withRemoteKeys) return addGrowth(growth, bytes, from, to, values);
    hasRemoteKeys = true;
    growth.bytes += to - from + ITEM_CHARGE_BYTES;
    growth.items++;
  });
  // A part that uses remote keys (keys from other shards) or drains a queue checks for free memory itself, when it is
  // applied.
  growth.checksItself = hasRemoteKeys || (partFlagsOf(bytes, start, end) & PartFlag.drains) !== 0;
}

function addGrowth(
  growth: GrowthEstimate,
  bytes: Uint8Array,
  start: number,
  end: number,
  values: ValueLengths | null,
): void {
  if (end - start < COMMAND_HEADER_BYTES) return;
  if (bytes[start] === Op.eval) {
    growth.listener?.onMove();
    return addScriptGrowth(growth, bytes, operandsAt(bytes, start), end);
  }
  if (bytes[start] !== Op.call) return;
  try {
    const command = readCall(reader, readOp(reader.reset(bytes, start, end)), args);
    if (command !== undefined) growth.add(command, args, databaseOf(bytes, start), values);
  } catch (error) {
    if (!(error instanceof ShortBytesError)) throw error;
  }
}

/** Assumes that a script writes as many bytes as its arguments, in one item for each key. */
function addScriptGrowth(growth: GrowthEstimate, bytes: Uint8Array, at: number, end: number): void {
  const keysAt = keyCountOfScriptAt(bytes, at, end);
  const keys = keysAt + 8 > end ? 0 : Math.min(readU32(bytes, keysAt), end - keysAt);
  if (keys === 0) return;
  const scriptBytes = end - keysAt + keys * ITEM_CHARGE_BYTES;
  growth.bytes += scriptBytes;
  growth.scriptBytes += scriptBytes;
  growth.items += keys;
  growth.scriptItems += keys;
  growth.checksItself = true;
}

/** Returns the prefix rule for the written key. Returns null if no rule matches, or if the request writes several keys. */
function ruleOfWrittenKey(growth: GrowthEstimate, rules: ShardRules): Rule | null {
  return growth.isSingleWrite ? rules.match(growth.keyBytes, growth.keyStart, growth.keyEnd) : null;
}

/**
 * Caps `growth` at the memory that prefix rules still allow for the written key. Otherwise, a write that will be
 * rejected because its prefix is full would still evict other keys, or reserve memory that other writes need.
 */
export function limitGrowth(growth: GrowthEstimate, rules: ShardRules): void {
  for (let rule = ruleOfWrittenKey(growth, rules); rule !== null; rule = rule.parent) {
    // A write larger than the rule's remaining capacity may still succeed if the rule evicts keys, or if the scan that
    // measures the rule's usage hasn't finished.
    if (rule.evicts || rule.usage.isScanning) continue;
    const bytesLeft = rule.ceilingBytes - rule.usage.bytes;
    growth.bytes = Math.min(growth.bytes, bytesLeft > 0 ? bytesLeft + growth.indexBytes : 0);
  }
}

/**
 * Whether the request may run while memory is full, because its keys can go straight to disk.
 * The state machine puts them there once the shard is 1/16 over its budget (`ShardState.hasRoomInMemory`). A request
 * that writes several keys qualifies only if all of the shard's keys may go to disk.
 */
export function mayWriteToDisk(growth: GrowthEstimate, { rules, budget, databases }: ShardState): boolean {
  if (!rules.hasTier) return false;
  // Each key on disk still takes some memory, and together they may already fill the budget.
  if (
    budget.bytesMax > 0 &&
    databases.coldItemCount * COLD_ITEM_CHARGE_BYTES + rules.indexCharge >= budget.bytesMax
  )
    return false;
  if (rules.withPrefix(EMPTY_BYTES) !== null && rules.list.every(({ hasDiskRoom }) => hasDiskRoom))
    return true;
  return ruleOfWrittenKey(growth, rules)?.hasDiskRoom === true;
}

/**
 * Whether the request only replaces a value with one that is no larger, judging by the
 * applied state. Replacing a value on disk frees no memory, so it doesn't count.
 */
export function addsNothing(growth: GrowthEstimate, state: ShardState): boolean {
  const { isSingleWrite, database, keyBytes, keyStart, keyEnd, replacingBytes } = growth;
  if (!isSingleWrite || replacingBytes < 0) return false;
  state.select(database, true);
  if (!state.find(keyBytes, keyStart, keyEnd, state.timestampMs)) return false;
  const { found } = state;
  return !found.isCold && replacingBytes <= found.valueEnd - found.valueStart;
}

/**
 * The command of the call `bytes[start, end)`. Undefined if the call is truncated or this build has no such command.
 */
export function commandOfCall(bytes: Uint8Array, start: number, end: number): Command | undefined {
  const at = operandsAt(bytes, start);
  return at + 2 > end ? undefined : commandWithId(((bytes[at] as number) << 8) | (bytes[at + 1] as number));
}

/**
 * Whether the request `bytes[start, end)` may move a value away from its key without freeing the value's memory, as
 * RENAME does.
 */
export function mayMoveValues(bytes: Uint8Array, start: number, end: number): boolean {
  const op = bytes[start];
  if (op === Op.transaction) {
    for (let at = nestedCommandsOf(bytes, start, end); at + NESTED_LENGTH_BYTES < end;) {
      const from = at + NESTED_LENGTH_BYTES;
      at = from + readU32(bytes, at);
      if (at <= end && bytes[from] !== Op.transaction && mayMoveValues(bytes, from, at)) return true;
    }
  }
  if (op !== Op.call) return op === Op.eval || op === Op.decide || op === Op.finish;
  const command = commandOfCall(bytes, start, end);
  return command !== undefined && mayMove(command);
}

const KNOWN_OPS: ReadonlySet<number> = new Set(Object.values(Op));

/**
 * Returns an error if the request `bytes[start, end)` or a command in it is newer than `clusterVersion`, and null
 * otherwise. An unknown op or command may come from a newer build, so it gets this error regardless of
 * `clusterVersion`. Such a request must stay out of the log, because replicas that run different builds could apply it
 * differently.
 */
export function versionErrorOf(
  bytes: Uint8Array,
  start: number,
  end: number,
  clusterVersion: number,
): KvError | null {
  if (isTooNew(bytes, start, end, clusterVersion)) return KvError.notServedYet;
  if (!isTransaction(bytes[start] as number)) return null;
  for (let at = nestedCommandsOf(bytes, start, end); at + NESTED_LENGTH_BYTES < end;) {
    const from = at + NESTED_LENGTH_BYTES;
    at = from + readU32(bytes, at);
    if (at <= end && isTooNew(bytes, from, at, clusterVersion)) return KvError.notServedYet;
  }
  return null;
}

function isTooNew(bytes: Uint8Array, start: number, end: number, clusterVersion: number): boolean {
  if (end - start < COMMAND_HEADER_BYTES) return false;
  const op = bytes[start] as number;
  if (!isCall(op)) return !KNOWN_OPS.has(op);
  if (operandsAt(bytes, start) + 2 > end) return false;
  return (commandOfCall(bytes, start, end)?.clusterVersion ?? Infinity) > clusterVersion;
}
