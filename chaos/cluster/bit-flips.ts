/**
 * Flips one bit of a node's durable data while the node is down. The newest writes are skipped, because losing them is
 * indistinguishable from a crash before their fsync (docs/internals/formats.md). In the journal, a flip therefore only
 * hits batches that the watermark file records as synced. In a LevelDB log, it only hits the part that already existed
 * some time before the node was killed.
 */
import { closeSync, existsSync, openSync, readFileSync, readSync, writeSync } from 'node:fs';

import { crc32 } from '../../src/adapters/index.js';
import type { Prng } from '../../src/foundation/base/index.js';
import {
  decodeJournalHeader,
  decodeWatermarkSlot,
  findJournalBatches,
  WATERMARK_SLOT_STRIDE,
} from '../../src/replication/codec/index.js';
import { pathsIn, sizeOf, storeDirectories, storeLogs } from './durable-notes.js';

/**
 * How many of the journal's newest batches are candidates. Older batches have mostly been moved into LevelDB, and
 * aren't read again after that.
 */
const NEWEST_BATCHES = 32;

/** A byte range in a file. */
export interface Flippable {
  readonly path: string;
  readonly offset: number;
  readonly bytes: number;
}

/** Returns the LevelDB logs with their current sizes. Must be called some time before the kill. */
export function oldEnoughLogs(data: string): Flippable[] {
  return storeLogs(data).map(wholeFile);
}

function wholeFile(path: string): Flippable {
  return { path, offset: 0, bytes: sizeOf(path) };
}

/** Most of the journal is padding or stale, so this returns only the content of its newest batches. */
function journalBatches(data: string): Flippable[] {
  const path = `${data}/log/journal`;
  if (!existsSync(path) || !existsSync(`${data}/WATERMARK`)) return [];
  const slots = readFileSync(`${data}/WATERMARK`);
  const watermark = Math.max(
    ...[0, WATERMARK_SLOT_STRIDE].map((at) => decodeWatermarkSlot(slots, at, crc32) ?? 0),
  );
  const file = readFileSync(path);
  const header = decodeJournalHeader(file, crc32);
  return (header === null ? [] : findJournalBatches(file, header, 0, crc32))
    .filter(({ number }) => number <= watermark)
    .slice(-NEWEST_BATCHES)
    .map(({ changes }) => ({ path, offset: changes.byteOffset - file.byteOffset, bytes: changes.length }));
}

/**
 * Flips a bit in the journal, in one of the LevelDB databases, or in a checkpoint. Returns a description of the flip,
 * or null if there is nothing to flip.
 */
export function flipBit(data: string, logs: readonly Flippable[], prng: Prng): string | null {
  const tables = storeDirectories(data).flatMap((directory) => pathsIn(directory, /\.ldb$|^values$/));
  const stores = [...logs, ...tables.map(wholeFile)];
  const isState = ({ path }: Flippable): boolean => path.startsWith(`${data}/log/state/`);
  const checkpoints = pathsIn(`${data}/checkpoints`, /./).flatMap((directory) =>
    pathsIn(directory, /\.ckpt$/),
  );
  const kinds = [
    journalBatches(data),
    stores.filter(isState),
    stores.filter((each) => !isState(each)),
    checkpoints.map(wholeFile),
  ]
    .map((ranges) => ranges.filter(({ path, bytes }) => bytes > 0 && existsSync(path)))
    .filter((ranges) => ranges.length > 0);
  if (kinds.length === 0) return null;
  const { path, offset, bytes } = prng.pick(prng.pick(kinds));
  const at = offset + prng.below(bytes);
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
  return `bit ${bit} of byte ${at} in ${path.slice(data.length + 1)}`;
}
