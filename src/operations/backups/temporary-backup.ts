/**
 * A backup that exists only while an export converts it, because its cut is one consistent moment of the cluster
 * (docs/design/copies.md#exports).
 */
import { randomUUID } from 'node:crypto';
import { mkdtemp, rm } from 'node:fs/promises';
import path from 'node:path';

import { isError } from '../../foundation/base/errors/index.js';
import { QuorateError } from '../../foundation/base/index.js';
import type { ValueView } from '../../replication/codec/index.js';
import { unlessInterrupted, type AdminClient } from '../cluster.js';
import { Pace, type OnProgress } from '../progress.js';
import { BackupWriter } from './backup-writer.js';
import { ClusterCalls } from './cluster-calls.js';
import { BackupKey } from './encryption.js';
import { KeySelection, type RecordSink } from './key-selection.js';
import type { Manifest } from './manifest.js';
import { readShard } from './shard-content.js';
import { readMeta, Target, type BackupAdapters } from './target.js';

export interface TemporaryBackupOptions {
  readonly prefix?: string;
  readonly database?: number;
  readonly adapters: BackupAdapters;
  /** The start of the path of the temporary directory. */
  readonly scratchPrefix: string;
  /** These two are as in `BackupOptions`. */
  readonly rate: number;
  readonly maxPause: number;
}

/** Its views are valid only during the call that receives it. */
export interface BackedUpKey {
  readonly database: number;
  readonly key: Uint8Array;
  readonly expiresAtMs: number;
  readonly value: ValueView;
  /** What to add to the expiries of a hash's fields. */
  readonly shiftMs: number;
  /** The time of the key's shard at the cut. */
  readonly timeMs: number;
}

export interface TemporaryBackup {
  /** For other temporary files. */
  readonly directory: string;
  readonly clusterId: string;
  readonly cutMs: number;
  readonly libraries: readonly Uint8Array[];
  /** Fires when the export is over, for example after Ctrl-C. */
  readonly signal: AbortSignal;
  /** Visits the selected keys, and then removes the backup. Reading waits for `onPause` every few milliseconds. */
  readKeys(onKey: (key: BackedUpKey) => void, onPause?: () => Promise<void>): Promise<void>;
}

export function exportInterrupted(): QuorateError {
  return new QuorateError('REJECTED', 'interrupted: the export is not complete', {
    next: 'run the command again',
  });
}

/** `explain` may replace the error with which the backup has failed. */
export async function withTemporaryBackup<T>(
  admin: AdminClient,
  options: TemporaryBackupOptions,
  onProgress: OnProgress,
  convert: (backup: TemporaryBackup) => Promise<T>,
  explain = (error: unknown): unknown => error,
): Promise<T> {
  const ended = new AbortController();
  const report: OnProgress = (progress) => {
    ended.signal.throwIfAborted();
    onProgress(progress);
  };
  let directory: string | undefined;
  const cleanUp = async (): Promise<void> => {
    if (directory !== undefined) await remove(directory);
  };
  try {
    directory = await mkdtemp(options.scratchPrefix);
    const converted = openIn(directory, admin, options, report, ended.signal).then(
      convert,
      (error: unknown) => {
        throw explain(error);
      },
    );
    // An interrupted backup runs on for a moment, and may create the directory again.
    return await unlessInterrupted(admin.ports, converted.finally(cleanUp), exportInterrupted);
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

function remove(directory: string): Promise<void> {
  return rm(directory, { recursive: true, force: true, maxRetries: 3 });
}

async function openIn(
  directory: string,
  admin: AdminClient,
  options: TemporaryBackupOptions,
  onProgress: OnProgress,
  signal: AbortSignal,
): Promise<TemporaryBackup> {
  const { adapters } = options;
  const backupPath = path.join(directory, 'backup');
  const target = new Target(await adapters.openStore(backupPath), adapters);
  // The backup also has the users' password hashes and the keys that aren't selected, and a killed command leaves it behind.
  const backupKey = new BackupKey(randomUUID());
  const manifest = await takeBackup(admin, target, backupKey, options, onProgress);
  const { libraries = [] } = await readMeta(target, manifest, backupKey);
  const { clusterId, cutMs, shards } = manifest;
  const readKeys: TemporaryBackup['readKeys'] = async (onKey, onPause) => {
    const pace = new Pace(admin.ports, onProgress);
    let timeMs = 0;
    const sink: RecordSink = (_kind, database, expiresAtMs, key, value, shiftMs = 0) =>
      onKey({
        database,
        key: key.keyBytes.subarray(key.keyStart, key.keyEnd),
        expiresAtMs,
        value,
        shiftMs,
        timeMs,
      });
    const selection = new KeySelection({ ...options, ttl: 'keep' }, 0, sink);
    for (const [done, shard] of shards.entries()) {
      pace.step('converting', 'shard', done, shards.length);
      ({ timeMs } = shard);
      await readShard(target, shard, backupKey, {
        onKey: (...key) => selection.offer(timeMs, ...key),
        async onPause() {
          pace.add(selection.bytes - pace.bytes);
          await onPause?.();
          await pace.yieldIfDue();
        },
      });
    }
    selection.selectMarkers(timeMs);
    await remove(backupPath);
  };
  return { directory, clusterId, cutMs, libraries, signal, readKeys };
}

/** The backup isn't recorded in the cluster, where it would hide that a real backup is overdue. */
async function takeBackup(
  admin: AdminClient,
  target: Target,
  key: BackupKey,
  { rate, maxPause }: TemporaryBackupOptions,
  onProgress: OnProgress,
): Promise<Manifest> {
  const calls = await ClusterCalls.connect(admin);
  const pace = new Pace(admin.ports, onProgress, rate);
  const writer = await BackupWriter.begin({ calls, target, pace, key, intervalMs: 0, pauseMsMax: maxPause });
  try {
    return (await pace.during(() => writer.addCut())).manifest;
  } finally {
    await writer.close();
  }
}
