/**
 * One flipped bit in what a node's disk had called safe, while the node is down. In LevelDB's log only in what was there some
 * time before the kill: loss of the last batches can't be told from a crash before their fsync (docs/spec.md, "The last
 * stretch"), and the watermark follows within 20 ms.
 */
import { closeSync, existsSync, openSync, readdirSync, readSync, statSync, writeSync } from 'node:fs';

import type { Prng } from '../../src/base/index.js';
import { storeLogs } from './durable-notes.js';

export interface Flippable {
  readonly path: string;
  /** Only bits of the first so many bytes. */
  readonly bytes: number;
}

/** Asked some time before the kill. */
export function oldEnoughLogs(data: string): Flippable[] {
  return storeLogs(data).map((path) => ({ path, bytes: statSync(path).size }));
}

/** LevelDB's tables and the checkpoints: what stands there was fsynced long ago. */
function tablesAndCheckpoints(data: string): Flippable[][] {
  const below = (folder: string, ending: string): Flippable[] =>
    (existsSync(folder) ? readdirSync(folder, { recursive: true, encoding: 'utf8' }) : [])
      .filter((name) => name.endsWith(ending))
      .map((name) => ({ path: `${folder}/${name}`, bytes: statSync(`${folder}/${name}`).size }));
  return [below(`${data}/log`, '.ldb'), below(`${data}/checkpoints`, '.ckpt')];
}

/** Says what was flipped; null when there is nothing to flip. */
export function flipBit(data: string, logs: readonly Flippable[], prng: Prng): string | null {
  const kinds = [logs, ...tablesAndCheckpoints(data)]
    .map((files) => files.filter(({ path, bytes }) => bytes > 0 && existsSync(path)))
    .filter((files) => files.length > 0);
  if (kinds.length === 0) return null;
  const { path, bytes } = prng.pick(prng.pick(kinds));
  const at = prng.below(bytes);
  const bit = prng.below(8);
  const file = openSync(path, 'r+');
  const byte = new Uint8Array(1);
  readSync(file, byte, 0, 1, at);
  writeSync(
    file,
    byte.map((value) => value ^ (1 << bit)),
    0,
    1,
    at,
  );
  closeSync(file);
  return `bit ${bit} of byte ${at} of ${bytes} in ${path.slice(data.length + 1)}`;
}
