/** Creates, lists and verifies backups (docs/decisions/0055-backups.md). */
import { QuorateError } from '../base/errors/index.js';
import { META_GROUP, VERSION } from '../base/index.js';
import { META_BACKUP, type ShardInfo } from '../ports/index.js';
import { asChunks } from './backups/chunk-reader.js';
import { ClusterCalls } from './backups/cluster-calls.js';
import { copyShard, type CopyDeps } from './backups/copy-shard.js';
import { BackupKey } from './backups/encryption.js';
import { TargetError } from './backups/errors.js';
import { HandOverHold } from './backups/hold.js';
import {
  backupIdAt,
  backupIdOf,
  bytesOf,
  filesOf,
  isSignedBy,
  keysOf,
  MANIFEST_FORMAT,
  manifestName,
  namesIn,
  signed,
  type Manifest,
  type ShardBackup,
} from './backups/manifest.js';
import { readShard } from './backups/shard-content.js';
import {
  checkFile,
  chooseManifest,
  keyFor,
  missingFiles,
  readMeta,
  unfinishedIds,
  type Catalogue,
  type Target,
} from './backups/target.js';
import type { AdminClient, AdminPorts } from './cluster.js';
import { notesTo, Pace, type OnProgress } from './progress.js';

/** The cluster's record of the target is for people, and has little room. */
const TARGET_LENGTH_MAX = 400;

export { DownloadedArchive, UploadedArchive, type Tar } from './backups/archive.js';
export { Target, type BackupAdapters, type BackupStore } from './backups/target.js';

export interface BackupOptions {
  readonly target: Target;
  /** Null: the backup is not encrypted. */
  readonly secret: string | null;
  readonly incremental?: boolean;
  /** Bytes a second. */
  readonly rate: number;
  /** The interval of the caller's schedule in milliseconds. The cluster uses it to tell when a backup is overdue. */
  readonly every?: number;
  /** Afterwards, remove all but this many backups. */
  readonly keep?: number;
}

export interface BackupSummary {
  readonly id: string;
  readonly clusterId: string;
  readonly beganMs: number;
  readonly endedMs: number;
  readonly base: string | null;
  readonly encrypted: boolean;
  readonly shards: number;
  readonly keys: number;
  /** `bytes` counts all files that a restore reads, and `writtenBytes` only those that this backup has added. */
  readonly bytes: number;
  readonly writtenBytes: number;
}

export interface BackupResult {
  /** `troubles` are failures after the backup was complete. */
  readonly summary: BackupSummary & {
    readonly target: string;
    readonly removed: readonly string[];
    readonly troubles: readonly string[];
  };
  readonly readBytes: number;
  readonly elapsedMs: number;
}

/** Makes one backup, and records it in the cluster. */
export async function createBackup(
  admin: AdminClient,
  options: BackupOptions,
  onProgress: OnProgress,
): Promise<BackupResult> {
  const { target } = options;
  const calls = await ClusterCalls.connect(admin);
  const { pace, manifest } = await HandOverHold.during(calls, 'backup', onProgress, async (hold) => {
    const pace = new Pace(admin.ports, hold.onProgress, options.rate);
    return { pace, manifest: await pace.during(() => writeBackup(calls, hold, pace, options)) };
  });
  const { id, beganMs } = manifest;
  const { bytes: readBytes, elapsedMs } = pace;

  // From here on the backup is whole, whatever fails.
  const problems: string[] = [];
  const noting = (what: string) => (error: unknown) => {
    if (!QuorateError.is(error)) throw error;
    problems.push(`${what}: ${error.message}`);
    return null;
  };
  const last = { id, target: target.name.slice(0, TARGET_LENGTH_MAX), beganMs, everyMs: options.every ?? 0 };
  await calls
    .askLeader(META_GROUP, 'backupDone', last)
    .catch(noting('the cluster does not know of the backup'));
  const removal =
    options.keep === undefined
      ? null
      : await removeOldBackups(target, manifest, options.keep).catch(noting('old backups are still there'));
  if (removal !== null && removal.problem !== null)
    problems.push(`old backups are still there: ${removal.problem}`);
  const removed = removal?.removed ?? [];
  const summary = { ...summaryOf(manifest), target: target.name, removed, troubles: problems };
  return { summary, readBytes, elapsedMs };
}

/**
 * Writes the meta group, the shards one after the other, and last the manifest. After a failure nothing of the backup is left, if
 * the target still lets files be removed.
 */
async function writeBackup(
  calls: ClusterCalls,
  hold: HandOverHold,
  pace: Pace,
  { target, incremental, secret }: BackupOptions,
): Promise<Manifest> {
  const { ports } = calls.admin;
  const catalogue = await target.catalogue();
  const meta = await calls.askLeader(META_GROUP, 'backupMeta', {});
  const beganAtMs = ports.monoMs();
  const id = backupIdAt(meta.nowMs);
  if ([...catalogue.sizes.keys()].some((name) => backupIdOf(name) === id))
    throw new TargetError('REFUSED', `there is a backup ${id} already`, 'repeat the command');
  const { routingVersion } = hold;
  const base = incremental === true ? baseIn(catalogue, meta.clusterId, routingVersion, secret) : null;
  const key = base?.key ?? (secret === null ? null : new BackupKey(secret));
  try {
    const file = await target.write(`${id}/meta`, asChunks(META_BACKUP.encode(meta.content)), key);
    const shards: ShardBackup[] = [];
    const all = calls.shards.toSorted((a, b) => a.firstSlot - b.firstSlot);
    for (const shard of all) {
      pace.step('copying', 'shard', shards.length, all.length);
      const before = base?.manifest.shards.find((each) => each.id === shard.id);
      const isThere = before !== undefined && missingFiles(before.files, catalogue.sizes).length === 0;
      const deps = { calls, target, pace, key, backupId: id };
      const from = isThere ? before : null;
      shards.push(
        await (target.isWriteOnly ? copyShard(deps, shard, from) : copyVerified(deps, shard, from)),
      );
    }
    // Shards are copied one after the other, so a key that changed its shard meanwhile could be missing, or there twice.
    await hold.confirm();
    const sharesFiles = shards.some(({ files }) => backupIdOf(files[0]?.name ?? '') !== id);
    const manifest: Manifest = {
      format: MANIFEST_FORMAT,
      id,
      clusterId: meta.clusterId,
      clusterVersion: meta.clusterVersion,
      programVersion: VERSION,
      beganMs: meta.nowMs,
      endedMs: Math.round(meta.nowMs + ports.monoMs() - beganAtMs),
      base: sharesFiles ? (base?.manifest.id ?? null) : null,
      ...(routingVersion > 0 && { routingVersion }),
      meta: { index: meta.index, file },
      shards,
    };
    const [lost] = missingFiles(filesOf(manifest), await target.sizes());
    if (lost !== undefined) throw lostFile(target, lost);
    const whole = signed(manifest, key);
    const stored = await target.writeManifest(whole);
    for (const each of target.isWriteOnly ? [] : [file, stored]) {
      const damage = await damageOf(checkFile(target, each, null, () => undefined));
      if (damage !== null) throw lostFile(target, damage);
    }
    return whole;
  } catch (error) {
    await removeFilesOf(target, id);
    throw error;
  }
}

/** Copies a shard and reads it back, which checks all CRCs and compares the number of keys with the shard's own count. */
async function copyVerified(
  deps: CopyDeps,
  shard: ShardInfo,
  base: ShardBackup | null,
): Promise<ShardBackup> {
  const { target, key, pace } = deps;
  const copy = await copyShard(deps, shard, base);
  const damage = await damageOf(
    readShard(target, copy, key, {
      needsElements: false,
      onKey: () => undefined,
      onPause: () => pace.add(0),
    }),
  );
  if (damage === null) return copy;
  if (base === null || copy.files[0] !== base.files[0]) throw lostFile(target, damage);
  pace.onProgress({ kind: 'note', text: `copying all of shard ${shard.id}, because ${damage.message}` });
  return copyVerified(deps, shard, null);
}

async function damageOf(reading: Promise<void>): Promise<QuorateError | null> {
  try {
    await reading;
    return null;
  } catch (error) {
    if (QuorateError.is(error) && error.code === 'BAD_BACKUP') return error;
    throw error;
  }
}

function lostFile(target: Target, { message }: QuorateError): TargetError {
  const next = 'find out what removes or changes files there, and repeat the command';
  return new TargetError('BAD_BACKUP', `${target.name} has lost a file: ${message}`, next);
}

/** The newest backup of this cluster, if it has the same key, or none if there is no secret, and no hand-over came after it. */
function baseIn(
  { manifests }: Catalogue,
  clusterId: string,
  routingVersion: number,
  secret: string | null,
): { manifest: Manifest; key: BackupKey | null } | null {
  const manifest = manifests.findLast((each) => each.clusterId === clusterId);
  if (manifest === undefined || (manifest.encryption === undefined) !== (secret === null)) return null;
  if ((manifest.routingVersion ?? 0) !== routingVersion) return null;
  const key = secret === null ? null : new BackupKey(secret, manifest.encryption?.salt);
  return key === null || isSignedBy(manifest, key) ? { manifest, key } : null;
}

async function removeFilesOf(target: Target, id: string): Promise<void> {
  try {
    await target.remove(manifestName(id));
    for (const name of (await target.sizes()).keys()) if (backupIdOf(name) === id) await target.remove(name);
  } catch (error) {
    // The failure of the backup is the one to report. Files without a manifest do no harm.
    if (!QuorateError.is(error)) throw error;
  }
}

/** Where clusters share a target, a younger backup without a manifest may be one that another cluster is still writing. */
const WRITING_MS_MAX = 24 * 3_600_000;

export interface Removal {
  /** Ids of the backups that are gone. */
  readonly removed: readonly string[];
  /** Why nothing was removed; null if there was no such reason. */
  readonly problem: string | null;
}

/**
 * Keeps the newest `keep` backups of this cluster that have all their files, everything after them, and all backups of other clusters.
 * `newest` was just made, and stays even if a wrong clock has given it an early id. Manifests are removed first, so
 * no backup is ever listed with only some of its files.
 */
async function removeOldBackups(target: Target, newest: Manifest, keep: number): Promise<Removal> {
  const { manifests, unreadable, sizes } = await target.catalogue();
  const [failure] = unreadable.values();
  // Such a manifest may name any file.
  if (failure !== undefined)
    return { removed: [], problem: `${failure.message}; remove that file, or mend it` };
  const own = manifests.filter(({ clusterId }) => clusterId === newest.clusterId);
  const whole = own.filter((each) => missingFiles(filesOf(each), sizes).length === 0);
  const [firstKept = ''] = [newest.id, whole.slice(-keep)[0]?.id ?? ''].sort();
  const old = own.filter(({ id }) => id < firstKept);
  const needed = namesIn(manifests.filter((each) => !old.includes(each)));
  const oldManifests = new Set(old.map(({ id }) => manifestName(id)));
  for (const name of oldManifests) await target.remove(name);
  const ofOld = namesIn(old);
  const firstWriting =
    own.length < manifests.length ? backupIdAt(newest.beganMs - WRITING_MS_MAX) : firstKept;
  for (const name of sizes.keys()) {
    const id = backupIdOf(name) ?? '';
    const isOld = id < firstKept && (ofOld.has(name) || id < firstWriting);
    if (isOld && !needed.has(name) && !oldManifests.has(name)) await target.remove(name);
  }
  return { removed: old.map(({ id }) => id), problem: null };
}

export interface BackupListing extends Partial<BackupSummary> {
  readonly id: string;
  /** `complete`: all files are there, with their sizes. */
  readonly state: 'complete' | 'damaged' | 'unreadable' | 'unfinished';
  readonly problem: string | null;
}

function summaryOf(manifest: Manifest): BackupSummary {
  const { id, clusterId, beganMs, endedMs, base } = manifest;
  const files = filesOf(manifest);
  return {
    ...{ id, clusterId, beganMs, endedMs, base },
    encrypted: manifest.encryption !== undefined,
    shards: manifest.shards.length,
    keys: keysOf(manifest),
    bytes: bytesOf(files),
    writtenBytes: bytesOf(files.filter(({ name }) => backupIdOf(name) === id)),
  };
}

/** Reads only manifests and the list of files, and needs no cluster and no key. */
export async function listBackups(target: Target): Promise<BackupListing[]> {
  const catalogue = await target.catalogue();
  return [
    ...catalogue.manifests.map((manifest): BackupListing => {
      const problem = missingFiles(filesOf(manifest), catalogue.sizes)[0]?.message ?? null;
      return { ...summaryOf(manifest), state: problem === null ? 'complete' : 'damaged', problem };
    }),
    ...[...catalogue.unreadable].map(([id, { message }]): BackupListing => ({
      id,
      state: 'unreadable',
      problem: message,
    })),
    ...unfinishedIds(catalogue).map((id): BackupListing => ({ id, state: 'unfinished', problem: null })),
  ].sort((a, b) => (a.id < b.id ? -1 : 1));
}

export interface Verification extends BackupSummary {
  readonly good: boolean;
  /** False for an encrypted backup without its key: then only sizes and CRCs were checked. */
  readonly keysRead: boolean;
  readonly troubles: readonly string[];
}

/** Reads everything that a restore would read, without a cluster, and names every damaged file. */
export async function verifyBackup(
  clock: Pick<AdminPorts, 'monoMs' | 'sleep'>,
  { target, secret, backup }: Pick<BackupOptions, 'target' | 'secret'> & { readonly backup?: string },
  onProgress: OnProgress,
): Promise<Verification> {
  const catalogue = await target.catalogue();
  const manifest = chooseManifest(target, catalogue, backup, notesTo(onProgress));
  const isReadable = manifest.encryption === undefined || secret !== null;
  const key = isReadable ? keyFor(manifest, secret) : null;
  const pace = new Pace(clock, onProgress);
  const problems = new Set(missingFiles(filesOf(manifest), catalogue.sizes).map(({ message }) => message));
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
        'files' in step
          ? readShard(target, step, key, {
              needsElements: false,
              onKey: (_database, _expiryMs, item) =>
                (bytes += item.keyEnd - item.keyStart + item.valueEnd - item.valueStart),
              onPause: () => {
                pace.add(bytes);
                bytes = 0;
              },
            })
          : checkFile(target, step, null, (read) => pace.add(read));
      await check(work);
    }
  });

  return { ...summaryOf(manifest), good: problems.size === 0, keysRead: isReadable, troubles: [...problems] };
}
