/**
 * Monitors the data directory. It checks that the disk has free space, that the directory is still the one that was
 * opened, and that the FORMAT file has the cluster's version.
 */
import type { NodePorts } from '../../foundation/ports/index.js';
import { isError } from '../../foundation/base/index.js';
import type { ErrorReason, Fatal } from '../../foundation/base/index.js';
import type { NodeSettings } from '../../foundation/settings/index.js';
import { DirectoryGuard } from './directory-guard.js';
import { DiskGuard } from './disk-guard.js';
import { StorageError } from './errors.js';
import { raiseFormat } from './format-file.js';

const NO_RESERVE: NodeSettings['disk'] = { reserveRatio: 0, reserveBytes: 0 };

export interface DataDirectoryDeps {
  readonly ports: NodePorts;
  readonly settings: NodeSettings;
  /** Randomly generated at each node start. */
  readonly nonce: string;
  readonly fatal: Fatal;
  /** Called when free disk space falls below the reserve. */
  readonly onLow: () => void;
  /** Called once the FORMAT file durably has this cluster version. */
  readonly onFormatRaised: (clusterVersion: number) => void;
}

export class DataDirectory {
  private readonly space: DiskGuard;
  private readonly presence: DirectoryGuard;
  private stopped = false;
  /** The version that the FORMAT file should have. */
  private formatVersion = 0;
  private isRaisingFormat = false;

  constructor(private readonly deps: DataDirectoryDeps) {
    const { ports, settings, nonce, fatal, onLow } = deps;
    const { logger, files, timers, metrics } = ports;
    const directory = settings.data;
    const disk = settings.storage === 'memory' ? NO_RESERVE : settings.disk;
    const ballastBytes = settings.storage === 'memory' ? 0 : settings.internal.ballastBytes;
    this.space = new DiskGuard({ directory, files, timers, logger, metrics, disk, ballastBytes }, (state) => {
      if (state === 'low') onLow();
    });
    metrics.gaugeValue(
      'storage_in_memory',
      '1 if the node runs with `--storage memory`, so it keeps nothing on disk and restarts as a new node',
      () => (settings.storage === 'memory' ? 1 : 0),
    );
    this.presence = new DirectoryGuard({ directory: `${directory}/log`, files, timers, mark: nonce }, () => {
      const gone = this.goneError();
      fatal('disk', gone.message, gone);
    });
  }

  /** Checks whether a disk error means that the whole directory is gone. `done` gets null if it still exists. */
  explain(cause: unknown, done: (gone: StorageError | null) => void): void {
    const isMissing = isError(cause) && /ENOENT|No such file/.test(cause.message);
    if (isMissing) this.presence.isGone((isGone) => done(isGone ? this.goneError() : null));
    else done(null);
  }

  private goneError(): StorageError {
    const what = `the data directory ${this.deps.settings.data} was removed or replaced while the node was running`;
    return new StorageError('DIRECTORY_GONE', what);
  }

  start(): void {
    const { logger } = this.deps.ports;
    this.space.start((error) => {
      if (error !== null) logger.warn('free disk space is unknown', { error: String(error) });
    });
    this.presence.start((error) => {
      if (error !== null)
        logger.warn("can't monitor the data directory for removal", { error: String(error) });
    });
  }

  stop(): void {
    this.stopped = true;
    this.space.stop();
    this.presence.stop();
  }

  /** Why client writes are rejected, or null if there is space for them. */
  readonly writeRejection = (): ErrorReason | null => (this.space.state === 'low' ? 'DISK_FULL' : null);

  readonly hasRoomFor = (bytes: number): boolean => this.space.hasSpaceFor(bytes);

  /**
   * Deletes the ballast, a file that only reserves disk space, so that the next start has space to truncate the log.
   */
  giveUpBallast(done: () => void): void {
    this.space.giveUpBallast(done);
  }

  /** Writes the cluster version to FORMAT, so that an older build rejects the directory before it opens anything. */
  raiseFormat(clusterVersion: number): void {
    if (clusterVersion <= this.formatVersion) return;
    this.formatVersion = clusterVersion;
    if (this.isRaisingFormat) return;
    this.isRaisingFormat = true;
    const { ports, settings, fatal } = this.deps;
    raiseFormat(ports.files, settings.data, clusterVersion, (error) => {
      this.isRaisingFormat = false;
      if (this.stopped) return;
      if (error !== null) {
        fatal('disk', 'failed to write the FORMAT file', error);
        return;
      }
      this.deps.onFormatRaised(clusterVersion);
      const { formatVersion } = this;
      if (formatVersion === clusterVersion) return;
      this.formatVersion = clusterVersion;
      this.raiseFormat(formatVersion);
    });
  }
}
