/**
 * Creates one backup, records it in the cluster, and removes old backups (docs/design/copies.md). A backup
 * captures a *cut*, which is a consistent point across all shards. An *archive* is a backup that keeps adding cuts.
 */
import { QuorateError } from '../../foundation/base/errors/index.js';
import { META_GROUP } from '../../foundation/base/index.js';
import type { AdminClient } from '../cluster.js';
import { CUT_PAUSE_MS, Pace, type OnProgress } from '../progress.js';
import { BackupWriter, lostFile, type WrittenCut } from './backup-writer.js';
import { ClusterCalls } from './cluster-calls.js';
import { cutsOf, coverageMsOf } from './cuts.js';
import { BackupKey, plainSecretOf } from './encryption.js';
import {
  backupIdAt,
  backupIdOf,
  bytesOf,
  cutIdOf,
  filesOf,
  isArchive,
  keysOf,
  manifestName,
  type Manifest,
} from './manifest.js';
import { forEachFile, missingFiles, unfinishedIds, type Target } from './target.js';

/** The cluster stores the target's name only for display, and has little space for it. */
export const TARGET_LENGTH_MAX = 400;
/** A backup that has no manifest and is younger than this may still be in progress in another command. */
const WRITING_MS_MAX = 24 * 3_600_000;

export interface BackupOptions {
  readonly target: Target;
  /** Null for an unencrypted backup. */
  readonly secret: string | null;
  /** The rate limit for copying checkpoints (files with a shard's state), in bytes per second. */
  readonly rate: number;
  /** The interval of the caller's schedule, in milliseconds. The cluster uses it to detect an overdue backup. */
  readonly every?: number;
  /** The number of backups to keep. Older ones are removed afterward. */
  readonly keep?: number;
  /** The longest that a cut may pause writes, in milliseconds. */
  readonly maxPause?: number;
}

export interface BackupSummary {
  readonly id: string;
  readonly clusterId: string;
  readonly beganMs: number;
  /** The point in time that the backup captures. */
  readonly cutMs: number;
  readonly encrypted: boolean;
  readonly shards: number;
  readonly keys: number;
  readonly bytes: number;
}

export interface BackupResult {
  /**
   * `pauseMs` is how long the cut paused writes. `problems` lists failures that happened after the backup was complete.
   */
  readonly summary: BackupSummary & {
    readonly pauseMs: number;
    readonly target: string;
    readonly removed: readonly string[];
    readonly problems: readonly string[];
  };
  readonly readBytes: number;
  readonly elapsedMs: number;
}

export function summaryOf(manifest: Manifest): BackupSummary {
  const { clusterId, beganMs, cutMs } = manifest;
  return {
    ...{ id: cutIdOf(manifest), clusterId, beganMs, cutMs },
    encrypted: manifest.encryption !== undefined,
    shards: manifest.shards.length,
    keys: keysOf(manifest),
    bytes: bytesOf(filesOf(manifest)),
  };
}

export async function createBackup(
  admin: AdminClient,
  options: BackupOptions,
  onProgress: OnProgress,
): Promise<BackupResult> {
  return (await beginBackup(await ClusterCalls.connect(admin), options, 0, onProgress)).result;
}

/**
 * `intervalMs` is the time between an archive's cuts, or 0 for a plain backup. For an archive, the writer stays open so
 * that more cuts can be added. A failed backup leaves no files behind, provided that the target allows deletes.
 */
export async function beginBackup(
  calls: ClusterCalls,
  { target, secret, rate, every = 0, keep, maxPause = CUT_PAUSE_MS }: BackupOptions,
  intervalMs: number,
  onProgress: OnProgress,
): Promise<{ writer: BackupWriter; result: BackupResult }> {
  // Check the target first, so that an unreachable target causes no work for the cluster.
  await target.sizes();
  const key = secret === null ? null : new BackupKey(plainSecretOf(secret));
  const pace = new Pace(calls.admin.ports, onProgress, rate);
  const writer = await BackupWriter.begin({ calls, target, pace, key, intervalMs, pauseMsMax: maxPause });
  const { id, beganMs } = writer;
  const requireFiles = async (manifest: Manifest): Promise<void> => {
    const [lost] = missingFiles(filesOf(manifest), await target.sizes());
    if (lost !== undefined) throw lostFile(target, lost);
  };
  let written: WrittenCut;
  try {
    written = await pace.during(() => writer.addCut(requireFiles));
  } catch (error) {
    await Promise.all([removeFilesOf(target, id), writer.close()]);
    throw error;
  }
  const { manifest, pauseMs } = written;
  const { bytes: readBytes, elapsedMs } = pace;
  if (intervalMs === 0) await writer.close();

  // The backup is complete at this point, even if a later step fails.
  const problems: string[] = [];
  const noting = (what: string) => (error: unknown) => {
    if (!QuorateError.is(error)) throw error;
    problems.push(`${what}: ${error.message}`);
    return [];
  };
  const last = { id, target: target.name.slice(0, TARGET_LENGTH_MAX), beganMs, everyMs: every };
  await calls
    .askLeader(META_GROUP, 'backupDone', last)
    .catch(noting("the backup couldn't be recorded in the cluster"));
  const removed =
    keep === undefined
      ? []
      : await removeOldBackups(target, manifest, keep).catch(noting("old backups couldn't be removed"));
  const summary = { ...summaryOf(manifest), pauseMs, target: target.name, removed, problems };
  return { writer, result: { summary, readBytes, elapsedMs } };
}

async function removeFilesOf(target: Target, id: string): Promise<void> {
  try {
    await target.remove(manifestName(id));
    for (const name of (await target.sizes()).keys()) if (backupIdOf(name) === id) await target.remove(name);
  } catch (error) {
    // Ignore a failed cleanup, so that the caller reports why the backup failed. Files without a manifest are harmless.
    if (!QuorateError.is(error)) throw error;
  }
}

/**
 * Removes old backups and returns their ids. It keeps:
 *
 * - the newest `keep` backups of this cluster that have all their files
 * - any older archive that was still adding cuts when the oldest of those `keep` backups was created
 * - all backups of other clusters
 * - `newest`, which was just created, even if a wrong clock gave it an early time
 *
 * Archives and plain backups are counted separately and never remove each other. The manifest is removed first, so a
 * cut is never listed without its files.
 */
async function removeOldBackups(target: Target, newest: Manifest, keep: number): Promise<string[]> {
  const catalog = await target.catalog();
  const [failure] = catalog.unreadable.values();
  if (failure !== undefined)
    throw new QuorateError(failure.code, `${failure.message}; remove that file, or repair it`);
  const own = catalog.manifests
    .filter((backup) => backup.clusterId === newest.clusterId && isArchive(backup) === isArchive(newest))
    .map((backup) => ({ backup, last: cutsOf(catalog, backup).cuts.at(-1) }));
  const times = own
    .flatMap(({ backup, last }) => (last === undefined ? [] : backup.cutMs))
    .sort((a, b) => a - b);
  const firstKeptMs = Math.min(newest.cutMs, times.slice(-keep)[0] ?? Infinity);
  const old = own
    .filter(
      ({ backup, last }) =>
        (last === undefined ? backup.cutMs : last.cutMs + coverageMsOf(last)) < firstKeptMs,
    )
    .map(({ backup }) => backup.id);
  for (const id of old) await target.remove(manifestName(id));
  const firstWriting = backupIdAt(newest.beganMs - WRITING_MS_MAX, '');
  const names = [...old, ...unfinishedIds(catalog).filter((each) => each < firstWriting)].flatMap((id) =>
    (catalog.directories.get(id) ?? []).filter((name) => name !== manifestName(id)),
  );
  // Remove files concurrently. An old archive has thousands, and the new archive can't add cuts until this finishes.
  await forEachFile(names, (name) => target.remove(name));
  return old;
}
