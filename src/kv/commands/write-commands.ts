/**
 * Commands that change the state. Each reads all operands first, then decides, then changes something. So a command
 * that is refused or malformed changes nothing. Expiry is decided by the applied timestamp alone.
 */
import { runPromote } from '../cold/promote-command.js';
import { DATABASE_COUNT, Op } from '../encoding/command-encoding.js';
import { EventKind } from '../feed/feed-events.js';
import { runScanForRules, runSetRules } from '../rules/rule-commands.js';
import type { RestOfWork } from '../work/work-budget.js';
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
import { runDel, runMset } from './key-lists.js';
import { expectEnd, malformed } from './operands.js';
import { findOnlyKey, putFoundValue } from './items/found-value.js';
import { runCad, runCas, runSet } from './set-commands.js';

/** Throws `PREFIX_FULL` before it changes anything. */
export function runWrite(context: CommandContext, op: number): RestOfWork {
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

function runGetDel(context: CommandContext): void {
  if (!findOnlyKey(context)) return context.putNil();
  putFoundValue(context);
  context.state.removeFound(EventKind.deleted);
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
