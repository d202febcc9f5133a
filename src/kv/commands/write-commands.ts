/**
 * Commands that change the state. Each reads all operands first, then decides, then changes something. So a command
 * that is refused or malformed changes nothing. Expiry is decided by the applied timestamp alone.
 */
import { runPromote } from '../cold/promote-command.js';
import { DATABASE_COUNT, Op } from '../encoding/command-encoding.js';
import { KvError, putError, putInt } from '../encoding/result.js';
import { EventKind } from '../feed/feed-events.js';
import { pairsFit } from '../rules/planned-writes.js';
import { runScanForRules, runSetRules } from '../rules/rule-commands.js';
import { PREFIX_FULL } from '../rules/shard-rules.js';
import { runAppend, runSetRange } from './append-commands.js';
import { runBitField } from './bits/bit-field.js';
import { runBitOp } from './bits/bit-op.js';
import { runSetBit } from './bits/bit-commands.js';
import type { CommandContext } from './command-context.js';
import { runExpire, runGetEx, runPersist } from './expiry-commands.js';
import { runIncrBy, runIncrByFloat } from './numbers/increment-commands.js';
import {
  runMark,
  runRaiseVersion,
  runRecovered,
  runRemoveItems,
  runSetBudget,
  runSetReadOnly,
} from './internal-commands.js';
import { runDelIf, runSetIf } from './compare/compare-commands.js';
import { runCopy } from './items/copy-command.js';
import { expectEnd, malformed, readKey, readKeyCount, readValue } from './operands.js';
import { findOnlyKey, putFoundValue } from './items/found-value.js';
import { runCad, runCas, runSet } from './set-commands.js';

export function runWrite(context: CommandContext, op: number): void {
  const { state, out } = context;
  if (!state.rules.hasLimits) return runByOp(context, op);
  const mark = out.length;
  try {
    runByOp(context, op);
  } catch (error) {
    if (error !== PREFIX_FULL) throw error;
    state.draft.release();
    out.length = mark;
    putError(out, KvError.prefixFull);
  }
}

function runByOp(context: CommandContext, op: number): void {
  switch (op) {
    case Op.set:
      return runSet(context);
    case Op.del:
      return runDel(context);
    case Op.mset:
      return runMset(context, false);
    case Op.incrby:
      return runIncrBy(context);
    case Op.expire:
      return runExpire(context);
    case Op.persist:
      return runPersist(context);
    case Op.flush:
      return runFlush(context);
    case Op.flushAll:
      return runFlushAll(context);
    case Op.swapDatabases:
      return runSwapDatabases(context);
    case Op.cas:
      return runCas(context);
    case Op.cad:
      return runCad(context);
    case Op.append:
      return runAppend(context);
    case Op.setRange:
      return runSetRange(context);
    case Op.getDel:
      return runGetDel(context);
    case Op.getEx:
      return runGetEx(context);
    case Op.incrByFloat:
      return runIncrByFloat(context);
    case Op.copy:
      return runCopy(context);
    case Op.msetnx:
      return runMset(context, true);
    case Op.setBit:
      return runSetBit(context);
    case Op.bitOp:
      return runBitOp(context);
    case Op.bitField:
      return runBitField(context);
    case Op.delIf:
      return runDelIf(context);
    case Op.setIf:
      return runSetIf(context);
    case Op.reap:
      return runRemoveItems(context, 'reap');
    case Op.evict:
      return runRemoveItems(context, 'evict');
    case Op.demote:
      return runRemoveItems(context, 'demote');
    case Op.promote:
      return runPromote(context);
    case Op.setBudget:
      return runSetBudget(context);
    case Op.mark:
      return runMark(context);
    case Op.raiseVersion:
      return runRaiseVersion(context);
    case Op.recovered:
      return runRecovered(context);
    case Op.setReadOnly:
      return runSetReadOnly(context);
    case Op.setRules:
      return runSetRules(context);
    case Op.scanForRules:
      return runScanForRules(context);
    case Op.evictForRules:
      return runRemoveItems(context, 'evictForRules');
    default:
      throw malformed(`op ${op} is unknown`);
  }
}

function runDel(context: CommandContext): void {
  let removed = 0;
  for (let left = readKeyCount(context); left > 0; left--) {
    if (!context.find(readKey(context.reader), context.reader.position)) continue;
    context.state.removeFound(EventKind.deleted);
    removed++;
  }
  putInt(context.out, removed);
}

function runGetDel(context: CommandContext): void {
  if (!findOnlyKey(context)) return context.putNil();
  putFoundValue(context);
  context.state.removeFound(EventKind.deleted);
}

/** With `ifNone` (MSETNX) nothing is set if one of the keys exists. */
function runMset(context: CommandContext, ifNone: boolean): void {
  const { reader, state } = context;
  const countAt = reader.position;
  const count = reader.u32();
  const start = reader.position;
  let longest = 0;
  for (let i = 0; i < count; i++) {
    context.checkSlot(readKey(reader), reader.position);
    const valueStart = readValue(reader);
    longest = Math.max(longest, reader.position - valueStart);
  }
  expectEnd(reader);
  if (longest > context.valueBytesMax) return putError(context.out, KvError.tooLarge);

  reader.position = start;
  if (ifNone && hasOneOf(context, count)) return putInt(context.out, 0);
  if (state.rules.hasLimits && !pairsFit(state, reader.buffer, countAt, reader.end))
    return putError(context.out, KvError.prefixFull);
  reader.position = start;
  for (let i = 0; i < count; i++) {
    context.find(readKey(reader), reader.position);
    state.draft.setKey(reader.buffer, context.keyStart, context.keyEnd);
    state.draft.setValue(reader.buffer, readValue(reader), reader.position);
    state.draft.expiryMs = 0;
    state.putDraft();
  }
  if (ifNone) putInt(context.out, 1);
  else context.putOk();
}

function hasOneOf(context: CommandContext, pairs: number): boolean {
  const { reader } = context;
  for (let left = pairs; left > 0; left--) {
    if (context.find(readKey(reader), reader.position)) return true;
    readValue(reader);
  }
  return false;
}

function runFlush(context: CommandContext): void {
  expectEnd(context.reader);
  context.state.clear();
  context.putOk();
}

function runFlushAll(context: CommandContext): void {
  expectEnd(context.reader);
  context.state.clearAll();
  context.putOk();
}

function runSwapDatabases(context: CommandContext): void {
  const { reader, state } = context;
  const database = reader.u8();
  const other = reader.u8();
  expectEnd(reader);
  if (database >= DATABASE_COUNT || other >= DATABASE_COUNT) throw malformed('database');
  state.swap(database, other);
  context.putOk();
}
