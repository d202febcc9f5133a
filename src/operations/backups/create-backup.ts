/** Makes one backup: the meta group, the shards one after the other, and last the manifest (docs/decisions/0055-backups.md). */
import { QuorateError } from '../../base/errors/index.js';
import { META_GROUP } from '../../base/index.js';
import { META_BACKUP, type ShardInfo } from '../../ports/index.js';
import type { ClusterCalls } from './cluster-calls.js';
import { asChunks } from './chunk-reader.js';
import { BackupKey } from './encryption.js';
import { TargetError } from './errors.js';
import {
  backupIdAt,
  backupIdOf,
  filesOf,
  isSignedBy,
  MANIFEST_FORMAT,
  manifestName,
  signed,
  type Manifest,
  type ShardBackup,
} from './manifest.js';
import { readShard } from './shard-content.js';
import { checkFile } from './stored-backup.js';
import { missingFiles, type Catalogue, type Target } from './target.js';
import type { Pace } from './pace.js';
import { copyShard, type CopyDeps } from './copy-shard.js';

export interface BackupRequest {
  readonly isIncremental: boolean;
  /** Null: the backup is not encrypted. */
  readonly secret: string | null;
}

/** After a failure nothing of the backup is left, if the target still lets files be removed. */
export async function createBackup(
  calls: ClusterCalls,
  target: Target,
  pace: Pace,
  { isIncremental, secret }: BackupRequest,
): Promise<Manifest> {
  const { tty } = calls.run.deps;
  const catalogue = await target.catalogue();
  const meta = await calls.askLeader(META_GROUP, 'backupMeta', {});
  const beganAtMs = tty.monoMs();
  const id = backupIdAt(meta.nowMs);
  if ([...catalogue.sizes.keys()].some((name) => backupIdOf(name) === id))
    throw new TargetError('REFUSED', `there is a backup ${id} already`, 'repeat the command');
  const base = isIncremental ? baseIn(catalogue, meta.clusterId, secret) : null;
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
    const sharesFiles = shards.some(({ files }) => backupIdOf(files[0]?.name ?? '') !== id);
    const manifest: Manifest = {
      format: MANIFEST_FORMAT,
      id,
      clusterId: meta.clusterId,
      clusterVersion: meta.clusterVersion,
      programVersion: await calls.run.deps.readVersion(),
      beganMs: meta.nowMs,
      endedMs: Math.round(meta.nowMs + tty.monoMs() - beganAtMs),
      base: sharesFiles ? (base?.manifest.id ?? null) : null,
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
  const { calls, target, key, pace } = deps;
  const copy = await copyShard(deps, shard, base);
  const damage = await damageOf(
    readShard(target, copy, key, { onKey: () => undefined, onPause: () => pace.add(0) }),
  );
  if (damage === null) return copy;
  if (base === null || copy.files[0] !== base.files[0]) throw lostFile(target, damage);
  calls.run.printNote(`copying all of shard ${shard.id}, because ${damage.message}`);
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

/** The newest backup of this cluster, if it has the same key, or none if there is no secret. */
function baseIn(
  { manifests }: Catalogue,
  clusterId: string,
  secret: string | null,
): { manifest: Manifest; key: BackupKey | null } | null {
  const manifest = manifests.findLast((each) => each.clusterId === clusterId);
  if (manifest === undefined || (manifest.encryption === undefined) !== (secret === null)) return null;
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
