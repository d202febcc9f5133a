/** Uses a cache as an application does: it reads each key, and writes the key if it is missing. */
import type { SharedClient } from '../load/shared-clients.js';

/** The requests that are in flight together. */
export const BATCH_REQUESTS = 128;

/**
 * Sends the requests concurrently, and returns the number of hits. A key's repeated requests wait for its first one.
 * They would otherwise all miss, which they don't in the reference algorithms.
 */
export async function replayBatch(
  client: Pick<SharedClient, 'get' | 'set'>,
  keys: readonly string[],
  value: Buffer,
): Promise<number> {
  let hits = 0;
  const request = async (key: string): Promise<void> => {
    const found = await client.get(key);
    if (found === null || found === undefined) await client.set(key, value);
    else hits++;
  };
  const firstRequests = new Map<string, Promise<void>>();
  await Promise.all(
    keys.map((key) => {
      const first = firstRequests.get(key);
      if (first !== undefined) return first.then(() => request(key));
      const requested = request(key);
      firstRequests.set(key, requested);
      return requested;
    }),
  );
  return hits;
}
