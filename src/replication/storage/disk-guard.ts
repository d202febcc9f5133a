/**
 * Monitors free space on the data directory's disk, so that the node rejects writes before the disk is full. It also
 * maintains a ballast file, which is filled with zeros. If the disk fills up anyway, the ballast is deleted to free
 * enough space for log truncation and a restart.
 *
 * The state is `low` when free space is below the reserve, which is max(reserveRatio of the disk, reserveBytes). The
 * ballast is created only if free space exceeds the reserve by twice the ballast's size, so creating it never makes the
 * state `low`.
 */
import { assert, type MetricsRegistry } from '../../foundation/base/index.js';
import type { CancelTimer, Done, Files, Logger, OpenFile, Timers } from '../../foundation/ports/index.js';
import { closeAfter, runSteps } from './atomic-file.js';

export type DiskState = 'ok' | 'low';

const POLL_MS = 1_000;
const BALLAST_CHUNK_BYTES = 1024 * 1024;

export interface DiskGuardDeps {
  readonly directory: string;
  readonly files: Files;
  readonly timers: Timers;
  readonly logger: Logger;
  readonly metrics: MetricsRegistry;
  readonly disk: {
    readonly reserveRatio: number;
    readonly reserveBytes: number;
  };
  readonly ballastBytes: number;
}

export class DiskGuard {
  state: DiskState = 'ok';
  freeBytes = 0;
  totalBytes = 0;
  private cancelTimer: CancelTimer | null = null;
  private checking = false;
  private stopped = false;
  /** Set by `giveUpBallast`. The ballast isn't recreated until the next startup. */
  private gaveUp = false;

  constructor(
    private readonly deps: DiskGuardDeps,
    private readonly onChange: (state: DiskState) => void,
  ) {
    deps.metrics.gaugeValue(
      'disk_free_bytes',
      "Free space on the data directory's disk.",
      () => this.freeBytes,
    );
    deps.metrics.gaugeValue(
      'disk_reserve_bytes',
      'Free disk space below which this node rejects client writes',
      () => this.reserve(),
    );
  }

  /**
   * Checks the disk, creates the ballast, and then checks the disk every second. Calls `done` once the state is
   * known.
   */
  start(done: Done): void {
    this.check((error) => {
      if (error) return done(error);
      this.maybeCreateBallast(() => {
        if (!this.stopped) this.poll();
        done(null); // if the ballast couldn't be created, the node runs without it
      });
    });
  }

  /** Checks the disk now. An error leaves the state unchanged. */
  check(done: Done): void {
    this.deps.files.space(this.deps.directory, (error, freeBytes, totalBytes) => {
      if (this.stopped) return done(null);
      if (error) {
        this.deps.logger.warn('could not determine free disk space', { error: error.message });
        return done(error);
      }
      this.freeBytes = freeBytes;
      this.totalBytes = totalBytes;
      this.become(freeBytes < this.reserve() ? 'low' : 'ok');
      done(null);
    });
  }

  /** Whether this many bytes can be written without using the reserve. Returns true while free space is unknown. */
  hasSpaceFor(bytes: number): boolean {
    return this.totalBytes === 0 || this.freeBytes - bytes >= this.reserve();
  }

  /** Deletes the ballast, which frees space for the writes needed to recover from a full disk. */
  giveUpBallast(done: Done): void {
    this.gaveUp = true;
    const { files, directory } = this.deps;
    runSteps(
      [(next) => files.remove(this.ballastPath(), next), (next) => files.syncDirectory(directory, next)],
      done,
    );
  }

  stop(): void {
    this.stopped = true;
    this.cancelTimer?.();
  }

  private reserve(): number {
    return Math.max(this.deps.disk.reserveRatio * this.totalBytes, this.deps.disk.reserveBytes);
  }

  private poll(): void {
    const run = (): void => {
      assert(!this.checking, 'a disk check is already in progress');
      this.checking = true;
      this.check(() => {
        this.checking = false;
        if (!this.stopped) this.poll();
      });
    };
    this.cancelTimer = this.deps.timers.after(POLL_MS, run, 'periodic');
  }

  private become(state: DiskState): void {
    if (state === this.state) return;
    this.state = state;
    const facts = { state, freeBytes: this.freeBytes, reserveBytes: this.reserve() };
    if (state === 'low') this.deps.logger.error('disk space is low', facts);
    else this.deps.logger.info('disk space is no longer low', facts);
    this.onChange(state);
  }

  private ballastPath(): string {
    return `${this.deps.directory}/ballast`;
  }

  private maybeCreateBallast(done: () => void): void {
    const { files, logger } = this.deps;
    const { ballastBytes } = this.deps;
    if (ballastBytes === 0 || this.gaveUp) return done();
    files.open(this.ballastPath(), 'update', (openError, file) => {
      if (openError || !file) return done();
      file.size((sizeError, bytes) => {
        const isFull = !sizeError && bytes >= ballastBytes;
        const hasRoom = this.freeBytes >= this.reserve() + 2 * ballastBytes;
        if (isFull) return closeAfter(file, null, () => done());
        if (!hasRoom) return closeAfter(file, null, () => files.remove(this.ballastPath(), () => done()));
        this.fill(file, bytes, (error) => {
          if (!error) return done();
          logger.warn('could not create the ballast file', { error: error.message });
          files.remove(this.ballastPath(), () => done());
        });
      });
    });
  }

  /** Writes zeros instead of just extending the file, because a sparse file reserves no space. */
  private fill(file: OpenFile, from: number, done: Done): void {
    const zeros = new Uint8Array(Math.min(BALLAST_CHUNK_BYTES, this.deps.ballastBytes));
    const next = (position: number): void => {
      const left = this.deps.ballastBytes - position;
      if (left <= 0 || this.gaveUp) return file.sync((error) => closeAfter(file, error, done));
      file.write(position, zeros.subarray(0, Math.min(left, zeros.length)), (error) => {
        if (error) closeAfter(file, error, done);
        else next(position + zeros.length);
      });
    };
    next(from);
  }
}
