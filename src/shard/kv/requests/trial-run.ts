/**
 * Finds out what a large write really adds, before the leader evicts for it (docs/design/memory.md#real-growth). The write
 * runs on a scratch state, which gets each of the shard's items when the write looks for it. Large values are shared with
 * the scratch state instead of being copied, and the shard doesn't change.
 */
import { ByteWriter, ShortBytesError, SLOT_COUNT } from '../../../foundation/base/index.js';
import { BudgetExceededError, SLICE_STEPS, type RemainingWork } from '../../compute/index.js';
import {
  ArgumentError,
  databaseOf,
  keyIdOf,
  Op,
  readOp,
  Rejection,
  REPLY_TOO_LARGE,
} from '../../protocol/index.js';
import { Item, reclaimAfterWork } from '../../store/index.js';
import { CommandContext } from '../commands/command-context.js';
import type { KeyGuard } from '../commands/context-scopes.js';
import { readCall, runCommand } from '../commands/registry.js';
import { ShardState } from '../state/shard-state.js';
import { firstScriptAt, isLikeScript, runTransaction } from '../transactions/transaction.js';
import { STORED_BYTES_PER_STEP } from './request-runner.js';

/** A trial can't pause. This is enough to write about 12 MB. */
const TRIAL_STEPS_MAX = 8 * SLICE_STEPS;

/** The most that a request has added at any time while it ran. */
export interface RealGrowth {
  readonly bytes: number;
  readonly items: number;
}

/** The request depends on something that the scratch state doesn't have. */
class UnknownGrowthError extends Error {
  override readonly name = 'UnknownGrowthError';
}

class Trial implements KeyGuard {
  readonly growth = { bytes: 0, items: 0 };
  private readonly shared = { bytes: 0, items: 0 };
  private readonly keys = new Set<string>();
  private readonly item = new Item();

  constructor(
    private readonly shard: ShardState,
    private readonly scratch: ShardState,
  ) {}

  onKey(bytes: Uint8Array, start: number, end: number): void {
    const { shard, scratch, item, shared } = this;
    const { database, charge } = scratch;
    this.noteGrowth();
    const id = keyIdOf(database, bytes, start, end);
    if (this.keys.has(id)) return;
    this.keys.add(id);
    const table = shard.databases.toRead(database);
    if (!table.find(shard.hash(bytes, start, end), bytes, start, end, item, false)) return;
    try {
      if (item.isCold) throw new UnknownGrowthError();
      item.isValueRetainable = table.canEdit(item);
      scratch.select(database);
      scratch.table.put(item);
    } finally {
      item.release();
    }
    shared.bytes += scratch.charge - charge;
    shared.items++;
  }

  onWholeShard(): void {
    throw new UnknownGrowthError();
  }

  noteGrowth(): void {
    const { growth, shared, scratch } = this;
    growth.bytes = Math.max(growth.bytes, scratch.charge - shared.bytes);
    growth.items = Math.max(growth.items, scratch.databases.itemCount - shared.items);
  }
}

/**
 * What the request `bytes[start, end)` would add if it were the next write, in an entry with the timestamp `stampMs`. Indexes
 * aren't counted. Returns null if that can't be found out. `outer` is the shard's context for writes, between two entries.
 */
export function realGrowthOf(
  shard: ShardState,
  outer: CommandContext,
  bytes: Uint8Array,
  start: number,
  end: number,
  stampMs: number,
): RealGrowth | null {
  const op = bytes[start];
  const isPlain =
    op === Op.call
      ? !isLikeScript(bytes, start, end)
      : op === Op.transaction && firstScriptAt(bytes, start, end) < 0;
  if (!isPlain) return null;
  const { hashSeed, limits } = shard;
  const scratch = new ShardState({ hashSeed, firstSlot: 0, lastSlot: SLOT_COUNT - 1 }, undefined, limits);
  const c = new CommandContext(scratch, null, outer.valueBytesMax);
  const trial = (c.part.guard = new Trial(shard, scratch));
  scratch.clusterVersion = shard.clusterVersion;
  scratch.lastVersion = shard.lastVersion;
  scratch.feed.restartAt(0, 0, shard.lastVersion);
  scratch.wallOffset = shard.wallOffset;
  scratch.readOnly = shard.readOnly;
  scratch.clock.advanceTo(shard.clock.lastUs);
  scratch.work.reset(TRIAL_STEPS_MAX, limits.requestMemoryBytesMax);
  scratch.work.beginSlice(TRIAL_STEPS_MAX);
  scratch.databases.holds.begin();
  c.request.nowMs = scratch.timestampMs = Math.max(shard.timestampMs, stampMs);
  c.entry.aheadOfWallMs = outer.entry.aheadOfWallMs;
  c.outerWatches = shard.watches;
  c.beginRequest(new ByteWriter(64));
  try {
    const rest = run(c, bytes, start, end);
    while (rest?.next().done === false) if (scratch.work.shouldPause) return null;
    trial.noteGrowth();
    return c.request.isSeeded ? null : trial.growth;
  } catch (error) {
    // A single command fails before its first change. A transaction fails as a whole only at a limit, which may differ here.
    if (error instanceof ArgumentError || error instanceof Rejection)
      return op === Op.call && error !== REPLY_TOO_LARGE ? trial.growth : null;
    if ([UnknownGrowthError, BudgetExceededError, ShortBytesError].some((type) => error instanceof type))
      return null;
    throw error;
  } finally {
    c.closeCollections();
    scratch.dropJournal();
    scratch.databases.close();
    // What trials drop would otherwise pile up, because a write that fails frees little.
    for (let steps = TRIAL_STEPS_MAX - scratch.work.sliceStepsLeft; steps > 0; steps -= SLICE_STEPS)
      reclaimAfterWork(STORED_BYTES_PER_STEP * Math.min(steps, SLICE_STEPS));
  }
}

function run(c: CommandContext, bytes: Uint8Array, start: number, end: number): RemainingWork {
  const { reader, decodedArgs } = c;
  const op = readOp(reader.reset(bytes, start, end));
  c.request.isWrite = true;
  c.state.select(databaseOf(bytes, start));
  if (op === Op.transaction) return runTransaction(c, false, null);
  return runCommand(c, readCall(reader, op, decodedArgs), decodedArgs);
}
