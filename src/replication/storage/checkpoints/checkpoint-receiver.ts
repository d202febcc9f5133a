/**
 * Receives a checkpoint file from another node. Chunks are appended to a temporary file whose name identifies the
 * transfer. The complete file gets its final name only if it has the announced CRC and passes the checks that are made
 * when a checkpoint is loaded. An out-of-order chunk is rejected and has no effect.
 *
 * If a transfer is interrupted, the file is kept, and the next transfer of the same file resumes after its valid
 * prefix. A complete file that fails verification is deleted, so that a corrupt prefix isn't resumed forever.
 */
import { assert } from '../../../foundation/base/index.js';
import type { Clock, Done, Files, OpenFile, Timers } from '../../../foundation/ports/index.js';
import type { CheckpointMeta, CheckpointPointer, CheckpointReceiver, TransferIdentity } from '../api.js';
import { StorageError } from '../errors.js';
import { checkpointName } from './checkpoint-files.js';
import { scanCheckpoint, type CheckpointInfo, type ScanDeps, type ValidPrefix } from './checkpoint-reader.js';
import { fsyncIncrementally, publish } from './checkpoint-writer.js';

export interface ReceiverDeps extends ScanDeps {
  readonly files: Files;
  readonly clock: Clock;
  readonly directory: string;
  readonly temporary: string;
  readonly transfer: TransferIdentity;
  /** Called exactly once, when the file is no longer in use. */
  readonly onEnd: (end: ReceiverEnd) => void;
}

export type ReceiverEnd =
  /** The file has its final name. */
  | { readonly kind: 'published' }
  /** The transfer was interrupted, and the file keeps its temporary name. */
  | { readonly kind: 'suspended' }
  /** The transfer failed, and the file was deleted. */
  | { readonly kind: 'failed'; readonly error: Error };

export class FileReceiver implements CheckpointReceiver {
  position: number;
  private readonly file: OpenFile;
  private crc: number;
  private busy = false;
  private copied = new Uint8Array(0);
  private state: 'open' | 'finishing' | 'ended' = 'open';
  private suspended = false;
  private unwanted = false;
  private isClosed = false;

  constructor(
    private readonly deps: ReceiverDeps,
    file: OpenFile,
    prefix: ValidPrefix,
  ) {
    this.file = fsyncIncrementally(file);
    this.position = prefix.bytes;
    this.crc = prefix.crc;
  }

  write(offset: number, bytes: Uint8Array, done: Done): void {
    assert(!this.busy, 'got a checkpoint chunk while another is being written');
    const rejection = this.rejectionOf(offset, bytes.length);
    if (rejection) {
      this.deps.timers.soon(() => done(rejection));
      return;
    }
    const copy = this.copy(bytes);
    this.position += copy.length;
    this.crc = this.deps.crc32(copy, this.crc);
    this.busy = true;
    this.file.write(offset, copy, (error) => {
      this.busy = false;
      if (this.suspended) this.close(error);
      done(error ?? (this.suspended ? aborted() : null));
    });
  }

  finish(
    done: (error: Error | null, pointer: CheckpointPointer | null, meta: CheckpointMeta | null) => void,
  ): void {
    assert(!this.busy, 'checkpoint finished while a chunk is being written');
    assert(this.state === 'open', `checkpoint receiver is ${this.state}`);
    this.state = 'finishing';
    const fail = (error: Error): void => {
      this.drop(error);
      done(error, null, null);
    };
    this.verify((error, facts) => {
      if (error || !facts) return fail(error ?? new StorageError('CORRUPT_CHECKPOINT', 'nothing was read'));
      const { meta } = facts;
      const file = checkpointName(meta.index, meta.term);
      this.isClosed = true;
      this.file.close((closeError) => {
        if (closeError) return fail(closeError);
        publish(this.deps.files, { ...this.deps, file }, (publishError) => {
          if (publishError) return fail(publishError);
          this.state = 'ended';
          this.deps.onEnd({ kind: 'published' });
          done(null, { index: meta.index, term: meta.term, file }, meta);
        });
      });
    });
  }

  /** Copies into a reused buffer, which is safe because only one chunk is written at a time. */
  private copy(bytes: Uint8Array): Uint8Array {
    if (bytes.length > this.copied.length) this.copied = new Uint8Array(bytes.length);
    this.copied.set(bytes);
    return this.copied.subarray(0, bytes.length);
  }

  suspend(): void {
    if (this.state !== 'open' || this.suspended) return; // a complete file continues to be verified
    this.suspended = true;
    if (!this.busy) this.close(null); // otherwise close after the current write
  }

  discard(): void {
    this.unwanted = true;
    this.suspend();
  }

  private rejectionOf(offset: number, length: number): StorageError | null {
    const reject = (what: string): StorageError => new StorageError('BAD_TRANSFER', what);
    if (this.state !== 'open' || this.suspended) return aborted();
    if (offset !== this.position) return reject(`got a chunk at offset ${offset}, expected ${this.position}`);
    const { bytes } = this.deps.transfer;
    if (offset + length > bytes)
      return reject(`chunk ends at ${offset + length}, beyond the announced ${bytes} bytes`);
    return null;
  }

  private verify(done: (error: Error | null, facts: CheckpointInfo | null) => void): void {
    const { bytes, crc, group, index, term } = this.deps.transfer;
    if (this.position !== bytes || this.crc !== crc) {
      const what = `received ${this.position} of ${bytes} bytes with CRC ${this.crc}, expected CRC ${crc}`;
      this.deps.timers.soon(() => done(new StorageError('BAD_TRANSFER', what), null));
      return;
    }
    this.file.sync((syncError) => {
      if (syncError) return done(syncError, null);
      const { clock, timers } = this.deps;
      scanCheckpoint(
        this.file,
        { ...this.deps, timers: throttledTimers(clock, timers) },
        null,
        (error, facts) => {
          if (error || !facts) return done(error, null);
          const { meta } = facts;
          if (meta.group === group && meta.index === index && meta.term === term) return done(null, facts);
          const what =
            `received a checkpoint for group ${meta.group} at ${meta.index}/${meta.term}, ` +
            `but expected group ${group} at ${index}/${term}`;
          done(new StorageError('BAD_TRANSFER', what), null);
        },
      );
    });
  }

  private close(error: Error | null): void {
    if (error !== null || this.unwanted) return this.drop(error ?? aborted());
    this.state = 'ended';
    this.file.close(() => this.deps.onEnd({ kind: 'suspended' }));
  }

  /** Deletes the file. Errors are ignored, since `prune` deletes leftovers. */
  private drop(error: Error): void {
    this.state = 'ended';
    const { files, directory, temporary, onEnd } = this.deps;
    const remove = (): void =>
      files.remove(`${directory}/${temporary}`, () => onEnd({ kind: 'failed', error }));
    if (this.isClosed) remove();
    else this.file.close(remove);
  }
}

function aborted(): StorageError {
  return new StorageError('ABORTED', 'the checkpoint transfer was aborted');
}

/** Milliseconds of pause per millisecond of throttled work. */
const PAUSE_MS = 3;

/**
 * Returns timers that throttle long-running work on a node that is serving clients. They pause between slices of the
 * work so that it uses at most a quarter of the event loop. On a two-core machine, verifying and loading a shard at
 * full speed would slow down every client.
 *
 * Each call to `soon` ends one slice and starts the next after a pause.
 */
export function throttledTimers(clock: Clock, timers: Timers): Timers {
  let sinceMs = clock.monoMs();
  return {
    after: (delayMs, run) => timers.after(delayMs, run),
    soon: (run) => {
      timers.after((clock.monoMs() - sinceMs) * PAUSE_MS, () => {
        sinceMs = clock.monoMs();
        run();
      });
    },
  };
}
