/** `--keep`: removes old backups. Manifests go first, so no backup is ever there with only some of its files. */
import { backupIdAt, backupIdOf, filesOf, manifestName, namesIn, type Manifest } from './manifest.js';
import { missingFiles, type Target } from './target.js';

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
 * `newest` was just made, and stays even if a wrong clock has given it an early id.
 */
export async function removeOldBackups(target: Target, newest: Manifest, keep: number): Promise<Removal> {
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
