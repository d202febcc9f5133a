/** Reads the keys of one shard from its files: those of the checkpoint, as far as no later change replaces them, and then the changes. */
import {
  decodeCheckpointHeader,
  decodeFrameOrFooter,
  HEADER_SECTION_BYTES_MAX,
  isFooter,
  isFrameWhole,
  KeyRecordKind,
  KeyRecordReader,
  readSectionHead,
  SECTION_HEAD_BYTES,
  type KeyView,
  type ValueView,
} from '../../codec/index.js';
import { SnapshotReader } from '../../kv/index.js';
import { ChunkReader, joinChunks } from './chunk-reader.js';
import type { BackupKey } from './encryption.js';
import { asDamage, damaged, decoding } from './errors.js';
import type { BackupFile, ShardBackup } from './manifest.js';
import type { BackupAdapters, Target } from './target.js';

export interface KeyVisitor {
  /** Whether large collections are built in memory. If not, they have only their sizes. */
  readonly needsElements: boolean;
  /** `expiryMs` is 0 for a key that never expires. The views are valid during the call. A checkpoint's key is an `Item`. */
  onKey(database: number, expiryMs: number, item: KeyView & ValueView): void;
  /** Called after some thousand keys. Reading waits for it. */
  onPause(): Promise<void> | void;
}

const CHANGES_PER_PAUSE = 2000;

/** The last record of each key that has changed. */
export class ChangedKeys {
  readonly records = new Map<string, Uint8Array>();

  /** The bytes must not change afterwards. */
  add(bytes: Uint8Array): void {
    for (const record = new KeyRecordReader(bytes); record.next();)
      this.records.set(nameOf(record.database, record), record.bytes);
  }

  has(database: number, key: KeyView): boolean {
    return this.records.size > 0 && this.records.has(nameOf(database, key));
  }
}

function nameOf(database: number, { keyBytes, keyStart, keyEnd }: KeyView): string {
  const key = Buffer.from(keyBytes.buffer, keyBytes.byteOffset + keyStart, keyEnd - keyStart);
  return `${database} ${key.toString('latin1')}`;
}

/** Rejects with `BAD_BACKUP` if a file is damaged, or if the keys are not as many as the manifest says. */
export async function readShard(
  target: Target,
  shard: ShardBackup,
  key: BackupKey | null,
  visitor: KeyVisitor,
): Promise<void> {
  const [checkpoint, ...later] = shard.files as [BackupFile, ...BackupFile[]];
  const changed = new ChangedKeys();
  for (const file of later) {
    const bytes = await joinChunks(target.read(file, key));
    decoding(file.name, () => changed.add(bytes));
  }
  let keys = 0;
  const snapshot = new SnapshotReader((database, item) => {
    if (changed.has(database, item)) return;
    keys++;
    visitor.onKey(database, item.expiryMs, item);
  }, visitor.needsElements);
  try {
    for await (const chunk of snapshotChunks(
      checkpoint.name,
      target.read(checkpoint, key),
      target.adapters,
    )) {
      decoding(checkpoint.name, () => snapshot.push(chunk));
      await visitor.onPause();
    }
    decoding(checkpoint.name, () => snapshot.finish());
  } finally {
    snapshot.drop();
  }
  for (const bytes of changed.records.values()) {
    const record = new KeyRecordReader(bytes);
    if (!record.next() || record.kind !== KeyRecordKind.put) continue;
    visitor.onKey(record.database, record.ms, record);
    if (++keys % CHANGES_PER_PAUSE === 0) await visitor.onPause();
  }
  if (keys !== shard.keys)
    throw damaged(`shard ${shard.id}`, `has ${keys} keys in its files instead of ${shard.keys}`);
}

/** The plain chunks of a checkpoint file. Each is checked before it is yielded, and valid until the next one. */
export async function* snapshotChunks(
  name: string,
  bytes: AsyncIterable<Uint8Array>,
  { crc32, compressor }: Pick<BackupAdapters, 'crc32' | 'compressor'>,
): AsyncIterable<Uint8Array> {
  const input = new ChunkReader(bytes);
  const readSection = async (): Promise<Uint8Array> => {
    const length = readSectionHead(await input.take(SECTION_HEAD_BYTES));
    if (length > HEADER_SECTION_BYTES_MAX) throw new RangeError(`a section of ${length} bytes`);
    return input.take(length);
  };
  try {
    decodeCheckpointHeader(await readSection(), crc32);
    for (let number = 0; ; number++) {
      const body = await readSection();
      const section = decodeFrameOrFooter(body);
      if (isFooter(section)) break;
      const packed = await input.take(section.packedBytes);
      if (section.number !== number || !isFrameWhole(body, packed, section.crc, crc32))
        throw new RangeError(`frame ${number} has a wrong CRC`);
      const plain = compressor.decompress(packed, section.plainBytes);
      if (crc32(plain) !== section.plainCrc) throw new RangeError(`frame ${number} has wrong plain bytes`);
      yield plain;
    }
    if (!(await input.isAtEnd())) throw new RangeError('bytes follow its footer');
  } catch (error) {
    throw asDamage(name, error);
  } finally {
    await input.close();
  }
}
