/**
 * Commands on a list of keys: EXISTS, MGET, DEL, MSET and MSETNX. A list may have a million keys, so these commands can
 * pause.
 *
 * A command is a sequence of passes over its list. The first checks the list and changes nothing, so a malformed command,
 * or one with a key of another shard, has no effect.
 */
import { KvError, putArray, putError, putInt } from '../encoding/result.js';
import { EventKind } from '../feed/feed-events.js';
import { WritePlan } from '../rules/planned-writes.js';
import { stepsForBytes } from '../work/command-costs.js';
import type { Pausable, RestOfWork } from '../work/work-budget.js';
import type { CommandContext } from './command-context.js';
import { foundValueLength, putFoundValue } from './items/found-value.js';
import { expectEnd, readKey, readValue } from './operands.js';

/** An MGET with a longer result is refused: otherwise the result could be a thousand times as large as the request. */
export const RESULT_BYTES_MAX = 64 * 1024 * 1024;
/** A list of up to this many keys and bytes runs without pausing, and so without allocating. */
const SHORT_LIST_MAX = 8;
const SHORT_LIST_BYTES_MAX = 1024 * 1024;

/** Both functions return false when they have written the command's result. `context.tally` is 0 when a pass begins. */
interface Pass {
  /** Reads the next element of the list. `resultAt` is where the command's result begins. */
  visit(context: CommandContext, resultAt: number): boolean;
  end(context: CommandContext, count: number): boolean;
}

function findNext(context: CommandContext): boolean {
  return context.find(readKey(context.reader), context.reader.position);
}

function putTally(context: CommandContext): false {
  putInt(context.out, context.tally);
  return false;
}

const CHECK_KEYS: Pass = {
  visit(context) {
    context.checkSlot(readKey(context.reader), context.reader.position);
    return true;
  },
  end({ reader }) {
    expectEnd(reader);
    return true;
  },
};

const CHECK_PAIRS: Pass = {
  visit(context) {
    const { reader } = context;
    context.checkSlot(readKey(reader), reader.position);
    const valueStart = readValue(reader);
    context.tally = Math.max(context.tally, reader.position - valueStart);
    return true;
  },
  end({ reader, out, tally, valueBytesMax }) {
    expectEnd(reader);
    if (tally > valueBytesMax) putError(out, KvError.tooLarge);
    return tally <= valueBytesMax;
  },
};

const EXISTS: readonly Pass[] = [
  CHECK_KEYS,
  {
    visit(context) {
      if (findNext(context)) context.tally++;
      return true;
    },
    end: putTally,
  },
];

const MGET: readonly Pass[] = [
  {
    visit: CHECK_KEYS.visit,
    end(context, count) {
      expectEnd(context.reader);
      putArray(context.out, count);
      return true;
    },
  },
  {
    visit(context, resultAt) {
      const { out, state } = context;
      if (!findNext(context)) context.putNil();
      else if (out.length - resultAt + foundValueLength(context) <= RESULT_BYTES_MAX) {
        putFoundValue(context);
        state.work.shortenSlice(stepsForBytes(foundValueLength(context)));
      } else {
        out.length = resultAt;
        putError(out, KvError.tooLarge);
        return false;
      }
      return true;
    },
    end: () => false,
  },
];

const DEL: readonly Pass[] = [
  CHECK_KEYS,
  {
    visit(context) {
      if (!findNext(context)) return true;
      context.state.removeFound(EventKind.deleted);
      context.tally++;
      return true;
    },
    end: putTally,
  },
];

const FIND_NONE: Pass = {
  visit(context) {
    if (findNext(context)) return putTally(context);
    readValue(context.reader);
    return true;
  },
  end: () => true,
};

function putPair(context: CommandContext): true {
  const { reader, state } = context;
  findNext(context);
  state.draft.setKey(reader.buffer, context.keyStart, context.keyEnd);
  state.draft.setValue(reader.buffer, readValue(reader), reader.position);
  state.draft.expiryMs = 0;
  state.putDraft();
  return true;
}

const MSET: readonly Pass[] = [
  CHECK_PAIRS,
  {
    visit: putPair,
    end(context) {
      context.putOk();
      return false;
    },
  },
];

const MSETNX: readonly Pass[] = [
  CHECK_PAIRS,
  FIND_NONE,
  {
    visit: putPair,
    end({ out }) {
      putInt(out, 1);
      return false;
    },
  },
];

/** A key named twice counts twice. */
export function runExists(context: CommandContext): RestOfWork {
  return runList(context, EXISTS);
}

export function runMget(context: CommandContext): RestOfWork {
  return runList(context, MGET);
}

export function runDel(context: CommandContext): RestOfWork {
  return runList(context, DEL);
}

/** With `ifNone` (MSETNX) nothing is set if one of the keys exists. */
export function runMset(context: CommandContext, ifNone: boolean): RestOfWork {
  return runList(context, ifNone ? MSETNX : MSET, context.state.rules.hasLimits);
}

/** `needsPlan`: the last pass writes, and must fit into the limits of the keys' prefixes. */
function runList(context: CommandContext, passes: readonly Pass[], needsPlan = false): RestOfWork {
  const { reader } = context;
  const count = reader.u32();
  const isLong = count > SHORT_LIST_MAX || reader.remaining > SHORT_LIST_BYTES_MAX;
  if (isLong || needsPlan) return runLongList(context, passes, count, needsPlan);
  const listAt = reader.position;
  const resultAt = context.out.length;
  for (const pass of passes) {
    reader.position = listAt;
    context.tally = 0;
    for (let left = count; left > 0; left--) if (!pass.visit(context, resultAt)) return;
    if (!pass.end(context, count)) return;
  }
}

function* runLongList(
  context: CommandContext,
  passes: readonly Pass[],
  count: number,
  needsPlan: boolean,
): Pausable<void> {
  const { reader, state, out } = context;
  const listAt = reader.position;
  const resultAt = out.length;
  for (const pass of passes) {
    const isLast = pass === passes.at(-1);
    if (isLast && needsPlan) {
      const plan = new WritePlan(state, reader);
      reader.position = listAt - 4;
      yield* plan.addPairs(state.database);
      if (!plan.fits()) return putError(out, KvError.prefixFull);
    }
    // A write that has begun, and can't be rolled back, has to finish. The length of its command bounds it.
    const mayStop = !isLast || !context.isWrite || state.canRollBack;
    reader.position = listAt;
    context.tally = 0;
    for (let left = count; left > 0; left--) {
      if (!pass.visit(context, resultAt)) return;
      if (mayStop) state.work.check();
      if (state.work.shouldPause) yield;
    }
    if (!pass.end(context, count)) return;
  }
}
