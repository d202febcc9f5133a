/**
 * Runs a continuous archive: a full backup, then a cut at each interval, and periodically a new full backup
 * (docs/design/copies.md#backups-and-the-archive). A cut is one log index per shard, which together form a consistent
 * state that can be restored.
 */
import { QuorateError } from '../../foundation/base/errors/index.js';
import { Backoff, META_GROUP } from '../../foundation/base/index.js';
import { isAccessError, orFailure, type AdminClient } from '../cluster.js';
import type { OnProgress } from '../progress.js';
import { lostFile, type BackupWriter } from './backup-writer.js';
import { ClusterCalls } from './cluster-calls.js';
import { beginBackup, TARGET_LENGTH_MAX, type BackupOptions, type BackupResult } from './create.js';
import { TargetError } from './errors.js';
import { cutIdOf, keysOf } from './manifest.js';

/**
 * Progress is reported rarely, because each report changes the cluster's metadata, and every such change is sent to all
 * nodes.
 */
const REPORT_MS = 60_000;
/** The maximum backoff after a failed backup, or after a cut that couldn't be written to the target. */
const RETRY_MS_MAX = 60_000;

export interface ArchiveOptions extends BackupOptions {
  /** Milliseconds between cuts. */
  readonly interval: number;
  /** Milliseconds between full backups. */
  readonly every: number;
}

export interface ArchivedCutSummary {
  readonly id: string;
  readonly cutMs: number;
  readonly pauseMs: number;
  readonly keys: number;
}

export interface ArchiveListener {
  isStopped(): boolean;
  readonly onProgress: OnProgress;
  /** Called once the cut can be restored. `backup` is set if the cut starts a new backup. */
  onCut(cut: ArchivedCutSummary, backup: BackupResult | null): void;
  /** Called after a failure. The archive keeps retrying. */
  onFailure(error: QuorateError): void;
}

/**
 * Runs the archive until it is stopped. Rejects only if access is denied at the start, because the user then most
 * likely passed the wrong credentials.
 */
export function runArchive(
  admin: AdminClient,
  options: ArchiveOptions,
  listener: ArchiveListener,
): Promise<void> {
  return new Archiver(admin, options, listener).run();
}

/** A backup to which cuts are added. */
interface OpenBackup {
  readonly calls: ClusterCalls;
  readonly writer: BackupWriter;
}

class Archiver {
  private current: OpenBackup | null = null;
  /** The next backup is written while cuts are still added to the current one, so that there is no gap between them. */
  private renewal: Promise<OpenBackup | null> | null = null;
  private isRenewalOver = false;
  private backupDueMs = 0;
  private reportDueMs = 0;
  private failures = 0;
  /**
   * How many cuts in a row couldn't be written to the target. Retries back off, because each attempt pauses writes and
   * may make a node write a checkpoint.
   */
  private rejectedCuts = 0;
  private isFirst = true;

  constructor(
    private readonly admin: AdminClient,
    private readonly options: ArchiveOptions,
    private readonly listener: ArchiveListener,
  ) {}

  async run(): Promise<void> {
    const { ports } = this.admin;
    while (!this.listener.isStopped()) {
      const beganMs = ports.monoMs();
      const hadBackup = this.current !== null;
      await this.renew();
      if (hadBackup && this.current !== null) await this.attempt(this.addCut(this.current));
      const waitMs = new Backoff(this.options.interval, RETRY_MS_MAX).delayMs(this.rejectedCuts);
      await ports.sleep(Math.max(0, beganMs + waitMs - ports.monoMs()));
    }
    await (await this.renewal)?.writer.close();
    await this.current?.writer.close();
  }

  private async renew(): Promise<void> {
    if (this.renewal === null && this.admin.ports.monoMs() >= this.backupDueMs) {
      this.isRenewalOver = false;
      this.renewal = this.attempt(this.begin());
      const onOver = (): void => void (this.isRenewalOver = true);
      void this.renewal.then(onOver, onOver);
    }
    if (this.renewal === null || (this.current !== null && !this.isRenewalOver)) return;
    const next = await this.renewal;
    this.renewal = null;
    this.isFirst = false;
    if (next === null) return;
    await this.current?.writer.close();
    this.current = next;
    this.rejectedCuts = 0;
  }

  private async begin(): Promise<OpenBackup> {
    const { admin, options, listener } = this;
    const beganMs = admin.ports.monoMs();
    try {
      const calls = await ClusterCalls.connect(admin);
      // From now on the cluster expects an archive, and fires its alert if no cut follows.
      if (this.current === null)
        await this.report(calls, '', (await calls.askLeader(META_GROUP, 'backupBegin', {})).nowMs);
      const { writer, result } = await beginBackup(calls, options, options.interval, listener.onProgress);
      const { id, cutMs, pauseMs, keys } = result.summary;
      this.failures = 0;
      this.backupDueMs = beganMs + options.every;
      listener.onCut({ id, cutMs, pauseMs, keys }, result);
      return { calls, writer };
    } catch (error) {
      this.backupDueMs =
        admin.ports.monoMs() + new Backoff(options.interval, RETRY_MS_MAX).delayMs(++this.failures);
      throw error;
    }
  }

  private async addCut({ calls, writer }: OpenBackup): Promise<void> {
    const { manifest, pauseMs } = await writer.addCut().catch((error: unknown) => {
      if (error instanceof TargetError) this.rejectedCuts++;
      throw error;
    });
    this.rejectedCuts = 0;
    const isReportDue = this.admin.ports.monoMs() >= this.reportDueMs;
    if (isReportDue && !(await writer.isIntact())) {
      await writer.close();
      this.current = null;
      this.backupDueMs = 0;
      throw lostFile(this.options.target, {
        message: `backup ${manifest.id} was removed, so a new backup is being started`,
      });
    }
    const id = cutIdOf(manifest);
    this.listener.onCut({ id, cutMs: manifest.cutMs, pauseMs, keys: keysOf(manifest) }, null);
    if (!isReportDue) return;
    await this.report(calls, id, manifest.cutMs);
    // Reload the node list, because nodes that have joined or restarted in the meantime must retain their logs too.
    await calls.reload(0);
    this.reportDueMs = this.admin.ports.monoMs() + REPORT_MS;
  }

  private async report(calls: ClusterCalls, id: string, cutMs: number): Promise<void> {
    const target = this.options.target.name.slice(0, TARGET_LENGTH_MAX);
    await calls.askLeader(META_GROUP, 'archiveProgress', { id, target, cutMs });
  }

  /** Returns null after a failure. */
  private async attempt<T>(work: Promise<T>): Promise<T | null> {
    const outcome = await orFailure(work);
    if (!QuorateError.is(outcome)) return outcome;
    if (this.isFirst && isAccessError(outcome)) throw outcome;
    this.listener.onFailure(outcome);
    return null;
  }
}
