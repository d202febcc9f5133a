/**
 * Splits a cluster's shards before a restore or an import fills them, while there are few keys to copy
 * (docs/design/moving-keys.md#restores). If that isn't possible, the data is loaded anyway.
 *
 * The expected sizes come from a backup's shards, from a pass over the keys of a file or of a restored prefix, or from
 * a Redis server's `used_memory_dataset`. `quorate follow` may have only read access, so it samples one scan page of
 * each shard, which can miss a few very large keys. A pipe has no known size. Automatic placements aren't restored, so
 * each shard of a backup counts as at least its slots' part of the total.
 */
import {
  hasSlot,
  META_GROUP,
  QuorateError,
  slotCountOf,
  type Slot,
  type SlotRange,
} from '../foundation/base/index.js';
import type { MetaBackup } from '../foundation/ports/index.js';
import { clusterSettingsOf, MEMORY_BYTES_MIN } from '../foundation/settings/index.js';
import { ClusterCalls } from './backups/cluster-calls.js';
import type { AdminClient } from './cluster.js';
import { isOver, planName } from './plans.js';
import { notesTo, reporting, type OnProgress, type Status } from './progress.js';
import { bytesText, count } from './text.js';

/** Shards are planned for this fraction of `shards.splitBytes`, so that they don't have to split again right away. */
const FILL_RATIO = 3 / 4;
const POLL_MS = 100;
/** How long to wait for a plan that makes no progress. The hold of a restore that was killed expires within this time. */
const STALL_MS_MAX = 90_000;

/** The memory that the keys of these slots will need. They are assumed to be spread evenly over the slots. */
export interface ExpectedData extends SlotRange {
  readonly memoryBytes: number;
}

/** `expected` is in slot order. `laterSettings` are the settings that the cluster will get with the data. */
export async function splitAhead(
  admin: AdminClient,
  expected: readonly ExpectedData[],
  onProgress: OnProgress,
  laterSettings: MetaBackup['settings'] = [],
): Promise<void> {
  const bytes = memoryOf(expected);
  // `shards.splitBytes` can't be lower than this.
  if (bytes <= MEMORY_BYTES_MIN) return;
  const note = notesTo(onProgress);
  try {
    const calls = await ClusterCalls.connect(admin);
    const settings = [...laterSettings, ...(await calls.settings())];
    const { splitBytes, splitsAutomatically } = clusterSettingsOf({ settings });
    const slots = calls.shards.flatMap((shard) => splitSlotsOf(shard, expected, splitBytes));
    if (slots.length === 0) return;
    if (!splitsAutomatically) throw new QuorateError('REJECTED', 'shards.autoSplit is off');
    note(`adding ${count(slots.length, 'shard')} to make room for about ${bytesText(bytes)} of data`);
    let done = 0;
    const status = (): Status => ({ kind: 'splitting', done, total: slots.length });
    const splitAll = async (signal: AbortSignal): Promise<void> => {
      // The highest slots go first, so that no existing key moves twice.
      for (const slot of slots.toReversed()) {
        await splitAt(calls, slot, signal);
        done++;
      }
    };
    if (await reporting(admin.ports, onProgress, status, splitAll)) return;
  } catch (error) {
    if (!QuorateError.is(error) || error.code === 'WRONG_CLUSTER') throw error;
    return note(`loading the data into the existing shards, which can't be split first: ${error.message}`);
  }
  throw new QuorateError('REJECTED', 'interrupted while splitting shards', {
    next: 'no keys were written; run the command again to continue',
  });
}

/** The slots at which the shard should be split, in ascending order. Pure. */
export function splitSlotsOf(
  shard: SlotRange,
  expected: readonly ExpectedData[],
  splitBytes: number,
): Slot[] {
  const pieces = expected.flatMap((data) => partIn(shard, data) ?? []);
  const total = memoryOf(pieces);
  if (total <= splitBytes) return [];
  const partsFor = (bytes: number): number => Math.ceil(bytes / (splitBytes * FILL_RATIO));
  const goal = total / partsFor(total);
  const slots: Slot[] = [];
  let [filled, left] = [0, total];
  for (const piece of pieces) {
    const { firstSlot, memoryBytes } = piece;
    const isDue = filled >= goal ? filled + left > splitBytes : filled + memoryBytes > splitBytes;
    if (filled > 0 && isDue) {
      slots.push(firstSlot);
      filled = 0;
    }
    filled += memoryBytes;
    left -= memoryBytes;
    // A large piece shares no shard with its neighbors, because a placement may have put all of its data in one slot.
    const parts = memoryBytes > splitBytes ? Math.min(partsFor(memoryBytes), slotCountOf(piece)) : 1;
    for (let i = 1; i < parts; i++) slots.push(firstSlot + Math.floor((i * slotCountOf(piece)) / parts));
  }
  return slots;
}

/** `bytes` is indexed by slot. */
export function dataBySlot(bytes: Float64Array): ExpectedData[] {
  return Array.from(bytes, (memoryBytes, slot) => ({ firstSlot: slot, lastSlot: slot, memoryBytes }));
}

export function memoryOf(expected: readonly ExpectedData[]): number {
  return expected.reduce((sum, { memoryBytes }) => sum + memoryBytes, 0);
}

function partIn(shard: SlotRange, data: ExpectedData): ExpectedData | null {
  const firstSlot = Math.max(shard.firstSlot, data.firstSlot);
  const lastSlot = Math.min(shard.lastSlot, data.lastSlot);
  if (firstSlot > lastSlot || data.memoryBytes === 0) return null;
  return {
    firstSlot,
    lastSlot,
    memoryBytes: (data.memoryBytes * (lastSlot - firstSlot + 1)) / slotCountOf(data),
  };
}

/** Resolves once a shard begins at this slot. Each attempt reads the map first, because a response may have been lost. */
async function splitAt(calls: ClusterCalls, at: Slot, signal: AbortSignal): Promise<void> {
  const isSplit = (): boolean => calls.shards.some(({ firstSlot }) => firstSlot === at);
  await calls.persist(async () => {
    await untilNoKeysMove(calls, signal);
    if (isSplit()) return;
    await calls.ask(calls.addressOf(calls.cluster.coordinator, META_GROUP), 'manage', {
      action: 'split',
      group: calls.shards.find((shard) => hasSlot(shard, at))?.id ?? 0,
      ...{ at, parts: 2, nodes: [], isAutomatic: true, force: false, dryRun: false, forwarded: false },
    });
  });
  await untilNoKeysMove(calls, signal);
  if (!isSplit()) throw new QuorateError('REJECTED', 'a split was aborted (see `quorate plan list`)');
}

async function untilNoKeysMove(calls: ClusterCalls, signal: AbortSignal): Promise<void> {
  const { ports } = calls.admin;
  for (let [seen, endMs] = ['', 0]; ; await ports.sleep(POLL_MS)) {
    await calls.reload(calls.cluster.mapVersion);
    signal.throwIfAborted();
    const plan = calls.cluster.plans.find((each) => each.slotMigration !== undefined && !isOver(each));
    if (plan === undefined) return;
    const progress = `${plan.id} ${plan.slotMigration?.movedSlotCount}`;
    if (progress !== seen) [seen, endMs] = [progress, ports.monoMs() + STALL_MS_MAX];
    if (plan.state === 'paused' || ports.monoMs() >= endMs)
      throw new QuorateError(
        'REJECTED',
        `${planName(plan)} is ${plan.state === 'paused' ? 'paused' : 'too slow'}`,
      );
  }
}
