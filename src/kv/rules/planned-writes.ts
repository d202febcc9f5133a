/**
 * Checks the writes of an MSET or a transaction against the limits of their prefixes, before the first of them changes
 * anything. So a full prefix refuses all of them or none. What they delete or shorten is not credited.
 *
 * For scripts, and for copies of values that the same transaction writes, the size is not known before they run. These are
 * checked when they write. The estimates of `growthOf` decide results here, so they belong to the cluster version.
 */
import { ByteReader, EMPTY_BYTES } from '../../base/index.js';
import { growth, growthOf } from '../commands/growth.js';
import { skipToWrittenKey } from '../commands/key-places.js';
import { readKey, readOp, readValue } from '../commands/operands.js';
import { DATABASE_COUNT, databaseOf, Op } from '../encoding/command-encoding.js';
import { CopyFlag } from '../encoding/string-encoding.js';
import { chargeOf } from '../eviction/budget.js';
import type { ShardState } from '../state/shard-state.js';
import { comparePrefix } from './rule-encoding.js';
import { END_OF_HASHES } from './rule-usage.js';
import type { Rule } from './rule.js';

/** These three serve all shards, and are empty between two checks. */
const reader = new ByteReader(EMPTY_BYTES);
const addedBytesOf = new Map<Rule, number>();
/** The charges that keys will have at most, by database and hash: many commands may edit the same value. */
const plannedCharges = new Map<number, number>();

/** Whether the pairs of the MSET `bytes[start, end)`, from their number on, fit. They must be well-formed. */
export function pairsFit(state: ShardState, bytes: Uint8Array, start: number, end: number): boolean {
  reader.reset(bytes, start, end);
  planPairs(state, state.database);
  return finishCheck();
}

/** Whether the nested commands `bytes[start, end)` of a transaction fit. Their keys must have been checked. */
export function commandsFit(state: ShardState, bytes: Uint8Array, start: number, end: number): boolean {
  for (let at = start; at < end;) {
    const from = readValue(reader.reset(bytes, at, end));
    at = reader.position;
    if (!growthOf(bytes, from, at, state)) continue;
    const op = readOp(reader.reset(bytes, from, at));
    const database = databaseOf(bytes, from);
    if (op === Op.mset || op === Op.msetnx) planPairs(state, database);
    else if (op === Op.copy) planCopy(state, database);
    else if (skipToWrittenKey(reader, op)) planWrite(state, database, growth.bytes, op === Op.append);
  }
  return finishCheck();
}

function planPairs(state: ShardState, database: number): void {
  for (let left = reader.u32(); left > 0; left--) {
    const start = readKey(reader);
    const end = reader.position;
    const valueStart = readValue(reader);
    const rule = state.rules.match(reader.buffer, start, end);
    if (rule === null) continue;
    const charge = chargeOf(end - start, reader.position - valueStart);
    addToAll(rule, charge - countedCharge(state, rule, database, start, end));
  }
}

/** The reader is at the key. `charge` is that of the new item, or with `isAppended` what is added to the present one. */
function planWrite(state: ShardState, database: number, charge: number, isAppended: boolean): void {
  const start = readKey(reader);
  const end = reader.position;
  const rule = state.rules.match(reader.buffer, start, end);
  if (rule === null) return;
  const key = database * END_OF_HASHES + state.hash(reader.buffer, start, end);
  const before = plannedCharges.get(key) ?? countedCharge(state, rule, database, start, end);
  const after = isAppended ? before + charge : Math.max(before, charge);
  plannedCharges.set(key, after);
  addToAll(rule, after - before);
}

function planCopy(state: ShardState, database: number): void {
  const { buffer } = reader;
  const isMove = (reader.u8() & CopyFlag.move) !== 0;
  const targetDatabase = reader.u8();
  const sourceStart = readKey(reader);
  const sourceEnd = reader.position;
  const start = readKey(reader);
  const end = reader.position;
  const longest = state.rules.match(buffer, start, end);
  if (longest === null || targetDatabase >= DATABASE_COUNT) return;
  const length = state.valueLengthOf(database, buffer, sourceStart, sourceEnd);
  const bytes = chargeOf(end - start, length) - countedCharge(state, longest, targetDatabase, start, end);
  for (let rule: Rule | null = longest; rule !== null; rule = rule.parent) {
    const staysInside = isMove && comparePrefix(rule.options.prefix, buffer, sourceStart, sourceEnd) === 0;
    add(rule, staysInside ? end - start - (sourceEnd - sourceStart) : bytes);
  }
}

/** The present charge of a key; 0 unless all of its rules have counted it. */
function countedCharge(
  state: ShardState,
  longest: Rule,
  database: number,
  start: number,
  end: number,
): number {
  const hash = state.hash(reader.buffer, start, end);
  for (let rule: Rule | null = longest; rule !== null; rule = rule.parent) {
    if (!rule.usage.isCounted(database, hash)) return 0;
  }
  return state.rules.chargeIn(state.databases.toRead(database), hash, reader.buffer, start, end);
}

function addToAll(longest: Rule, bytes: number): void {
  for (let rule: Rule | null = longest; rule !== null; rule = rule.parent) add(rule, bytes);
}

function add(rule: Rule, bytes: number): void {
  addedBytesOf.set(rule, (addedBytesOf.get(rule) ?? 0) + Math.max(0, bytes));
}

function finishCheck(): boolean {
  reader.reset(EMPTY_BYTES);
  if (addedBytesOf.size === 0) return true;
  let fits = true;
  for (const [rule, bytes] of addedBytesOf) {
    if (rule.usage.bytes + bytes <= rule.ceilingBytes) continue;
    rule.refusedWrites++;
    fits = false;
    break;
  }
  addedBytesOf.clear();
  plannedCharges.clear();
  return fits;
}
