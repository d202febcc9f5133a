/** The place where backups are kept. It finds them, and writes and reads their files with CRCs and encryption. */
import { QuorateError } from '../../base/errors/index.js';
import type { BackupAdapters, BackupStore, CliDeps } from '../../cli/runtime/cli-deps.js';
import { asChunks, joinChunks } from './chunk-reader.js';
import type { BackupKey } from './encryption.js';
import { asTargetError, damaged, TargetError } from './errors.js';
import {
  backupIdOf,
  decodeManifest,
  encodeManifest,
  manifestName,
  namesIn,
  type BackupFile,
  type Manifest,
} from './manifest.js';

/** That of 16,384 shards with all their files is smaller. */
const MANIFEST_BYTES_MAX = 64 * 1024 * 1024;

/** What a target holds at one moment. */
export interface Catalogue {
  /** The sizes of the files of backups, by name. */
  readonly sizes: ReadonlyMap<string, number>;
  /** Oldest first. */
  readonly manifests: readonly Manifest[];
  /** By id: why a manifest can't be used. */
  readonly unreadable: ReadonlyMap<string, QuorateError>;
}

export class Target {
  constructor(
    private readonly store: BackupStore,
    readonly adapters: Pick<BackupAdapters, 'crc32' | 'compressor'>,
  ) {}

  static async open(deps: Pick<CliDeps, 'loadBackupAdapters'>, name: string): Promise<Target> {
    if (name === '' || /^(?!s3:\/\/[^/])[a-zA-Z\d]+:\/\//.test(name)) {
      const next = 'name a folder, or s3://BUCKET/PATH';
      throw new TargetError('INVALID_ARGUMENT', `backups can't be kept at "${name}"`, next);
    }
    const adapters = await deps.loadBackupAdapters();
    return new Target(await adapters.openStore(name), adapters);
  }

  get name(): string {
    return this.store.name;
  }

  get isWriteOnly(): boolean {
    return this.store.isWriteOnly === true;
  }

  async sizes(): Promise<Map<string, number>> {
    const all = await this.attempt('listing the files', this.store.list());
    return new Map([...all].filter(([name]) => backupIdOf(name) !== null));
  }

  async catalogue(): Promise<Catalogue> {
    const sizes = await this.sizes();
    const manifests: Manifest[] = [];
    const unreadable = new Map<string, QuorateError>();
    for (const name of [...sizes.keys()].sort()) {
      const id = backupIdOf(name) ?? '';
      if (name !== manifestName(id)) continue;
      const manifest = await this.readManifest(id, sizes.get(name) ?? 0);
      if (QuorateError.is(manifest)) unreadable.set(id, manifest);
      else if (manifest !== null) manifests.push(manifest);
    }
    return { sizes, manifests, unreadable };
  }

  /** Null: another process has just removed it. */
  private async readManifest(id: string, size: number): Promise<Manifest | QuorateError | null> {
    const name = manifestName(id);
    if (size > MANIFEST_BYTES_MAX) return damaged(name, 'is too large for a manifest');
    try {
      return decodeManifest(id, await joinChunks(this.store.read(name, size)), this.adapters.crc32);
    } catch (error) {
      if (QuorateError.is(error)) return error;
      if (isMissing(error)) return null;
      throw asTargetError(error, `reading ${name}`, this.name);
    }
  }

  writeManifest(manifest: Manifest): Promise<BackupFile> {
    return this.write(
      manifestName(manifest.id),
      asChunks(encodeManifest(manifest, this.adapters.crc32)),
      null,
    );
  }

  /** `plainBytes`: what the chunks will have together, if that is known. */
  async write(
    name: string,
    chunks: AsyncIterable<Uint8Array>,
    key: BackupKey | null,
    plainBytes?: number,
  ): Promise<BackupFile> {
    const file = { name, bytes: 0, crc32: 0 };
    const stored = this.counted(key?.encrypt(name, chunks) ?? chunks, file);
    await this.attempt(
      `writing ${name}`,
      this.store.write(name, stored, key === null ? plainBytes : undefined),
    );
    return file;
  }

  /** The content of a file; without a key, its stored bytes. Its size and CRC are checked after the last chunk. */
  read(file: BackupFile, key: BackupKey | null): AsyncIterable<Uint8Array> {
    return key?.decrypt(file.name, this.readStored(file)) ?? this.readStored(file);
  }

  private async *readStored({ name, bytes, crc32 }: BackupFile): AsyncIterable<Uint8Array> {
    const found = { bytes: 0, crc32: 0 };
    try {
      yield* this.counted(this.store.read(name, bytes), found);
    } catch (error) {
      throw isMissing(error)
        ? damaged(name, 'is missing')
        : asTargetError(error, `reading ${name}`, this.name);
    }
    if (found.bytes !== bytes) throw damaged(name, `has ${found.bytes} bytes instead of ${bytes}`);
    if (found.crc32 !== crc32) throw damaged(name, 'is damaged: its CRC is wrong');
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

function isMissing(error: unknown): boolean {
  const { code, name } = error as NodeJS.ErrnoException;
  return code === 'ENOENT' || name === 'NoSuchKey';
}

/** Files that are not there, or have another size. */
export function missingFiles(files: readonly BackupFile[], sizes: Catalogue['sizes']): TargetError[] {
  return files.flatMap(({ name, bytes }) => {
    const size = sizes.get(name);
    if (size === bytes) return [];
    return damaged(name, size === undefined ? 'is missing' : `has ${size} bytes instead of ${bytes}`);
  });
}

/** Ids of backups that have files and no manifest: they are being written, were interrupted, or have lost their manifest. */
export function unfinishedIds({ sizes, manifests }: Catalogue): string[] {
  const named = namesIn(manifests);
  const ids = new Set(
    [...sizes.keys()].filter((name) => !named.has(name)).map((name) => backupIdOf(name) ?? ''),
  );
  return [...ids].filter((id) => !sizes.has(manifestName(id))).sort();
}
