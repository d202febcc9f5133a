/**
 * The manifest of a backup: JSON that names every file that a restore needs. A backup exists once its manifest does. In every format
 * the last field is the CRC of the bytes before it, so damage is not taken for another format.
 */
import { SLOT_COUNT } from '../../base/index.js';
import type { Crc32 } from '../../ports/index.js';
import { CIPHER, type BackupKey } from './encryption.js';
import { damaged, ofNewerProgram, ofOlderFormat } from './errors.js';

export const MANIFEST_FORMAT = 2;

const ID = String.raw`\d{4}-\d\d-\d\dT\d\d-\d\d-\d\d\.\d{3}Z`;
/** Files with other names are not ours, and are never read or removed. */
const FILE_NAME = new RegExp(String.raw`^(${ID})/(manifest\.json|meta|shard-\d+\.(ckpt|changes))(\.tmp)?$`);
const CRC_FIELD = /,\n {2}"crc32": (\d+)\n\}\n$/;

export interface BackupFile {
  /** Within the target. It begins with the id of the backup that wrote it. */
  readonly name: string;
  /** Both are of the bytes as they are stored. */
  readonly bytes: number;
  readonly crc32: number;
}

export interface ShardBackup {
  readonly id: number;
  readonly firstSlot: number;
  readonly lastSlot: number;
  /** The position of the cut: an entry of the shard's log, and the number of its last change. */
  readonly index: number;
  readonly term: number;
  readonly version: number;
  /** The time of the cut. Keys that had expired by then may still be in the files, and count in `keys`. */
  readonly timeMs: number;
  readonly keys: number;
  /** A checkpoint, and then changes, oldest first. */
  readonly files: readonly BackupFile[];
}

export interface Manifest {
  readonly format: number;
  readonly id: string;
  readonly clusterId: string;
  readonly clusterVersion: number;
  readonly programVersion: string;
  /** The backup has every write that was acknowledged before `beganMs`. */
  readonly beganMs: number;
  readonly endedMs: number;
  /** The backup whose files this one shares; null for a full one. */
  readonly base: string | null;
  /** The map version at which keys last changed their shard; absent if they never did. */
  readonly routingVersion?: number;
  readonly meta: { readonly index: number; readonly file: BackupFile };
  readonly shards: readonly ShardBackup[];
  /** `hmac` is that of the manifest without this field, as JSON without blanks. */
  readonly encryption?: { readonly cipher: string; readonly salt: string; readonly hmac: string };
}

/** Ids sort by time. */
export function backupIdAt(wallMs: number): string {
  return new Date(wallMs).toISOString().replaceAll(':', '-');
}

/** The id of the backup that wrote the file; null if no backup has such a file. */
export function backupIdOf(file: string): string | null {
  return FILE_NAME.exec(file)?.[1] ?? null;
}

export function manifestName(id: string): string {
  return `${id}/manifest.json`;
}

export function filesOf({ meta, shards }: Manifest): BackupFile[] {
  return [meta.file, ...shards.flatMap(({ files }) => files)];
}

/** The names of these manifests, and of all their files. */
export function namesIn(manifests: readonly Manifest[]): Set<string> {
  return new Set(
    manifests.flatMap((each) => [manifestName(each.id), ...filesOf(each).map(({ name }) => name)]),
  );
}

export function bytesOf(files: readonly BackupFile[]): number {
  return files.reduce((sum, { bytes }) => sum + bytes, 0);
}

export function keysOf({ shards }: Manifest): number {
  return shards.reduce((sum, { keys }) => sum + keys, 0);
}

export function signed(manifest: Manifest, key: BackupKey | null): Manifest {
  if (key === null) return manifest;
  return { ...manifest, encryption: { cipher: CIPHER, salt: key.salt, hmac: hmacOf(manifest, key) } };
}

export function isSignedBy(manifest: Manifest, key: BackupKey): boolean {
  return manifest.encryption?.hmac === hmacOf(manifest, key);
}

function hmacOf(manifest: Manifest, key: BackupKey): string {
  return key.sign(JSON.stringify({ ...manifest, encryption: undefined }));
}

export function encodeManifest(manifest: Manifest, crc32: Crc32): Uint8Array {
  const fields = JSON.stringify(manifest, null, 2).slice(0, -'\n}'.length);
  return Buffer.from(`${fields},\n  "crc32": ${crc32(Buffer.from(fields))}\n}\n`);
}

/** Throws `BAD_BACKUP`, or `UNSUPPORTED_VERSION` for an undamaged manifest of another format. */
export function decodeManifest(id: string, bytes: Uint8Array, crc32: Crc32): Manifest {
  const name = manifestName(id);
  // In this encoding a character is a byte.
  const end = CRC_FIELD.exec(Buffer.from(bytes).toString('latin1'));
  const fields = bytes.subarray(0, end?.index ?? 0);
  if (end?.[1] !== String(crc32(fields))) throw damaged(name, 'is damaged: its CRC is wrong');
  const manifest = parse(`${Buffer.from(fields).toString()}}`);
  if (manifest !== null && manifest.format < MANIFEST_FORMAT)
    throw ofOlderFormat(name, manifest.format, MANIFEST_FORMAT);
  if (manifest !== null && manifest.format !== MANIFEST_FORMAT)
    throw ofNewerProgram(
      name,
      `has format ${manifest.format}, and this program knows format ${MANIFEST_FORMAT}`,
    );
  if (manifest === null || !isWellFormed(manifest)) throw damaged(name, 'is no manifest of a backup');
  if (manifest.id !== id) throw damaged(name, `is that of backup ${manifest.id}`);
  return manifest;
}

function parse(text: string): Manifest | null {
  try {
    return JSON.parse(text) as Manifest;
  } catch {
    return null;
  }
}

/** The argument comes from a file, and may lack anything that its type promises. */
function isWellFormed(manifest: Manifest): boolean {
  const areCounts = (...numbers: number[]): boolean =>
    numbers.every((n) => Number.isSafeInteger(n) && n >= 0);
  const { shards, encryption } = manifest;
  try {
    return (
      areCounts(manifest.clusterVersion, manifest.beganMs, manifest.endedMs) &&
      (encryption === undefined || (encryption.cipher === CIPHER && encryption.salt.length > 0)) &&
      filesOf(manifest).every(
        ({ name, bytes, crc32 }) => backupIdOf(name) !== null && areCounts(bytes, crc32),
      ) &&
      shards.every(
        (s) => s.files.length > 0 && areCounts(s.id, s.index, s.term, s.version, s.timeMs, s.keys),
      ) &&
      shards.every(({ firstSlot }, i) => firstSlot === (shards[i - 1]?.lastSlot ?? -1) + 1) &&
      shards.at(-1)?.lastSlot === SLOT_COUNT - 1
    );
  } catch (error) {
    if (error instanceof TypeError) return false; // a list or an object is missing
    throw error;
  }
}
