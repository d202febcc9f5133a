/**
 * Exports one consistent moment of the cluster as an RDB file for Redis or Valkey. It takes a temporary backup, and
 * converts it one shard at a time (docs/decisions/0151-assess-and-rdb-export.md).
 */
import { randomUUID } from 'node:crypto';
import { closeSync, createReadStream, openSync, writeSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import path from 'node:path';

import { isError } from '../foundation/base/errors/index.js';
import {
  elementsOfPiece,
  META_GROUP,
  QuorateError,
  shiftPiece,
  type CollectionType,
  type Element,
} from '../foundation/base/index.js';
import { Crc64, RdbWriter, UnrepresentableValue, type Dialect } from '../shard/rdb/index.js';
import { readPiece, STRING_TYPE, typeNameOf, type Item } from '../shard/store/index.js';
import { BackupWriter } from './backups/backup-writer.js';
import { ClusterCalls } from './backups/cluster-calls.js';
import { BackupKey } from './backups/encryption.js';
import { backupIdAt, type Manifest } from './backups/manifest.js';
import { readShard } from './backups/shard-content.js';
import { readMeta, Target, type BackupAdapters } from './backups/target.js';
import { ID_SUFFIX_BYTES } from './backups/create.js';
import { lineOf } from './bytes-text.js';
import { unlessInterrupted, type AdminClient } from './cluster.js';
import type { ExportOptions } from './export.js';
import { Pace, type OnProgress } from './progress.js';

export interface RdbExportOptions extends ExportOptions {
  readonly dialect: Dialect;
  readonly adapters: BackupAdapters;
  /** The start of the path of the temporary directory. */
  readonly scratchPrefix: string;
  /** These two are as in `BackupOptions`. */
  readonly rate: number;
  readonly maxPause: number;
}

export interface RdbExportResult {
  readonly keys: number;
  /** The size of the file. */
  readonly bytes: number;
  readonly libraries: number;
  /** The moment that the file captures. */
  readonly cutMs: number;
  readonly rdbVersion: number;
  /** The oldest server that can load the file, such as `Redis 7.0`. */
  readonly oldestServer: string;
}

/** `options.write` is called only once all keys are converted, so a rejected export has no output. */
export async function exportRdb(
  admin: AdminClient,
  options: RdbExportOptions,
  onProgress: OnProgress,
): Promise<RdbExportResult> {
  const ended = new AbortController();
  const report: OnProgress = (progress) => {
    ended.signal.throwIfAborted();
    onProgress(progress);
  };
  const interrupted = (): QuorateError =>
    new QuorateError('REJECTED', 'interrupted: the export is not complete', {
      next: 'run the command again',
    });
  let directory: string | undefined;
  const cleanUp = async (): Promise<void> => {
    if (directory !== undefined) await rm(directory, { recursive: true, force: true, maxRetries: 3 });
  };
  try {
    directory = await mkdtemp(options.scratchPrefix);
    return await unlessInterrupted(
      admin.ports,
      // An interrupted backup runs on for a moment, and may create the directory again.
      exportThrough(directory, admin, options, report, ended.signal).finally(cleanUp),
      interrupted,
    );
  } catch (error) {
    if (!isError(error) || !('syscall' in error)) throw error;
    throw new QuorateError('INTERNAL', `the export's temporary files cannot be written: ${error.message}`, {
      next: `check ${path.dirname(options.scratchPrefix)} and its free disk space, then run the command again`,
    });
  } finally {
    ended.abort();
    onProgress({ kind: 'idle' });
    await cleanUp();
  }
}

async function exportThrough(
  directory: string,
  admin: AdminClient,
  options: RdbExportOptions,
  onProgress: OnProgress,
  signal: AbortSignal,
): Promise<RdbExportResult> {
  const { adapters } = options;
  const [backupPath, bodyPath] = [path.join(directory, 'backup'), path.join(directory, 'body')];
  const target = new Target(await adapters.openStore(backupPath), adapters);
  // The backup also has the users' password hashes and the keys that aren't selected, and a killed command leaves it behind.
  const backupKey = new BackupKey(randomUUID());
  const manifest = await takeBackup(admin, target, backupKey, options, onProgress);
  const { libraries = [] } = await readMeta(target, manifest, backupKey);
  const body = openSync(bodyPath, 'w', 0o600);
  const writer = new RdbWriter(options.dialect, (bytes, position) => {
    for (let at = 0; at < bytes.length;) at += writeSync(body, bytes, at, bytes.length - at, position + at);
  });
  let format: ReturnType<RdbWriter['finish']>;
  try {
    writer.addLibraries(libraries);
    await convert(target, backupKey, manifest, writer, options, new Pace(admin.ports, onProgress));
    format = writer.finish();
  } finally {
    closeSync(body);
  }
  await rm(backupPath, { recursive: true, force: true });

  const { header, ...release } = format;
  const checksum = new Uint8Array(8);
  async function* chunks(): AsyncGenerator<Uint8Array> {
    const crc = new Crc64().add(header);
    yield header;
    for await (const chunk of createReadStream(bodyPath, {
      highWaterMark: 256 * 1024,
      signal,
    }) as AsyncIterable<Buffer>) {
      crc.add(chunk);
      yield chunk;
    }
    crc.writeTo(checksum, 0);
    yield checksum;
  }
  await options.write(chunks(), signal);
  const bytes = header.length + writer.bodyBytes + checksum.length;
  return { keys: writer.keys, bytes, libraries: libraries.length, cutMs: manifest.cutMs, ...release };
}

/** The backup isn't recorded in the cluster, where it would hide that a real backup is overdue. */
async function takeBackup(
  admin: AdminClient,
  target: Target,
  key: BackupKey,
  { rate, maxPause }: RdbExportOptions,
  onProgress: OnProgress,
): Promise<Manifest> {
  const calls = await ClusterCalls.connect(admin);
  const { nowMs: beganMs } = await calls.askLeader(META_GROUP, 'backupBegin', {});
  const id = backupIdAt(beganMs, calls.randomId(ID_SUFFIX_BYTES));
  const pace = new Pace(admin.ports, onProgress, rate);
  const writer = new BackupWriter({
    calls,
    target,
    pace,
    key,
    id,
    beganMs,
    intervalMs: 0,
    pauseMsMax: maxPause,
  });
  try {
    return (await pace.during(() => writer.addCut())).manifest;
  } finally {
    await writer.close();
  }
}

async function convert(
  target: Target,
  backupKey: BackupKey,
  manifest: Manifest,
  writer: RdbWriter,
  options: RdbExportOptions,
  pace: Pace,
): Promise<void> {
  const prefix = Buffer.from(options.prefix ?? '');
  for (const [done, shard] of manifest.shards.entries()) {
    pace.step('converting', 'shard', done, manifest.shards.length);
    await readShard(target, shard, backupKey, {
      onKey(database, expiresAtMs, item, toWallMs) {
        const key = item.keyBytes.subarray(item.keyStart, item.keyEnd);
        const isWanted =
          database === (options.database ?? database) && prefix.equals(key.subarray(0, prefix.length));
        if (!isWanted || (expiresAtMs !== 0 && expiresAtMs <= shard.timeMs)) return;
        const entry = { database, key, expiresAtMs };
        try {
          if (item.type === STRING_TYPE)
            writer.addString(entry, item.valueBytes.subarray(item.valueStart, item.valueEnd));
          else
            writer.addCollection(
              entry,
              typeNameOf(item.type) as CollectionType,
              elementsOf(item, toWallMs),
              shard.timeMs,
            );
        } catch (error) {
          if (!(error instanceof UnrepresentableValue)) throw error;
          throw new QuorateError(
            'REJECTED',
            `the key ${lineOf(key)} in database ${database} can't be exported: ${error.message}`,
            {
              next: 'nothing was written; change or delete the key, then run the command again',
            },
          );
        }
      },
      onPause() {
        pace.add(writer.bodyBytes - pace.bytes);
        return pace.yieldIfDue();
      },
    });
  }
}

function* elementsOf(item: Item, toWallMs: number): Generator<Element, void> {
  let index = 0;
  do {
    const { bytes, nextIndex } = readPiece(item, index);
    yield* elementsOfPiece(shiftPiece(bytes, toWallMs));
    index = nextIndex;
  } while (index !== 0);
}
