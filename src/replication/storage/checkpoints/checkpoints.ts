/**
 * Manages the checkpoint files of all groups, DATA_DIR/checkpoints/gGROUP/INDEX-TERM.ckpt (docs/internals/formats.md).
 * A file with such a name is always complete, durable and verified, whether it was written locally or received.
 */
import {
  assert,
  JANITOR_HELP,
  type Counter,
  type GroupId,
  type Histogram,
  type LogIndex,
  type MetricsRegistry,
} from '../../../foundation/base/index.js';
import type {
  Clock,
  Compressor,
  Crc32,
  Done,
  Files,
  Logger,
  SnapshotLoader,
  SnapshotSource,
  Timers,
} from '../../../foundation/ports/index.js';
import type {
  CheckpointMeta,
  CheckpointPace,
  CheckpointPointer,
  CheckpointReceiver,
  CheckpointStore,
  CheckpointStream,
  TransferIdentity,
} from '../api.js';
import { checkpointName, CheckpointsInUse, partialName, type PartialFile } from './checkpoint-files.js';
import {
  asCorrupt,
  openCheckpointStream,
  scanCheckpoint,
  scanPrefix,
  type CheckpointInfo,
} from './checkpoint-reader.js';
import { FileReceiver, throttledTimers, type ReceiverEnd } from './checkpoint-receiver.js';
import { writeCheckpoint, Writers } from './checkpoint-writer.js';
import { StorageError } from '../errors.js';
import { closeAfter, runSteps } from '../atomic-file.js';

/** The size of one frame before compression. Compressing it takes about a millisecond. */
const CHUNK_BYTES = 256 * 1024;
export const SNAPSHOTS_FAILED_HELP = 'Checkpoints that could not be written, loaded, sent or received.';
const SIZE_BUCKETS: readonly number[] = [1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10];

export interface CheckpointDeps {
  /** The data directory. Files are stored in `${directory}/checkpoints`. */
  readonly directory: string;
  readonly files: Files;
  readonly crc32: Crc32;
  readonly compressor: Compressor;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly logger: Logger;
  readonly metrics: MetricsRegistry;
  readonly chunkBytes?: number;
}

export function openCheckpoints(deps: CheckpointDeps): CheckpointStore {
  return new FileCheckpoints(deps);
}

type Operation = 'write' | 'load' | 'receive';
type OnProgress = (readBytes: number, fileBytes: number) => void;
type Received = (error: Error | null, receiver: CheckpointReceiver | null) => void;

class FileCheckpoints implements CheckpointStore {
  private readonly inUse: CheckpointsInUse;
  private readonly writers = new Writers();
  private readonly created: Counter;
  private readonly loaded: Counter;
  /** Counts the partially received files that were deleted. */
  private readonly partialsRemoved: Counter;
  private readonly writeSeconds: Histogram;
  private readonly loadSeconds: Histogram;
  private readonly sizes: Histogram;
  /** Transfers that are waiting for an earlier transfer for the same group to close its file. */
  private readonly nextTransfers = new Map<GroupId, { transfer: TransferIdentity; done: Received }>();
  /** Removals that are waiting until none of the group's files is being written or received. */
  private readonly removals = new Map<GroupId, () => void>();
  /** What each group's latest call to `prune` keeps. */
  private readonly latestKeep = new Map<GroupId, readonly CheckpointPointer[]>();

  constructor(private readonly deps: CheckpointDeps) {
    const { metrics } = deps;
    this.inUse = new CheckpointsInUse(`${deps.directory}/checkpoints`);
    this.created = metrics.counter('snapshots_created_total', 'Checkpoints written.');
    this.loaded = metrics.counter('snapshots_loaded_total', 'Checkpoints loaded.');
    this.partialsRemoved = metrics.counter('janitor_removed_total', JANITOR_HELP, { kind: 'snapshot' });
    this.writeSeconds = metrics.histogram('snapshot_duration_seconds', 'Time to write a checkpoint.');
    this.loadSeconds = metrics.histogram('snapshot_load_duration_seconds', 'Time to load a checkpoint.');
    this.sizes = metrics.histogram('snapshot_bytes', 'Size of a written checkpoint.', {}, SIZE_BUCKETS);
  }

  write(
    meta: CheckpointMeta,
    source: SnapshotSource,
    done: (error: Error | null, pointer: CheckpointPointer | null, bytes: number) => void,
    pace = (): CheckpointPace => 'full',
  ): void {
    const { group, index, term } = meta;
    const directory = this.inUse.directory(group);
    const file = checkpointName(index, term);
    const temporary = this.inUse.beginTemporary(group);
    this.inUse.beginFile(group, file);
    const sinceMs = this.deps.clock.monoMs();
    const deps = {
      ...this.deps,
      chunkBytes: this.deps.chunkBytes ?? CHUNK_BYTES,
      pace,
      writers: this.writers,
    };
    const end = (error: Error | null, bytes: number): void => {
      // Release the point-in-time state, so that the values that were overwritten in the meantime can be freed.
      source.release();
      this.inUse.endTemporary(group, temporary);
      if (error) {
        if (!this.writers.isStopped) this.onFailure('write', group, index, error);
        done(error, null, 0);
      } else {
        this.created.inc();
        this.sizes.observe(bytes);
        this.writeSeconds.observe((this.deps.clock.monoMs() - sinceMs) / 1000);
        const { trace } = this.deps.logger;
        if (trace?.isOn === true) trace.write('checkpoint written', { group, index, bytes });
        done(null, { index, term, file }, bytes);
      }
      this.removeIfIdle(group);
    };
    this.prepareDirectory(group, (directoryError) => {
      if (directoryError) return end(directoryError, 0);
      writeCheckpoint(deps, { directory, temporary, file }, meta, source, end);
    });
  }

  stopWriting(): void {
    this.writers.stop();
  }

  load(
    group: GroupId,
    pointer: CheckpointPointer,
    loader: SnapshotLoader,
    done: (error: Error | null, meta: CheckpointMeta | null, bytes: number) => void,
    pace: 'full' | 'gentle' = 'full',
    onProgress?: OnProgress,
  ): void {
    const { clock, timers } = this.deps;
    const sinceMs = clock.monoMs();
    const paced = pace === 'gentle' ? throttledTimers(clock, timers) : timers;
    this.scan(group, pointer, loader, paced, onProgress, (error, facts) => {
      const failure = error ?? finishLoad(loader);
      if (failure || !facts) {
        const known = failure ?? new StorageError('CORRUPT_CHECKPOINT', 'nothing was read');
        loader.drop();
        this.onFailure('load', group, pointer.index, known);
        return done(known, null, 0);
      }
      this.loaded.inc();
      this.loadSeconds.observe((this.deps.clock.monoMs() - sinceMs) / 1000);
      done(null, facts.meta, facts.bytes);
    });
  }

  openStream(
    group: GroupId,
    pointer: CheckpointPointer,
    done: (error: Error | null, stream: CheckpointStream | null) => void,
  ): void {
    // Mark the file as in use now, so that it isn't deleted between opening and the first read.
    this.inUse.acquire(group, pointer.file);
    const release = (): void => {
      if (this.inUse.release(group, pointer.file)) this.discard(group, pointer.file);
    };
    openCheckpointStream(this.deps, this.pathOf(group, pointer), release, (error, stream) => {
      const wrong = stream && mismatch(group, pointer, stream.meta);
      if (!wrong) return done(error, stream);
      stream.release();
      done(wrong, null);
    });
  }

  receive(transfer: TransferIdentity, done: Received): void {
    const { group } = transfer;
    const { timers } = this.deps;
    if (!this.inUse.partials.isInUse(group)) return this.beginReceive(transfer, done);
    const replaced = this.nextTransfers.get(group);
    this.nextTransfers.set(group, { transfer, done });
    if (replaced !== undefined) {
      const error = new StorageError('ABORTED', 'replaced by another transfer for the same group');
      timers.soon(() => replaced.done(error, null));
    }
  }

  private beginReceive(transfer: TransferIdentity, done: Received): void {
    const { deps } = this;
    const { group } = transfer;
    const directory = this.inUse.directory(group);
    const temporary = partialName(transfer);
    const other = this.inUse.partials.use(group, temporary);
    this.inUse.beginFile(group, checkpointName(transfer.index, transfer.term));
    const onEnd = (end: ReceiverEnd): void => this.onReceiverEnd(transfer, end);
    const fail = (error: Error): void => {
      onEnd({ kind: 'failed', error });
      done(error, null);
    };
    const begin = (): void => {
      deps.files.open(`${directory}/${temporary}`, 'update', (error, file) => {
        if (error || !file)
          return fail(error ?? new StorageError('BAD_TRANSFER', 'the file could not be opened'));
        scanPrefix(file, deps, (scanError, prefix) => {
          if (scanError) return closeAfter(file, scanError, () => fail(scanError));
          // Resume after the valid part of what an earlier transfer wrote. That part never includes the footer, so it
          // must be shorter than the whole file (`transfer.bytes`). Otherwise it came from a different file.
          const usable = prefix.bytes < transfer.bytes ? prefix : { bytes: 0, crc: 0 };
          done(null, new FileReceiver({ ...deps, directory, temporary, transfer, onEnd }, file, usable));
        });
      });
    };
    this.prepareDirectory(group, (directoryError) => {
      if (directoryError) return fail(directoryError);
      if (other === null) begin();
      else this.removePartial(other, begin);
    });
  }

  private onReceiverEnd(transfer: TransferIdentity, end: ReceiverEnd): void {
    const { group, index } = transfer;
    const { partials } = this.inUse;
    if (end.kind === 'suspended') {
      const replaced = partials.keep(group, this.deps.clock.monoMs());
      if (replaced !== null) this.removePartial(replaced, () => undefined);
    } else {
      partials.forget(group);
      if (end.kind === 'failed' && !isAborted(end.error)) this.onFailure('receive', group, index, end.error);
    }
    const next = this.nextTransfers.get(group);
    if (next === undefined) return this.removeIfIdle(group);
    this.nextTransfers.delete(group);
    this.beginReceive(next.transfer, next.done);
  }

  discard(group: GroupId, file: string): void {
    if (!this.inUse.discard(group, file)) return;
    this.deps.files.remove(`${this.inUse.directory(group)}/${file}`, (error) => {
      if (error)
        this.deps.logger.warn('failed to delete a checkpoint', { group, file, error: error.message });
    });
  }

  dropOldPartials(): void {
    for (const partial of this.inUse.partials.takeOld(this.deps.clock.monoMs())) {
      this.removePartial(partial, () => undefined);
    }
  }

  /** Deletes a partially received file. If that fails, the next `prune` tries again. */
  private removePartial({ group, name }: PartialFile, done: () => void): void {
    this.deps.files.remove(`${this.inUse.directory(group)}/${name}`, (error) => {
      if (error)
        this.deps.logger.warn('failed to delete a partially received checkpoint', {
          group,
          name,
          error: error.message,
        });
      else this.partialsRemoved.inc();
      done();
    });
  }

  prune(group: GroupId, keep: readonly CheckpointPointer[], done: Done): void {
    const { files } = this.deps;
    const directory = this.inUse.directory(group);
    this.latestKeep.set(group, keep);
    files.list(directory, (error, names) => {
      // If the listings finish out of order, the older `keep` would delete the newest checkpoint.
      if (error || this.latestKeep.get(group) !== keep) return done(error);
      this.remove(directory, this.inUse.deletable(group, names, keep, this.deps.clock.monoMs()), done);
    });
  }

  findOldest(group: GroupId, done: (error: Error | null, index: LogIndex) => void): void {
    const { inUse } = this;
    this.deps.files.list(inUse.directory(group), (error, names) =>
      done(error, inUse.oldestIndex(group, names)),
    );
  }

  listGroups(done: (error: Error | null, groups: GroupId[]) => void): void {
    this.deps.files.list(`${this.deps.directory}/checkpoints`, (error, names) => {
      const groups = names.filter((name) => /^g\d+$/.test(name)).map((name) => Number(name.slice(1)));
      done(error, groups);
    });
  }

  removeAll(group: GroupId, done: Done): void {
    assert(!this.removals.has(group), `the checkpoints of group ${group} are already being removed`);
    this.removals.set(group, () => {
      this.inUse.forget(group);
      this.latestKeep.delete(group);
      const directory = this.inUse.directory(group);
      const { files } = this.deps;
      files.list(directory, (error, names) => {
        if (error) return done(error);
        // Remove the directory too. A retired shard's id is never reused, so its directory would otherwise stay
        // forever.
        runSteps(
          [(next) => this.remove(directory, names, next), (next) => files.removeDirectory(directory, next)],
          done,
        );
      });
    });
    this.removeIfIdle(group);
  }

  private removeIfIdle(group: GroupId): void {
    const remove = this.removals.get(group);
    if (remove === undefined || this.inUse.isBusy(group)) return;
    this.removals.delete(group);
    remove();
  }

  private remove(directory: string, names: readonly string[], done: Done): void {
    const { files } = this.deps;
    if (names.length === 0) return done(null);
    const removals = names.map((name) => (next: Done) => files.remove(`${directory}/${name}`, next));
    runSteps([...removals, (next) => files.syncDirectory(directory, next)], done);
  }

  private scan(
    group: GroupId,
    pointer: CheckpointPointer,
    loader: SnapshotLoader,
    timers: Timers,
    onProgress: OnProgress | undefined,
    done: (error: Error | null, facts: CheckpointInfo | null) => void,
  ): void {
    this.deps.files.open(this.pathOf(group, pointer), 'read', (openError, file) => {
      if (openError || !file) return done(asMissing(openError, pointer), null);
      const push = (chunk: Uint8Array, readBytes: number, fileBytes: number): void => {
        loader.push(chunk);
        onProgress?.(readBytes, fileBytes);
      };
      const paced: Timers = {
        after: (delayMs, run) => timers.after(delayMs, run),
        soon: (run) => timers.soon(() => void (loader.mustWait?.(run) === true || run())),
      };
      scanCheckpoint(file, { ...this.deps, timers: paced }, push, (error, facts) => {
        const wrong = facts && mismatch(group, pointer, facts.meta);
        closeAfter(file, error ?? wrong, (failure) => done(failure, failure ? null : facts));
      });
    });
  }

  /** Creates the group's directory and makes its directory entry durable. */
  private prepareDirectory(group: GroupId, done: Done): void {
    const { files, directory } = this.deps;
    runSteps(
      [
        (next) => files.makeDirectory(this.inUse.directory(group), next),
        (next) => files.syncDirectory(`${directory}/checkpoints`, next),
        (next) => files.syncDirectory(directory, next),
      ],
      done,
    );
  }

  private pathOf(group: GroupId, pointer: CheckpointPointer): string {
    return `${this.inUse.directory(group)}/${pointer.file}`;
  }

  private onFailure(operation: Operation, group: GroupId, index: LogIndex, error: Error): void {
    this.deps.metrics.counter('snapshots_failed_total', SNAPSHOTS_FAILED_HELP, { reason: operation }).inc();
    const code = 'code' in error && typeof error.code === 'string' ? error.code : 'INTERNAL';
    this.deps.logger.warn('checkpoint failed', { operation, group, index, code, error: error.message });
  }
}

/** Finishes the loader. A `RangeError` means that the state is corrupt. Other exceptions are bugs and are rethrown. */
function finishLoad(loader: SnapshotLoader): StorageError | null {
  try {
    loader.finish();
    return null;
  } catch (thrown) {
    if (!(thrown instanceof RangeError)) throw thrown;
    return asCorrupt(thrown);
  }
}

function asMissing(error: Error | null, { file }: CheckpointPointer): Error {
  if (error !== null && !('code' in error && error.code === 'ENOENT')) return error;
  return new StorageError('MISSING_CHECKPOINT', `checkpoint file ${file} is missing`);
}

/** Detects a file with the right name but another checkpoint's content, for example from a copied directory. */
function mismatch(group: GroupId, pointer: CheckpointPointer, meta: CheckpointMeta): StorageError | null {
  const { index, term } = pointer;
  if (meta.group === group && meta.index === index && meta.term === term) return null;
  return new StorageError(
    'FOREIGN_CHECKPOINT',
    `found a checkpoint for group ${meta.group} at ${meta.index}/${meta.term}, expected group ${group} at ${index}/${term}`,
  );
}

function isAborted(error: Error): boolean {
  return error instanceof StorageError && error.code === 'ABORTED';
}
