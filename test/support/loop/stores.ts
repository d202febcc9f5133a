/**
 * In-memory storage fakes: appends are visible immediately, and flushes take time. They follow the rules of
 * src/replication/storage/api.ts (one write in flight, completions from the event loop) and fail a test that breaks
 * them. Crashes and data loss are left to the simulator.
 */
import {
  BUFFERS,
  ByteReader,
  ByteWriter,
  concatBytes,
  encodeUtf8,
} from '../../../src/foundation/base/index.js';
import type { Done, SnapshotLoader, SnapshotSource } from '../../../src/foundation/ports/index.js';
import type { Configuration, Entry, HardState, SnapshotMeta } from '../../../src/replication/raft/index.js';
import type {
  CheckpointMeta,
  CheckpointPointer,
  CheckpointReceiver,
  CheckpointStore,
  CheckpointStream,
  LogStore,
  RecoveredNode,
  TransferIdentity,
} from '../../../src/replication/storage/index.js';
import { DiskFailures } from '../../../src/replication/storage/disk-failures.js';
import { LostReplicas } from '../../../src/replication/storage/log/lost-replicas.js';

/** Defers a callback, using either the event loop's `soon` or a test's own queue. */
export type Later = (run: () => void) => void;

interface GroupLog {
  entries: Entry[];
  truncatedIndex: number;
  truncatedTerm: number;
  hardState: HardState | null;
  promiseMs?: number;
}

export class MemoryLogStore implements LogStore {
  partialWrites = 0;
  readonly recovered: RecoveredNode = { groups: [], tombstones: new Map(), values: new Map() };
  readonly logs = new Map<number, GroupLog>();
  readonly values = new Map<string, Uint8Array>();
  dirty = false;
  openBytes = 0;
  writing = false;
  flushes = 0;
  /** If set, the next flush fails with this error. */
  failure: Error | null = null;

  constructor(private readonly later: Later) {}

  logOf(group: number): GroupLog {
    let log = this.logs.get(group);
    if (log === undefined) {
      log = { entries: [], truncatedIndex: 0, truncatedTerm: 0, hardState: null };
      this.logs.set(group, log);
    }
    return log;
  }

  createGroup(group: number, replica = 0): void {
    this.replicas.set(group, replica);
    this.logOf(group);
    this.dirty = true;
  }

  /** The ids of created replicas by group, and the tombstones of removed replicas. */
  readonly replicas = new Map<number, number>();
  readonly tombstones = new Map<number, number>();
  lost = LostReplicas.from(undefined);
  readonly keyring = null;
  readonly diskFailures = DiskFailures.from(undefined);

  removeGroup(group: number): void {
    this.tombstones.set(group, this.replicas.get(group) ?? 0);
    this.logs.delete(group);
    this.dirty = true;
  }

  succeed(): never {
    throw new Error('these fakes do not support successors');
  }

  reopen(): never {
    throw new Error('these fakes do not support reloading a replica');
  }

  acknowledgeDiskFailures(): void {
    this.diskFailures.acknowledge();
  }

  tombstoneOf(group: number): number {
    return this.tombstones.get(group) ?? 0;
  }

  get hasLostBatches(): boolean {
    return this.lost.isPossible;
  }

  mayHaveLost(group: number, replica: number): boolean {
    return this.lost.has(group, replica);
  }

  forgetLostReplicas(): void {
    this.lost.clear();
  }

  rejectLostReplica(group: number, replica: number): void {
    this.lost.reject(group, replica);
  }

  append(group: number, entries: readonly Entry[]): void {
    const log = this.logOf(group);
    const first = entries[0] as Entry;
    const next = log.truncatedIndex + log.entries.length + 1;
    if (first.index > next)
      throw new Error(`group ${group}: append at ${first.index}, log ends before ${next}`);
    log.entries.length = first.index - log.truncatedIndex - 1;
    for (const entry of entries)
      log.entries.push(BUFFERS.has(entry.data) ? { ...entry, data: entry.data.slice() } : entry);
    for (const { data } of entries) this.openBytes += data.length;
    this.dirty = true;
  }

  onFormatRaised(): void {}

  savePromise(group: number, durationMs: number): void {
    this.logOf(group).promiseMs = durationMs;
    this.dirty = true;
  }

  saveHardState(group: number, hardState: HardState): void {
    this.logOf(group).hardState = hardState;
    this.dirty = true;
  }

  readonly suspects = new Map<number, string>();

  saveSuspect(group: number, reason: string): void {
    this.suspects.set(group, reason);
    this.dirty = true;
  }

  clearSuspect(group: number): void {
    this.suspects.delete(group);
    this.dirty = true;
  }

  saveConfiguration(_group: number, _index: number, _configuration: Configuration): void {
    this.dirty = true;
  }

  installSnapshot(group: number, snapshot: SnapshotMeta): void {
    const log = this.logOf(group);
    log.entries = [];
    log.truncatedIndex = snapshot.index;
    log.truncatedTerm = snapshot.term;
    this.dirty = true;
  }

  saveCheckpoint(): void {
    this.dirty = true;
  }

  dropCheckpoint(): void {
    this.dirty = true;
  }

  forgetCheckpoint(): void {
    this.dirty = true;
  }

  discardPrefix(group: number, index: number, term: number): void {
    this.truncatePrefix(group, index, term);
  }

  truncatePrefix(group: number, index: number, term: number): void {
    const log = this.logOf(group);
    if (index < log.truncatedIndex) throw new Error('the truncation point goes back');
    log.entries.splice(0, index - log.truncatedIndex);
    log.truncatedIndex = index;
    log.truncatedTerm = term;
    this.dirty = true;
  }

  putNodeValue(name: string, value: Uint8Array): void {
    this.values.set(name, value);
    this.dirty = true;
  }

  flush(done: Done): void {
    if (this.writing) throw new Error('two writes in flight');
    this.writing = true;
    this.dirty = false;
    this.openBytes = 0;
    this.flushes++;
    const failure = this.failure;
    this.later(() => {
      this.writing = false;
      done(failure);
    });
  }

  get groups(): number[] {
    return [...this.logs.keys()];
  }

  shrink(): void {
    // Dropped entries are already gone.
  }

  purge(done: Done): void {
    this.later(() => done(this.failure));
  }

  syncWatermark(done: Done): void {
    this.later(() => done(this.failure));
  }

  fetch(
    group: number,
    lo: number,
    hi: number,
    bytesMax: number,
    done: (error: Error | null, entries: Entry[] | null) => void,
  ): void {
    const log = this.logOf(group);
    const found: Entry[] = [];
    let bytes = 0;
    for (const entry of log.entries) {
      if (entry.index < lo || entry.index >= hi || (found.length > 0 && bytes > bytesMax)) continue;
      found.push(entry);
      bytes += entry.data.length;
    }
    this.later(() => done(null, lo <= log.truncatedIndex ? null : found));
  }

  logBytes(group: number, after = 0): number {
    return this.logOf(group).entries.reduce(
      (sum, { index, data }) => sum + (index > after ? data.length : 0),
      0,
    );
  }

  close(done: Done): void {
    this.later(() => done(null));
  }
}

/** A file consists of a u32 length, the metadata as JSON, and then length-prefixed chunks. */
export class MemoryCheckpointStore implements CheckpointStore {
  readonly files = new Map<string, Uint8Array>();
  /** Sources are read in small chunks over several event loop calls, so that other entries are applied in between. */
  readonly chunkBytes = 64;
  prunes = 0;

  constructor(private readonly later: Later) {}

  write(
    meta: CheckpointMeta,
    source: SnapshotSource,
    done: (error: Error | null, pointer: CheckpointPointer | null, bytes: number) => void,
  ): void {
    const parts = [withLength(encodeUtf8(JSON.stringify(meta)))];
    const step = (): void => {
      const chunk = source.next(this.chunkBytes);
      if (chunk !== null) {
        parts.push(withLength(chunk));
        this.later(step);
        return;
      }
      source.release();
      const pointer = pointerOf(meta);
      const bytes = concatBytes(parts);
      this.files.set(keyOf(meta.group, pointer), bytes);
      done(null, pointer, bytes.length);
    };
    this.later(step);
  }

  stopWriting(): void {
    // A write owns no pooled buffers here.
  }

  load(
    group: number,
    pointer: CheckpointPointer,
    loader: SnapshotLoader,
    done: (error: Error | null, meta: CheckpointMeta | null, bytes: number) => void,
  ): void {
    const bytes = this.files.get(keyOf(group, pointer));
    this.later(() => {
      if (bytes === undefined) {
        done(new Error('no such checkpoint'), null, 0);
        return;
      }
      const r = new ByteReader(bytes);
      const meta = readMeta(r);
      while (r.remaining > 0) loader.push(r.bytes(r.u32()));
      loader.finish();
      done(null, meta, bytes.length);
    });
  }

  openStream(
    group: number,
    pointer: CheckpointPointer,
    done: (error: Error | null, stream: CheckpointStream | null) => void,
  ): void {
    const bytes = this.files.get(keyOf(group, pointer));
    this.later(() => {
      if (bytes === undefined) {
        done(new Error('no such checkpoint'), null);
        return;
      }
      done(null, {
        bytes: bytes.length,
        crc: sum(bytes),
        meta: readMeta(new ByteReader(bytes)),
        read: (offset, into, read) =>
          this.later(() => {
            const part = bytes.subarray(offset, offset + into.length);
            into.set(part);
            read(null, into.subarray(0, part.length));
          }),
        release: () => undefined,
      });
    });
  }

  /** Chunks left by interrupted transfers, by file identity. */
  readonly partials = new Map<string, Uint8Array>();

  receive(
    transfer: TransferIdentity,
    done: (error: Error | null, receiver: CheckpointReceiver | null) => void,
  ): void {
    const name = JSON.stringify(transfer);
    let bytes = this.partials.get(name) ?? new Uint8Array(0);
    let complete = false;
    this.partials.clear();
    this.later(() =>
      done(null, {
        position: bytes.length,
        write: (offset, chunk, written) => {
          if (offset !== bytes.length) throw new Error(`chunk at ${offset}, expected ${bytes.length}`);
          bytes = concatBytes([bytes, chunk]);
          this.later(() => written(null));
        },
        finish: (finished) => {
          complete = true;
          this.later(() => {
            if (bytes.length !== transfer.bytes || sum(bytes) !== transfer.crc) {
              finished(new Error('wrong CRC'), null, null);
              return;
            }
            const meta = readMeta(new ByteReader(bytes));
            const pointer = pointerOf(meta);
            this.files.set(keyOf(transfer.group, pointer), bytes);
            finished(null, pointer, meta);
          });
        },
        suspend: () => {
          if (!complete) this.partials.set(name, bytes);
        },
        discard: () => this.partials.delete(name),
      }),
    );
  }

  findOldest(): void {
    throw new Error('erasure is tested in the simulator');
  }

  listGroups(): void {
    throw new Error('erasure is tested in the simulator');
  }

  dropOldPartials(): void {
    // These tests don't depend on timing.
  }

  prune(group: number, keep: readonly CheckpointPointer[], done: Done): void {
    this.prunes++;
    const kept = new Set(keep.map((pointer) => keyOf(group, pointer)));
    for (const name of [...this.files.keys()]) {
      if (name.startsWith(`${group}/`) && !kept.has(name)) this.files.delete(name);
    }
    this.later(() => done(null));
  }

  discard(group: number, file: string): void {
    this.files.delete(`${group}/${file}`);
  }

  removeAll(group: number, done: Done): void {
    this.prune(group, [], done);
  }
}

function pointerOf(meta: CheckpointMeta): CheckpointPointer {
  return { index: meta.index, term: meta.term, file: `${meta.index}-${meta.term}` };
}

function keyOf(group: number, pointer: CheckpointPointer): string {
  return `${group}/${pointer.file}`;
}

function withLength(bytes: Uint8Array): Uint8Array {
  const w = new ByteWriter(bytes.length + 4);
  w.u32(bytes.length);
  w.bytes(bytes);
  return w.take();
}

function readMeta(r: ByteReader): CheckpointMeta {
  return JSON.parse(r.utf8(r.u32())) as CheckpointMeta;
}

function sum(bytes: Uint8Array): number {
  let total = bytes.length;
  for (let i = 0; i < bytes.length; i++) total = (Math.imul(total, 31) + (bytes[i] as number)) | 0;
  return total >>> 0;
}
