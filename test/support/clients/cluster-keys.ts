/** All keys of a cluster in one object, so that two copies can be compared. */
import type { BulkClient, KeyState } from '../../../src/client/index.js';

const latin1 = (bytes: Uint8Array): string => Buffer.from(bytes).toString('latin1');

/** `DATABASE KEY`, and `VALUE` or `VALUE until TIME`, with one character for each byte. */
export function describeKeys(states: readonly KeyState[]): Record<string, string> {
  const rows = states.flatMap(({ database, key, value, expiresAtMs }) =>
    value === null
      ? []
      : [
          [
            `${database} ${latin1(key)}`,
            `${latin1(value)}${expiresAtMs === 0 ? '' : ` until ${expiresAtMs}`}`,
          ],
        ],
  );
  return Object.fromEntries(rows) as Record<string, string>;
}

export async function keysOfCluster(bulk: BulkClient): Promise<Record<string, string>> {
  const states: KeyState[] = [];
  const readAll = async (database: number): Promise<void> => {
    for (const shard of bulk.shards)
      for await (const keys of bulk.keysOf(shard, database))
        states.push(...(await bulk.read(database, keys)));
  };
  await Promise.all(Array.from({ length: 16 }, (_, database) => readAll(database)));
  return describeKeys(states);
}

export function stateOf(key: string, value: string | null, database = 0, expiresAtMs = 0): KeyState {
  return {
    database,
    key: Buffer.from(key, 'latin1'),
    value: value === null ? null : Buffer.from(value, 'latin1'),
    expiresAtMs,
  };
}
