/**
 * Creates, lists and verifies backups and archives (docs/design/copies.md). A backup
 * captures a *cut*, which is a consistent point across all shards. An *archive* is a backup that keeps adding cuts.
 */
import { QuorateError } from '../foundation/base/errors/index.js';
import { summaryOf, type BackupOptions, type BackupSummary } from './backups/create.js';
import { chooseCut, cutsOf, openCut, periodsIn, type CutChoice, type Period } from './backups/cuts.js';
import { filesOf } from './backups/manifest.js';
import { readShard, type KeyVisitor } from './backups/shard-content.js';
import { checkFile, keyFor, missingFiles, readMeta, unfinishedIds, type Target } from './backups/target.js';
import type { AdminPorts } from './cluster.js';
import { notesTo, Pace, type OnProgress } from './progress.js';

export { runArchive, type ArchivedCutSummary, type ArchiveOptions } from './backups/archiver.js';
export { createBackup, type BackupOptions, type BackupResult } from './backups/create.js';
export type { Period } from './backups/cuts.js';
export { Target, type BackupAdapters, type BackupStore } from './backups/target.js';

/** `bytes` is the size of the backup's whole directory. */
export interface BackupListing extends Partial<BackupSummary> {
  readonly id: string;
  /** `complete` means that all files exist. */
  readonly state: 'complete' | 'corrupt' | 'unreadable' | 'unfinished';
  readonly problem: string | null;
  /** For an archive: how many restorable cuts were added after the initial backup, and the time of the last one. */
  readonly cuts?: number;
  readonly lastCutMs?: number;
}

export interface TargetListing {
  readonly backups: readonly BackupListing[];
  /** The periods that archives can restore, and the gaps between them. */
  readonly windows: readonly Period[];
  readonly gaps: readonly Period[];
}

/** Reads only the file list and each backup's `manifest.json`. Needs no cluster and no encryption key. */
export async function listBackups(target: Target): Promise<TargetListing> {
  const catalog = await target.catalog();
  const backups = [
    ...catalog.manifests.map((manifest): BackupListing => {
      const { cuts, problem } = cutsOf(catalog, manifest);
      const names = catalog.directories.get(manifest.id) ?? [];
      return {
        ...summaryOf(manifest),
        bytes: names.reduce((sum, name) => sum + (catalog.sizes.get(name) ?? 0), 0),
        state: problem === null ? 'complete' : 'corrupt',
        problem: problem?.message ?? null,
        cuts: cuts.at(-1)?.cut ?? 0,
        lastCutMs: (cuts.at(-1) ?? manifest).cutMs,
      };
    }),
    ...[...catalog.unreadable].map(([id, { message }]): BackupListing => ({
      id,
      state: 'unreadable',
      problem: message,
    })),
    ...unfinishedIds(catalog).map((id): BackupListing => ({ id, state: 'unfinished', problem: null })),
  ].sort((a, b) => (a.id < b.id ? -1 : 1));
  return { backups, ...periodsIn(catalog) };
}

export interface Verification extends BackupSummary {
  readonly good: boolean;
  /** False for an encrypted backup without its key, in which case only sizes and CRCs were checked. */
  readonly keysRead: boolean;
  readonly problems: readonly string[];
}

/**
 * Reads everything that a restore would read, without a cluster, and reports every corrupt file. Calls `onKey` for each
 * key.
 */
export async function verifyBackup(
  clock: Pick<AdminPorts, 'monoMs' | 'sleep'>,
  options: Pick<BackupOptions, 'target' | 'secret'> & CutChoice & Partial<Pick<KeyVisitor, 'onKey'>>,
  onProgress: OnProgress,
): Promise<Verification> {
  const { target, secret } = options;
  const catalog = await target.catalog();
  const cut = chooseCut(target, catalog, options, notesTo(onProgress));
  const isReadable = cut.backup.encryption === undefined || secret !== null;
  const key = isReadable ? keyFor(cut.backup, secret) : null;
  const manifest = await openCut(target, catalog, cut, key);
  const pace = new Pace(clock, onProgress);
  const problems = new Set(missingFiles(filesOf(manifest), catalog.sizes).map(({ message }) => message));
  const check = (work: Promise<unknown>): Promise<unknown> =>
    work.catch((error: unknown) => {
      if (!QuorateError.is(error) || error.code !== 'BAD_BACKUP') throw error;
      problems.add(error.message);
    });

  await pace.during(async () => {
    const steps = isReadable ? manifest.shards : filesOf(manifest);
    if (isReadable) await check(readMeta(target, manifest, key));
    for (const [done, step] of steps.entries()) {
      pace.step('verifying', isReadable ? 'shard' : 'file', done, steps.length);
      let bytes = 0;
      const work =
        'checkpoint' in step
          ? readShard(target, step, key, {
              onKey: (database, expiryMs, item, aheadOfWallMs) => {
                bytes += item.keyEnd - item.keyStart + item.valueEnd - item.valueStart;
                options.onKey?.(database, expiryMs, item, aheadOfWallMs);
              },
              onPause: () => {
                pace.add(bytes);
                bytes = 0;
              },
            })
          : checkFile(target, step, null, (read) => pace.add(read));
      await check(work);
    }
  });

  return { ...summaryOf(manifest), good: problems.size === 0, keysRead: isReadable, problems: [...problems] };
}
