/**
 * Sends a write to every slot range five times a second, without waiting for earlier replies. This measures the full
 * length of an outage, and the outage doesn't delay writes to other ranges. (Clients that wait for replies would all
 * end up blocked on the one unavailable shard.)
 */
import { setTimeout as sleep } from 'node:timers/promises';

import type { CacheClient } from '../../src/client/index.js';
import type { SlotRange } from '../../src/foundation/base/index.js';
import { until } from '../processes/process-cluster.js';
import { tagsOf } from '../slot-ranges.js';
import { askSdk } from './sdk-calls.js';
import { record, type ClientContext } from './workers.js';

export const PULSE_MS = 200;
/** Each write's deadline, which is longer than a shard should ever be unavailable. */
const DEADLINE_MS = 3_000;
const EPOCH_MS = 1_000;

/** Returns the key to write in the slot range with this hash tag. The key changes every second. */
export function pulseKey(tag: string, nowNs: number): string {
  return `pulse:${tag}:${Math.floor(nowNs / 1e6 / EPOCH_MS)}`;
}

/**
 * Writes once to each range, so that the run doesn't start until the client has warmed up and every shard has a leader.
 * That can take a while on a busy machine.
 */
export async function warmUp(sdk: CacheClient, ranges: readonly SlotRange[]): Promise<void> {
  const write = async (tag: string): Promise<boolean> =>
    (await askSdk(sdk, { op: 'put', key: `warm:${tag}`, value: '' })).status === 'ok';
  await Promise.all(
    tagsOf(ranges).map((tag) => until(() => write(tag), `the shard of ${tag} accepts a write`)),
  );
}

/** Resolves when the run has ended and every write has an outcome. */
export async function pulse(context: ClientContext, ranges: readonly SlotRange[]): Promise<void> {
  const tags = tagsOf(ranges);
  const open = new Set<Promise<void>>();
  const failures: unknown[] = [];
  while (!context.isOver && failures.length === 0) {
    for (const tag of tags) {
      const asked = { op: 'incr', key: pulseKey(tag, context.nowNs()), value: 1 } as const;
      const write = record(context, context.history.freshClient(), asked, (what) =>
        askSdk(context.sdk, what, { deadline: DEADLINE_MS }),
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
