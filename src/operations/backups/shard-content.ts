/**
 * Rebuilds one shard from its backup files, using the same state machine as the nodes, and reads its keys
 * (docs/design/copies.md#restores).
 */
import {
  appendCommand,
  APPENDED_ENTRY_BYTES_MAX,
  beginEntry,
  ByteWriter,
  copyBytes,
  finishEntry,
  aheadOfWallMsOf,
  withWallOffset,
  expiryToWall,
  type WallMs,
} from '../../foundation/base/index.js';
import {
  decodeCheckpointHeader,
  decodeFrameOrFooter,
  ENTRY_RECORD_HEAD_BYTES,
  HEADER_SECTION_BYTES_MAX,
  isFooter,
  isFrameIntact,
  readEntryRecordHead,
  readSectionHead,
  SECTION_HEAD_BYTES,
} from '../../replication/codec/index.js';
import { APPLY_VALUE_BYTES_MAX, encodeFinish } from '../../shard/protocol/index.js';
import {
  CompiledScripts,
  createKv,
  NO_FEED,
  ScriptRunner,
  SnapshotReader,
  type Kv,
} from '../../shard/kv/index.js';
import { SLICE_STEPS } from '../../shard/compute/index.js';
import type { Item } from '../../shard/store/index.js';
import type { SnapshotLoader } from '../../foundation/ports/index.js';
import { ChunkReader, joinChunks } from './chunk-reader.js';
import type { BackupKey } from './encryption.js';
import { asCorruptFileError, corrupt, decoding } from './errors.js';
import { backupIdOf, manifestName, type BackupFile, type LogPart, type ShardBackup } from './manifest.js';
import { requestAhead, type BackupAdapters, type Target } from './target.js';

export interface KeyVisitor {
  /**
   * `expiryMs` is a wall-clock time, or 0 for a key that never expires. The item's own times are the shard's, which are
   * `aheadOfWallMs` ahead. A string may be compressed. The views are valid only during the call.
   */
  onKey(database: number, expiryMs: WallMs, item: Item, aheadOfWallMs: number): void;
  /** Called every few milliseconds. Reading pauses until it resolves. */
  onPause(): Promise<void> | void;
}

const CHUNK_BYTES = 128 * 1024;

/**
 * Rebuilds the shard up to the cut, which is the log position that the backup captured, and passes each key to
 * `visitor`. Needs as much memory as the shard. If the rebuilt state doesn't match the recorded hash, rejects with
 * `BAD_BACKUP` without visiting any key.
 */
export async function readShard(
  target: Target,
  shard: ShardBackup,
  key: BackupKey | null,
  visitor: KeyVisitor,
): Promise<void> {
  const { adapters } = target;
  const store = adapters.openColdStore();
  // The seed and the slots are placeholders, because the checkpoint replaces them.
  const kv = createKv({
    ...{ hashSeed: 0, firstSlot: 0, lastSlot: 0 },
    valueBytesMax: APPLY_VALUE_BYTES_MAX,
    feed: NO_FEED,
    scripts: new ScriptRunner(new CompiledScripts(adapters.createSha1)),
    cold: { store },
    sliceSteps: SLICE_STEPS,
    skippedIn: (index, term) =>
      shard.skipped.filter((one) => one.index === index && one.term === term).map(({ position }) => position),
  });
  const pause = (): Promise<void> | void => visitor.onPause();
  try {
    await load(target, shard.checkpoint, key, kv.loader(), pause);
    await replay(target, shard, key, kv, pause);
    if (kv.stateHash() !== shard.stateHash) {
      const name = manifestName(backupIdOf(shard.checkpoint.name) ?? '');
      throw corrupt(name, `has files that don't reproduce the state that shard ${shard.id} had at the cut`);
    }
    await finishTransactions(shard, kv, pause);
    // A restored cluster has no node that could confirm the delivery of these pops (docs/design/copies.md#what-copies-keep).
    for (const undoing = kv.undoUnacknowledgedPops(); undoing.next().done !== true;) await pause();
    await visitKeys(kv, visitor);
  } finally {
    kv.close();
    store.close();
  }
}

/** Decodes every key of a checkpoint without keeping any. */
export function checkCheckpoint(
  target: Target,
  file: BackupFile,
  key: BackupKey | null,
  onPause: KeyVisitor['onPause'],
): Promise<void> {
  return load(target, file, key, new SnapshotReader(() => undefined, false), onPause);
}

async function load(
  target: Target,
  file: BackupFile,
  key: BackupKey | null,
  loader: SnapshotLoader,
  onPause: KeyVisitor['onPause'],
): Promise<void> {
  try {
    for await (const chunk of snapshotChunks(file.name, target.read(file, key), target.adapters)) {
      decoding(file.name, () => loader.push(chunk));
      await onPause();
    }
    decoding(file.name, () => loader.finish());
  } finally {
    loader.drop();
  }
}

async function replay(
  target: Target,
  shard: ShardBackup,
  key: BackupKey | null,
  kv: Kv,
  onPause: KeyVisitor['onPause'],
): Promise<void> {
  let { name } = shard.checkpoint;
  async function* parts(): AsyncIterable<Uint8Array> {
    const read = async (part: LogPart) => ({ part, packed: await joinChunks(target.read(part, key)) });
    for await (const { part, packed } of requestAhead(shard.log, read)) {
      name = part.name;
      // The state machine may keep an entry's bytes, and the compressor reuses its memory.
      yield decoding(name, () => copyBytes(target.adapters.compressor.decompress(packed, part.plainBytes)));
    }
  }
  const input = new ChunkReader(parts());
  let bytes = 0;
  for (let next = shard.checkpoint.index + 1; next <= shard.index; next++) {
    const head = await input.take(ENTRY_RECORD_HEAD_BYTES);
    const { index, term, length } = decoding(name, () => readEntryRecordHead(head));
    const data = await input.take(Math.min(length, APPENDED_ENTRY_BYTES_MAX));
    if (index !== next || data.length !== length)
      throw corrupt(name, `is missing entry ${next} of shard ${shard.id}`);
    decoding(name, () => kv.apply(index, term, data, null));
    for (; kv.isApplying; await onPause()) decoding(name, () => kv.continueApply());
    bytes += ENTRY_RECORD_HEAD_BYTES + length;
    if (bytes < CHUNK_BYTES) continue;
    bytes = 0;
    await onPause();
  }
}

/**
 * Completes the cross-shard transactions that were prepared but not yet applied in this shard at the cut. A transaction
 * is applied if its primary shard, which decides the outcome, had committed it by the cut. Otherwise it is aborted.
 */
async function finishTransactions(shard: ShardBackup, kv: Kv, onPause: KeyVisitor['onPause']): Promise<void> {
  let { index } = shard;
  const { prepared } = kv.transactions;
  for (const name of new Set([...shard.committed, ...prepared.keys()])) {
    const part = prepared.get(name);
    if (part === undefined) throw corrupt(`shard ${shard.id}`, `is missing the prepared transaction ${name}`);
    const [command, entry] = [new ByteWriter(32), new ByteWriter(64)];
    encodeFinish(command, part.id, shard.committed.includes(name));
    beginEntry(entry);
    appendCommand(entry, command.buffer, 0, command.length);
    finishEntry(entry, kv.timestampMs(), 1);
    kv.apply(++index, shard.term, withWallOffset(entry.view(), kv.wallOffset), null);
    for (; kv.isApplying; await onPause()) kv.continueApply();
  }
}

/**
 * Reads the keys through a snapshot, because a snapshot covers all databases, both in memory and on disk. Its reader
 * also skips keys that belong to another shard and were left here by a slot migration.
 */
async function visitKeys(kv: Kv, visitor: KeyVisitor): Promise<void> {
  const source = kv.snapshot();
  const aheadOfWallMs = aheadOfWallMsOf(kv.wallOffset);
  const reader = new SnapshotReader((database, item) =>
    visitor.onKey(database, expiryToWall(item.expiryMs, aheadOfWallMs), item, aheadOfWallMs),
  );
  try {
    for (let chunk = source.next(CHUNK_BYTES); chunk !== null; chunk = source.next(CHUNK_BYTES)) {
      reader.push(chunk);
      await visitor.onPause();
    }
    reader.finish();
  } finally {
    reader.drop();
    source.release();
  }
}

/** Yields a checkpoint file's decompressed chunks. Each is verified first, and stays valid only until the next one. */
async function* snapshotChunks(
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
      if (section.number !== number || !isFrameIntact(body, packed, section.crc, crc32))
        throw new RangeError(`frame ${number} has the wrong CRC`);
      const plain = compressor.decompress(packed, section.plainBytes);
      if (crc32(plain) !== section.plainCrc)
        throw new RangeError(`frame ${number} has the wrong CRC after decompression`);
      yield plain;
    }
    if (!(await input.isAtEnd())) throw new RangeError('there is extra data after its footer');
  } catch (error) {
    throw asCorruptFileError(name, error);
  } finally {
    await input.close();
  }
}
