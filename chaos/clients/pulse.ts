/**
 * Sends a write to every slot range five times a second, whether or not the last one was answered. So an outage is measured for as long as
 * it lasts, and doesn't hold up the writes to other ranges. (Clients that wait for their replies would all end up waiting for the one shard
 * that gives none.)
 */
import { setTimeout as sleep } from 'node:timers/promises';

import type { CacheClient } from '../../src/client/index.js';
import type { SlotRange } from '../../src/base/index.js';
import { until } from '../processes/process-cluster.js';
import { tagsOf } from '../slot-ranges.js';
import { askSdk } from './sdk-calls.js';
import { record, type Floor } from './workers.js';

export const PULSE_MS = 200;
/** Longer than a shard is to be away. */
const DEADLINE_MS = 3_000;
const EPOCH_MS = 1_000;

/** A new one each second for each range. */
export function pulseKey(tag: string, nowNs: number): string {
  return `pulse:${tag}:${Math.floor(nowNs / 1e6 / EPOCH_MS)}`;
}

/**
 * One write to each range, so that a run begins neither with a client's first steps nor before each shard is led: a busy machine
 * may take a while for that.
 */
export async function warmUp(sdk: CacheClient, ranges: readonly SlotRange[]): Promise<void> {
  const write = async (tag: string): Promise<boolean> =>
    (await askSdk(sdk, { op: 'put', key: `warm:${tag}`, value: '' })).status === 'ok';
  await Promise.all(
    tagsOf(ranges).map((tag) => until(() => write(tag), `the shard of ${tag} takes a write`)),
  );
}

/** Ends when the run is over and every write has its outcome. */
export async function pulse(floor: Floor, ranges: readonly SlotRange[]): Promise<void> {
  const tags = tagsOf(ranges);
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
