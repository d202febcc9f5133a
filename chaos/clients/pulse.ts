/**
 * Asks every shard for a write five times a second, whether or not it answered the last one: so a shard that stands still is
 * seen as long as it does, and holds up nobody who asks another. (Clients that wait for their answers would all end up
 * waiting for the one shard that gives none.)
 */
import { setTimeout as sleep } from 'node:timers/promises';

import type { CacheClient } from '../../src/client/index.js';
import { slotOfKey } from '../../src/base/index.js';
import { until } from '../processes/process-cluster.js';
import { askSdk } from './sdk-calls.js';
import { record, type Floor } from './workers.js';

export const PULSE_MS = 200;
/** Longer than a shard is to be away. */
const DEADLINE_MS = 3_000;
const EPOCH_MS = 1_000;

export interface ShardSlots {
  readonly id: number;
  readonly firstSlot: number;
  readonly lastSlot: number;
}

const utf8 = new TextEncoder();

export function shardOfKey(shards: readonly ShardSlots[], key: string): number {
  const slot = slotOfKey(utf8.encode(key));
  const shard = shards.find(({ firstSlot, lastSlot }) => slot >= firstSlot && slot <= lastSlot);
  if (shard === undefined) throw new Error(`no shard has slot ${slot}`);
  return shard.id;
}

/** For each shard a tag whose keys are all there. */
export function tagsOf(shards: readonly ShardSlots[]): string[] {
  return shards.map(({ id }) => {
    for (let i = 0; ; i++) if (shardOfKey(shards, `{${i}}`) === id) return `{${i}}`;
  });
}

/** A new one each second for each shard. */
export function pulseKey(tag: string, nowNs: number): string {
  return `pulse:${tag}:${Math.floor(nowNs / 1e6 / EPOCH_MS)}`;
}

/**
 * One write to each shard, so that a run begins neither with a client's first steps nor before each shard is led: a busy machine
 * may take a while for that.
 */
export async function warmUp(sdk: CacheClient, shards: readonly ShardSlots[]): Promise<void> {
  const write = async (tag: string): Promise<boolean> =>
    (await askSdk(sdk, { op: 'put', key: `warm:${tag}`, value: '' })).status === 'ok';
  await Promise.all(
    tagsOf(shards).map((tag) => until(() => write(tag), `the shard of ${tag} takes a write`)),
  );
}

/** Ends when the run is over and every write has its outcome. */
export async function pulse(floor: Floor, shards: readonly ShardSlots[]): Promise<void> {
  const tags = tagsOf(shards);
  const open = new Set<Promise<void>>();
  const failures: unknown[] = [];
  while (!floor.isOver && failures.length === 0) {
    for (const tag of tags) {
      const asked = { op: 'incr', key: pulseKey(tag, floor.nowNs()), value: 1 } as const;
      const write = record(floor, floor.history.freshClient(), asked, (what) =>
        askSdk(floor.sdk, what, { deadline: DEADLINE_MS }),
      )
        .catch((error: unknown) => void failures.push(error))
        .then(() => void open.delete(write));
      open.add(write);
    }
    await sleep(PULSE_MS);
  }
  await Promise.all(open);
  if (failures.length > 0) throw failures[0];
}
