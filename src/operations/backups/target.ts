/**
 * The place where backups are stored. Lists and selects backups, and writes and reads their files with CRCs and
 * encryption.
 */
import { QuorateError } from '../../foundation/base/errors/index.js';
import { KNOWN_VERSIONS } from '../../foundation/base/index.js';
import {
  META_BACKUP,
  type ColdStore,
  type Compressor,
  type Crc32,
  type CreateSha1,
  type MetaBackup,
} from '../../foundation/ports/index.js';
import { asChunks, joinChunks } from './chunk-reader.js';
import { BackupKey, plainSecretOf } from './encryption.js';
import { asTargetError, corrupt, decoding, newerVersionError, TargetError } from './errors.js';
import {
  backupIdOf,
  decodeManifest,
  encodeManifest,
  isSignedBy,
  manifestName,
  type BackupFile,
  type Manifest,
} from './manifest.js';

/** The size limit for a manifest. It is enough for 16,384 shards with all their files. */
const MANIFEST_BYTES_MAX = 64 * 1024 * 1024;

/**
 * Requests run concurrently, because each S3 request takes a round trip, and an archive (a continuous backup) has tens
 * of thousands of small pieces of log.
 */
const REQUESTS_AT_ONCE = 16;

export interface BackupAdapters {
  /** `target` is `s3://BUCKET/PATH` or a directory path. */
  openStore(target: string): Promise<BackupStore>;
  readonly crc32: Crc32;
  readonly compressor: Compressor;
  /**
   * Replaying a log needs these two functions: `createSha1` for scripts, and `openColdStore` for a shard's cold keys.
   */
  readonly createSha1: CreateSha1;
  openColdStore(): ColdStore & { close(): void };
}

/**
 * Stores backup files under names such as `ID/meta`. Errors come straight from the operating system or the store's
 * library.
 */
export interface BackupStore {
  /** The target's name, in a form that works from any working directory. */
  readonly name: string;
  /** The size of each file, by its name. */
  list(): Promise<ReadonlyMap<string, number>>;
  /** `bytes` is the file's expected size or, with an `offset`, the size of the part to read. */
  read(name: string, bytes: number, offset?: number): AsyncIterable<Uint8Array>;
  /** Writes the file atomically and durably. The chunks must not be modified afterward. */
  write(name: string, chunks: AsyncIterable<Uint8Array>): Promise<void>;
  /** Removing a missing file is not an error. */
  remove(name: string): Promise<void>;
}

/** A listing of a target's contents at one point in time. */
export interface Catalog {
  /** The size of each backup file, by name. */
  readonly sizes: ReadonlyMap<string, number>;
  /** The file names, by backup id. */
  readonly directories: ReadonlyMap<string, readonly string[]>;
  /**
   * Each backup's `manifest.json`, oldest first. An archive (a continuous backup) keeps adding more manifests after
   * that one, and those aren't included.
   */
  readonly manifests: readonly Manifest[];
  /** Why a manifest can't be used, by backup id. */
  readonly unreadable: ReadonlyMap<string, QuorateError>;
}

export class Target {
  constructor(
    private readonly store: BackupStore,
    readonly adapters: Omit<BackupAdapters, 'openStore'>,
  ) {}

  static async open(deps: { loadBackupAdapters(): Promise<BackupAdapters> }, name: string): Promise<Target> {
    if (name === '' || /^(?!s3:\/\/[^/])[a-zA-Z\d]+:\/\//.test(name)) {
      const next = 'specify a directory, or s3://BUCKET/PATH';
      throw new TargetError('INVALID_ARGUMENT', `backups can't be stored at "${name}"`, next);
    }
    const adapters = await deps.loadBackupAdapters();
    return new Target(await adapters.openStore(name), adapters);
  }

  get name(): string {
    return this.store.name;
  }

  async sizes(): Promise<Map<string, number>> {
    const all = await this.attempt('listing the files', this.store.list());
    return new Map([...all].filter(([name]) => backupIdOf(name) !== null));
  }

  async catalog(): Promise<Catalog> {
    const sizes = await this.sizes();
    const directories = new Map<string, string[]>();
    const manifests: Manifest[] = [];
    const unreadable = new Map<string, QuorateError>();
    for (const name of [...sizes.keys()].sort()) {
      const id = backupIdOf(name) ?? '';
      if (!directories.has(id)) directories.set(id, []);
      directories.get(id)?.push(name);
      if (name !== manifestName(id)) continue;
      const manifest = await this.readManifest(name, sizes.get(name) ?? 0);
      if (QuorateError.is(manifest)) unreadable.set(id, manifest);
      else if (manifest !== null) manifests.push(manifest);
    }
    return { sizes, directories, manifests, unreadable };
  }

  /** Returns null if another process has just removed the manifest. */
  async readManifest(name: string, size: number): Promise<Manifest | QuorateError | null> {
    if (size > MANIFEST_BYTES_MAX) return corrupt(name, 'is too large for a manifest');
    try {
      return decodeManifest(name, await joinChunks(this.store.read(name, size)), this.adapters.crc32);
    } catch (error) {
      if (QuorateError.is(error)) return error;
      if (isMissing(error)) return null;
      throw asTargetError(error, `reading ${name}`, this.name);
    }
  }

  writeManifest(name: string, manifest: Manifest): Promise<BackupFile> {
    return this.write(name, asChunks(encodeManifest(manifest, this.adapters.crc32)), null);
  }

  async write(name: string, chunks: AsyncIterable<Uint8Array>, key: BackupKey | null): Promise<BackupFile> {
    const file = { name, bytes: 0, crc32: 0 };
    const stored = this.counted(key?.encrypt(name, chunks) ?? chunks, file);
    await this.attempt(`writing ${name}`, this.store.write(name, stored));
    return file;
  }

  /** Reads a file, and decrypts it if a key is given. The size and CRC are checked after the last chunk. */
  read(file: BackupFile, key: BackupKey | null): AsyncIterable<Uint8Array> {
    return key?.decrypt(cipherNameOf(file), this.readStored(file)) ?? this.readStored(file);
  }

  private async *readStored({ name, bytes, crc32, offset }: BackupFile): AsyncIterable<Uint8Array> {
    const found = { bytes: 0, crc32: 0 };
    try {
      yield* this.counted(this.store.read(name, bytes, offset), found);
    } catch (error) {
      throw isMissing(error)
        ? corrupt(name, 'is missing')
        : asTargetError(error, `reading ${name}`, this.name);
    }
    if (found.bytes !== bytes) throw corrupt(name, `has ${found.bytes} bytes instead of ${bytes}`);
    if (found.crc32 !== crc32) throw corrupt(name, "is corrupt: its CRC doesn't match");
  }

  remove(name: string): Promise<void> {
    return this.attempt(`removing ${name}`, this.store.remove(name));
  }

  private async *counted(
    chunks: AsyncIterable<Uint8Array>,
    sum: { bytes: number; crc32: number },
  ): AsyncIterable<Uint8Array> {
    for await (const chunk of chunks) {
      sum.bytes += chunk.length;
      sum.crc32 = this.adapters.crc32(chunk, sum.crc32);
      yield chunk;
    }
  }

  private async attempt<T>(doing: string, work: Promise<T>): Promise<T> {
    try {
      return await work;
    } catch (error) {
      throw asTargetError(error, doing, this.name);
    }
  }
}

/** The name from which an encryption key is derived. It includes the offset, so each part of a file has its own key. */
export function cipherNameOf({ name, offset }: Pick<BackupFile, 'name' | 'offset'>): string {
  return offset === undefined ? name : `${name}@${offset}`;
}

function isMissing(error: unknown): boolean {
  const { code, name } = error as NodeJS.ErrnoException;
  return code === 'ENOENT' || name === 'NoSuchKey';
}

/** Returns an error for each file that is missing or has the wrong size. */
export function missingFiles(files: readonly BackupFile[], sizes: Catalog['sizes']): TargetError[] {
  return files.flatMap(({ name, bytes }) => {
    const size = sizes.get(name);
    if (size === bytes) return [];
    return corrupt(name, size === undefined ? 'is missing' : `has ${size} bytes instead of ${bytes}`);
  });
}

/**
 * The ids of backups that have files but no manifest. They are in progress, were interrupted, or have lost their
 * manifest.
 */
export function unfinishedIds({ sizes, directories }: Catalog): string[] {
  return [...directories.keys()].filter((id) => !sizes.has(manifestName(id)));
}

/**
 * Returns the manifest with this id, or the newest one by default. If the newest manifest is corrupt, this throws
 * rather than silently using an older backup.
 */
export function chooseManifest(
  target: Target,
  catalog: Catalog,
  id: string | undefined,
  note: (line: string) => void,
): Manifest {
  const { manifests, unreadable } = catalog;
  const wanted = id ?? [...manifests.map((each) => each.id), ...unreadable.keys()].sort().at(-1) ?? '';
  const problem = unreadable.get(wanted);
  if (problem !== undefined) throw problem;
  const manifest = manifests.find((each) => each.id === wanted);
  const unfinished = unfinishedIds(catalog);
  if (manifest === undefined) {
    const next = `run quorate backup list ${target.name} to see the available backups`;
    const without = id === undefined ? unfinished.at(-1) : unfinished.find((each) => each === id);
    if (without !== undefined)
      throw new TargetError('BAD_BACKUP', `backup ${without} is unfinished: it has no manifest`, next);
    const what = id === undefined ? 'no backup' : `no backup ${id}`;
    throw new TargetError('INVALID_ARGUMENT', `there is ${what} in ${target.name}`, next);
  }
  for (const newer of unfinished.filter((each) => id === undefined && each > wanted))
    note(`the newer backup ${newer} is unfinished: it has no manifest`);
  return manifest;
}

export function requireKnownVersion(name: string, { clusterVersion }: Manifest): void {
  if (clusterVersion <= KNOWN_VERSIONS.max) return;
  throw newerVersionError(
    name,
    `has cluster version ${clusterVersion}, but this build supports versions up to ${KNOWN_VERSIONS.max}`,
  );
}

/**
 * Returns the key that decrypts the backup, or null for an unencrypted backup. If a secret is given, an unencrypted
 * backup is rejected, because anyone could have planted it.
 */
export function keyFor(manifest: Manifest, secret: string | null): BackupKey | null {
  const { id, encryption } = manifest;
  if (encryption === undefined) {
    if (secret === null) return null;
    const next = 'if you trust the backup, omit --key-file and unset QUORATE_BACKUP_KEY_FILE';
    throw new TargetError('REJECTED', `a key was given, but backup ${id} is not encrypted`, next);
  }
  const next = 'pass the key that the backup was created with: --key-file FILE';
  if (secret === null) throw new TargetError('REJECTED', `backup ${id} is encrypted`, next);
  // Release 0.1.0 took a byte order mark and white space as part of the key.
  for (const form of new Set([plainSecretOf(secret), secret])) {
    const key = new BackupKey(form, encryption.salt);
    if (isSignedBy(manifest, key)) return key;
  }
  throw new TargetError('REJECTED', `wrong key for backup ${id}, or its manifest was modified`, next);
}

/** Yields the results in file order, while the requests for the next few files are already in flight. */
export async function* requestAhead<F, T>(
  files: readonly F[],
  request: (file: F) => Promise<T>,
): AsyncIterable<T> {
  const pending: Promise<T>[] = [];
  try {
    for (const file of files) {
      const result = request(file);
      // A failure is thrown later, when this result is reached.
      result.catch(() => undefined);
      if (pending.push(result) === REQUESTS_AT_ONCE) yield await (pending.shift() as Promise<T>);
    }
    while (pending.length > 0) yield await (pending.shift() as Promise<T>);
  } finally {
    await Promise.allSettled(pending);
  }
}

/** Runs several requests at a time, and stops after a failure. */
export async function forEachFile<F>(
  files: readonly F[],
  request: (file: F) => Promise<void>,
): Promise<void> {
  const results = requestAhead(files, request)[Symbol.asyncIterator]();
  while ((await results.next()).done !== true);
}

/** Verifies a file by reading it to the end. Reports progress to `onBytes`. */
export async function checkFile(
  target: Target,
  file: BackupFile,
  key: BackupKey | null,
  onBytes: (bytes: number) => void,
): Promise<void> {
  for await (const chunk of target.read(file, key)) onBytes(chunk.length);
}

export async function readMeta(
  target: Target,
  { meta }: Manifest,
  key: BackupKey | null,
): Promise<MetaBackup> {
  const bytes = await joinChunks(target.read(meta, key));
  return decoding(meta.name, () => META_BACKUP.decode(bytes));
}
