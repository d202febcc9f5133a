/** All keys of a cluster in one object, so that two copies can be compared. */
import { elementsOfPiece, parseScore, printScore, typeOfPiece } from '../../../src/foundation/base/index.js';
import type { BulkClient, KeyState } from '../../../src/client/index.js';

const latin1 = (bytes: Uint8Array): string => Buffer.from(bytes).toString('latin1');

/**
 * Formats a collection's type and elements, such as `hash a=1 b=2`. The elements of unordered collections are sorted.
 */
export function describeCollection(pieces: readonly Uint8Array[]): string {
  const type = typeOfPiece(pieces[0] as Uint8Array);
  const elements = pieces.flatMap((piece) =>
    Array.from(elementsOfPiece(piece), (each) =>
      each
        .map((string, i) => latin1(type === 'zset' && i === 1 ? printScore(parseScore(string)) : string))
        .join('='),
    ),
  );
  const isInOrder = (text: string): boolean =>
    type === 'list' || (type === 'stream' && /^(entry|stream|group)=/.test(text));
  const others = elements.filter((text) => !isInOrder(text)).sort();
  return `${type} ${elements.filter(isInOrder).concat(others).join(' ')}`;
}

/** Maps `DATABASE KEY` to `VALUE` or `VALUE until TIME`, using one character per byte. */
export function describeKeys(states: readonly KeyState[]): Record<string, string> {
  const keys: Record<string, string> = {};
  const pieces = new Map<Uint8Array, Uint8Array[]>();
  for (const { database, key, value, piece, expiresAtMs } of states) {
    if (value === null) continue;
    if (piece !== undefined) pieces.set(key, [...(pieces.get(key) ?? []), value]);
    if (piece?.isLast === false) continue;
    const text = piece === undefined ? latin1(value) : describeCollection(pieces.get(key) ?? []);
    keys[`${database} ${latin1(key)}`] = `${text}${expiresAtMs === 0 ? '' : ` until ${expiresAtMs}`}`;
  }
  return keys;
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
