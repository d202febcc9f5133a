/**
 * Detects that the data directory was removed or replaced while the node is running. Open files in a removed directory
 * still accept writes and fsyncs, but their data is gone after a restart. Without this check, the node would
 * acknowledge writes that aren't stored anywhere.
 *
 * At startup, the guard writes a file with a unique marker next to the log's files, and then checks it twice per
 * second. Only a missing file or a different marker triggers the guard. Other errors, such as too many open files, are
 * inconclusive.
 */
import { decodeUtf8, encodeUtf8 } from '../../foundation/base/index.js';
import type { CancelTimer, Done, Files, Timers } from '../../foundation/ports/index.js';
import { closeAfter, runSteps } from './atomic-file.js';

const POLL_MS = 500;
/**
 * Error codes that mean that the directory is gone: its path is now a file, or a network file system no longer has it.
 */
const GONE: ReadonlySet<unknown> = new Set(['ENOTDIR', 'ESTALE']);

export interface DirectoryGuardDeps {
  /** The directory that contains the log's files. */
  readonly directory: string;
  readonly files: Files;
  readonly timers: Timers;
  /** A value that is unique to this startup. */
  readonly mark: string;
}

export class DirectoryGuard {
  private cancelTimer: CancelTimer | null = null;
  private stopped = false;

  constructor(
    private readonly deps: DirectoryGuardDeps,
    private readonly onGone: () => void,
  ) {}

  /** Writes the marker and starts checking it. If the write fails, no checks are run. */
  start(done: Done): void {
    const { files, directory, mark } = this.deps;
    files.makeDirectory(directory, (directoryError) => {
      if (directoryError) return done(directoryError);
      files.open(this.path, 'create', (error, file) => {
        if (error || !file) return done(error);
        runSteps([(next) => file.write(0, encodeUtf8(mark), next)], (writeError) =>
          closeAfter(file, writeError, (failure) => {
            if (!failure) this.poll();
            done(failure);
          }),
        );
      });
    });
  }

  stop(): void {
    this.stopped = true;
    this.cancelTimer?.();
  }

  private get path(): string {
    return `${this.deps.directory}/PROCESS`;
  }

  private poll(): void {
    if (!this.stopped) this.cancelTimer = this.deps.timers.after(POLL_MS, () => this.check(), 'periodic');
  }

  /** Checks immediately. Used when a caller finds that a file is missing. */
  isGone(done: (isGone: boolean) => void): void {
    this.deps.files.readAll(this.path, (error, bytes) => {
      const found = bytes === null ? null : decodeUtf8(bytes);
      done(error === null ? found !== this.deps.mark : 'code' in error && GONE.has(error.code));
    });
  }

  private check(): void {
    this.isGone((isGone) => {
      if (this.stopped) return;
      if (isGone) this.onGone();
      else this.poll();
    });
  }
}
