/**
 * Manifests and file names (docs/internals/formats.md). A manifest describes a cut: one log index per shard, which
 * together form a consistent state. A backup exists once its first manifest, `manifest.json`, exists. An archive is a
 * backup that keeps copying the shards' logs. It adds a manifest for each later cut, which lists only the new log
 * parts. In every format version, a manifest's last field is the CRC of the bytes before it, so corruption isn't
 * mistaken for a different format.
 */
import { SLOT_COUNT } from '../../foundation/base/index.js';
import type { Crc32, CutShard, LogPosition, ShardAtCut } from '../../foundation/ports/index.js';
import { CIPHER, type BackupKey } from './encryption.js';
import { corrupt, newerVersionError, olderFormatError } from './errors.js';

/** A restore replays log entries, so this number must also change when the meaning of an entry changes. */
export const MANIFEST_FORMAT = 19;
export const LOG_PART_BYTES_MAX = 8 * 1024 * 1024;

/** Matches a backup id: a timestamp and a random suffix. */
const ID = String.raw`\d{4}-\d\d-\d\dT\d\d-\d\d-\d\d\.\d{3}Z-[0-9a-f]{8}`;
const DATA = String.raw`(?:\d+-\d+\.)?(?:meta|log|shard-\d+\.ckpt)`;
/** Files with other names don't belong to us, and are never read or removed. */
const FILE_NAME = new RegExp(String.raw`^(${ID})/(?:manifest\.json|\d+\.\d+\.\d+\.cut|${DATA})(?:\.tmp)?$`);
const CUT_NAME = /\/(\d+)\.(\d+)\.(\d+)\.cut$/;
const CRC_FIELD = /,\n {2}"crc32": (\d+)\n\}\n$/;

export interface BackupFile {
  /** The path within the target. It starts with the backup's id. */
  readonly name: string;
  /** The size and CRC of the stored bytes, after any compression and encryption. */
  readonly bytes: number;
  readonly crc32: number;
  /** Where the stored bytes start in the file. Set only if they are just a part of the file. */
  readonly offset?: number;
}

/** Records from one shard's log, compressed and encrypted as a unit. A record can continue in the shard's next part. */
export interface LogPart extends BackupFile {
  readonly offset: number;
  readonly plainBytes: number;
}

/** A shard at the cut. Keys that had expired by its `timeMs` may still be in the files, and are included in `keys`. */
export interface ShardBackup extends ShardAtCut, Pick<CutShard, 'committed' | 'skipped'> {
  readonly checkpoint: BackupFile & LogPosition;
  /**
   * The log entries from the checkpoint to the cut. The stored manifest omits the parts that an earlier cut with the
   * same checkpoint already lists.
   */
  readonly log: readonly LogPart[];
}

export interface Manifest {
  readonly format: number;
  readonly id: string;
  /** 0 for the backup itself. An archive's later cuts count up from there. */
  readonly cut: number;
  readonly clusterId: string;
  readonly clusterVersion: number;
  readonly programVersion: string;
  /** When the backup started, and the point in time that this manifest describes. */
  readonly beganMs: number;
  readonly cutMs: number;
  /** The time between an archive's cuts, or 0 for a plain backup. */
  readonly intervalMs: number;
  readonly meta: BackupFile;
  /** The files that contain log parts. The stored manifest omits the files of earlier cuts. */
  readonly logs: readonly BackupFile[];
  /** The shards that own slots, in slot order. */
  readonly shards: readonly ShardBackup[];
  /** `hmac` covers the manifest without its `encryption` field, as JSON without whitespace. */
  readonly encryption?: { readonly cipher: string; readonly salt: string; readonly hmac: string };
}

/** Ids sort by time. The random suffix gives each writer its own directory. */
export function backupIdAt(wallMs: number, suffix: string): string {
  return `${new Date(wallMs).toISOString().replaceAll(':', '-')}-${suffix}`;
}

/** The `--backup` value that selects exactly this cut. */
export function cutIdOf({ id, cut }: Pick<Manifest, 'id' | 'cut'>): string {
  return cut === 0 ? id : `${id}@${cut}`;
}

/** The id of the backup that a file belongs to, or null if the name isn't a backup file's. */
export function backupIdOf(file: string): string | null {
  return FILE_NAME.exec(file)?.[1] ?? null;
}

export function manifestName(id: string): string {
  return `${id}/manifest.json`;
}

const padded = (cut: number): string => String(cut).padStart(6, '0');

/**
 * The name of a backup's data file. `serial` is never reused, so a write that was given up on but arrives late can't
 * replace a good file.
 */
export function dataName(id: string, cut: number, serial: number, kind: string): string {
  return cut === 0 && kind !== 'log' ? `${id}/${kind}` : `${id}/${padded(cut)}-${serial}.${kind}`;
}

/**
 * The file name of a cut's manifest. An archive's later cuts can be listed from these names alone. `fileCount` is the
 * number of files written for the cut.
 */
export function cutName({ id, cut, cutMs }: Manifest, fileCount: number): string {
  return cut === 0 ? manifestName(id) : `${id}/${padded(cut)}.${cutMs}.${fileCount}.cut`;
}

export function parseCutName(name: string): { cut: number; cutMs: number; fileCount: number } | null {
  const [, cut, cutMs, fileCount] = CUT_NAME.exec(name) ?? [];
  return cut === undefined ? null : { cut: Number(cut), cutMs: Number(cutMs), fileCount: Number(fileCount) };
}

/** The number of the cut for which a file was written. */
export function cutNumberOf(name: string): number {
  return Number(/\/(\d+)[-.]/.exec(name)?.[1] ?? 0);
}

export function isArchive({ intervalMs }: Manifest): boolean {
  return intervalMs > 0;
}

export function filesOf({ meta, shards, logs }: Manifest): BackupFile[] {
  return [meta, ...shards.map(({ checkpoint }) => checkpoint), ...logs];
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

/** Throws `BAD_BACKUP`, or `UNSUPPORTED_VERSION` for an intact manifest in another format. */
export function decodeManifest(name: string, bytes: Uint8Array, crc32: Crc32): Manifest {
  // In latin1, each character is one byte.
  const end = CRC_FIELD.exec(Buffer.from(bytes).toString('latin1'));
  const fields = bytes.subarray(0, end?.index ?? 0);
  if (end?.[1] !== String(crc32(fields))) throw corrupt(name, "is corrupt: its CRC doesn't match");
  const manifest = parse(`${Buffer.from(fields).toString()}}`);
  if (manifest !== null && manifest.format < MANIFEST_FORMAT)
    throw olderFormatError(name, manifest.format, MANIFEST_FORMAT);
  if (manifest !== null && manifest.format !== MANIFEST_FORMAT)
    throw newerVersionError(
      name,
      `has format ${manifest.format}, but this build supports format ${MANIFEST_FORMAT}`,
    );
  if (manifest === null || !isWellFormed(manifest)) throw corrupt(name, 'is not a backup manifest');
  if (cutName(manifest, parseCutName(name)?.fileCount ?? 0) !== name)
    throw corrupt(name, `belongs to backup ${cutIdOf(manifest)}`);
  return manifest;
}

function parse(text: string): Manifest | null {
  try {
    return JSON.parse(text) as Manifest;
  } catch {
    return null;
  }
}

/** The argument comes from a file, so it may not match its declared type. */
function isWellFormed(manifest: Manifest): boolean {
  const areCounts = (...numbers: number[]): boolean =>
    numbers.every((n) => Number.isSafeInteger(n) && n >= 0);
  const { shards, encryption } = manifest;
  try {
    const parts = shards.flatMap(({ log }) => log);
    return (
      areCounts(
        manifest.cut,
        manifest.clusterVersion,
        manifest.beganMs,
        manifest.cutMs,
        manifest.intervalMs,
      ) &&
      (encryption === undefined || (encryption.cipher === CIPHER && encryption.salt.length > 0)) &&
      [...filesOf(manifest), ...parts].every(
        ({ name, bytes, crc32, offset = 0 }) =>
          backupIdOf(name) === manifest.id && areCounts(bytes, crc32, offset),
      ) &&
      parts.every(
        ({ offset, bytes, plainBytes }) =>
          areCounts(offset, bytes - 1, plainBytes) && Math.max(bytes / 2, plainBytes) <= LOG_PART_BYTES_MAX,
      ) &&
      shards.every((s) =>
        areCounts(s.id, s.index, s.term, s.version, s.timeMs, s.keys, s.memoryBytes, s.checkpoint.index),
      ) &&
      shards.every(({ committed, skipped }) => Array.isArray(committed) && Array.isArray(skipped)) &&
      shards.every(({ firstSlot }, i) => firstSlot === (shards[i - 1]?.lastSlot ?? -1) + 1) &&
      shards.at(-1)?.lastSlot === SLOT_COUNT - 1
    );
  } catch (error) {
    if (error instanceof TypeError) return false; // a list or an object is missing
    throw error;
  }
}
