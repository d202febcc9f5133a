/**
 * Receives a Redis server's changes through keyspace notifications, for servers that reject PSYNC, as most managed
 * services do (docs/design/copies.md#notifications). Notifications are lost when the connection drops, so all keys
 * are compared after every connect. What the notifications don't account for is compared too: now and then while
 * following, and at once for a promotion.
 */
import { QuorateError } from '../../../foundation/base/errors/index.js';
import { durationText } from '../../text.js';
import { scopesText } from './notification-ledger.js';
import { NOTIFICATIONS_SETTING, NotificationStream, type Interval } from './notification-stream.js';
import { hasWrites, type Scope } from './server-activity.js';
import type { ServerFeed, ServerFeedDeps } from './server-feed.js';

/** Comparisons are at least this far apart, and take at most a tenth of the time. A class is doubted after as long. */
const RESCAN_MS_MIN = 30_000;
const RESCAN_FACTOR = 10;
const ENABLE = `set ${NOTIFICATIONS_SETTING} to EA, with CONFIG SET or in the managed service's parameters`;

interface Comparison {
  readonly scopes: ReadonlySet<Scope>;
  readonly beganMs: number;
  /** When it was last seen running. */
  runningMs: number;
  isRunning: boolean;
  /** The first one mostly writes, so its duration says little about the next one's. */
  readonly isFirst: boolean;
}

export class NotificationFeed implements ServerFeed {
  readonly position = null;
  completeAtMs = 0;
  /** The end of the last interval. It is ahead of `completeAtMs` while missed writes wait for a comparison. */
  private heardUpToMs = 0;
  private comparison: Comparison | null = null;
  private readonly announced = new Set<Scope>();

  private constructor(
    private readonly deps: ServerFeedDeps,
    private readonly stream: NotificationStream,
  ) {}

  /** With `--merge`, nothing can be compared, so it rejects with INVALID_ARGUMENT if notifications are known to be off. */
  static async open(deps: ServerFeedDeps): Promise<NotificationFeed> {
    const stream = await NotificationStream.open(deps.servers, deps.address);
    if (stream.setting !== null && !stream.ledger.isEnabled) {
      const problem = `${deps.address} has ${NOTIFICATIONS_SETTING} "${stream.setting}"`;
      if (!deps.mirror.target.isExclusive)
        throw new QuorateError('INVALID_ARGUMENT', `${problem}, so --merge cannot follow its changes`, {
          next: ENABLE,
        });
      deps.note(
        `${problem}, so the promotion will compare values while writes are paused; to avoid that, ${ENABLE}`,
      );
    }
    deps.mirror.onGroupsChanged();
    return new NotificationFeed(deps, stream);
  }

  run(): Promise<never> {
    const { mirror, signal } = this.deps;
    const onKey = (database: number, key: Uint8Array, isWrite: boolean): void => {
      if (mirror.onChanged(database, key) && isWrite) mirror.onWritten(this.heardUpToMs);
    };
    return this.stream.run({ onKey, onInterval: (interval) => this.onInterval(interval) }, () =>
      mirror.untilNotFull(signal),
    );
  }

  poll(): Promise<void> {
    return this.stream.poll();
  }

  private onInterval(interval: Interval): void {
    const { mirror } = this.deps;
    const { ledger } = this.stream;
    const { atMs, activity } = interval;
    if (activity.usedGroups) mirror.onGroupsChanged();
    this.watchComparison(atMs);
    this.noteWrites(interval);
    this.heardUpToMs = atMs;
    if (this.comparison === null || activity.isReplaced) this.compare(new Set(['all']), atMs);
    else if (!mirror.target.isExclusive) this.warnOfDoubts(interval);
    else if (activity.mayHideChanges) this.compare(new Set(['all']), atMs);
    else {
      this.announceMissed();
      const doubts = this.doubtsToCompare(this.comparison, atMs);
      if (doubts.size > 0) this.compare(doubts, atMs);
    }
    if (ledger.missed.size === 0) this.completeAtMs = atMs;
  }

  /** Tells a promotion about the writes that no notification has reported. */
  private noteWrites({ activity, isAccounted }: Interval): void {
    const { mirror, address } = this.deps;
    const isBlind = !activity.isCounted && activity.changes === 'unknown';
    if (isBlind && mirror.isCheckingAt(this.heardUpToMs)) {
      // The final comparison has begun. If every interval started another, the promotion would never end.
      this.stream.ledger.onCompared(new Set(['all']));
      const doubt = `${address} hides its statistics, so it is unknown whether it took writes during the final check`;
      return mirror.target.counts.setWarning(`statistics of ${address}`, doubt);
    }
    const { isReplaced, mayHideChanges, usedGroups, loadedLibraries } = activity;
    const isUnreported = !isAccounted || isReplaced || mayHideChanges || usedGroups || loadedLibraries;
    if (isUnreported && hasWrites(activity)) mirror.onWritten(this.heardUpToMs);
  }

  private doubtsToCompare({ beganMs, runningMs, isRunning, isFirst }: Comparison, atMs: number): Set<Scope> {
    const { mirror } = this.deps;
    const { ledger } = this.stream;
    if (mirror.isCheckingAt(atMs)) return ledger.doubtsSince(Infinity);
    const pauseMs = Math.max(RESCAN_MS_MIN, isFirst ? 0 : RESCAN_FACTOR * (runningMs - beganMs));
    return isRunning || atMs < runningMs + pauseMs ? new Set() : ledger.doubtsSince(atMs - RESCAN_MS_MIN);
  }

  /** A comparison that is running starts over, with both scopes. */
  private compare(doubts: ReadonlySet<Scope>, atMs: number): void {
    const { deps, comparison } = this;
    const scopes = comparison?.isRunning === true ? doubts.union(comparison.scopes) : doubts;
    this.stream.ledger.onCompared(scopes);
    this.comparison = {
      scopes,
      beganMs: atMs,
      runningMs: atMs,
      isRunning: true,
      isFirst: comparison === null,
    };
    deps.prune();
    if (scopes.has('keys') && !scopes.has('all')) deps.copyExpiries();
    deps.copyAll(
      scopes.has('all') ? undefined : [...scopes].filter((scope) => scope !== 'keys' && scope !== 'all'),
    );
  }

  private watchComparison(atMs: number): void {
    const { comparison, deps } = this;
    if (comparison?.isRunning !== true) return;
    comparison.runningMs = atMs;
    comparison.isRunning = deps.mirror.isScanning;
    if (!comparison.isRunning && !this.announced.isDisjointFrom(comparison.scopes))
      deps.note(`comparing ${scopesText(comparison.scopes)} took ${durationText(atMs - comparison.beganMs)}`);
  }

  private announceMissed(): void {
    const { deps, announced } = this;
    const scopes = this.stream.ledger.missed.difference(announced);
    if (scopes.size === 0) return;
    for (const scope of scopes) announced.add(scope);
    deps.note(
      `the notifications of ${deps.address} don't account for all of its writes: either those changed nothing, or their notifications are off. If that goes on, the promotion will compare ${scopesText(scopes)} while writes are paused. If you haven't yet, ${ENABLE}`,
    );
  }

  /** With `--merge`, a comparison would overwrite what clients have written to the target, probably for nothing. */
  private warnOfDoubts({ activity }: Interval): void {
    const { address, mirror } = this.deps;
    const { ledger } = this.stream;
    if (!activity.mayHideChanges && ledger.missed.size === 0) return;
    ledger.onCompared(new Set(['all']));
    const cause = activity.mayHideChanges
      ? `CONFIG or DEBUG was run on ${address}`
      : `the notifications of ${address} don't account for all of its writes`;
    mirror.target.counts.setWarning(
      'hidden changes',
      `${cause}, so some of its changes may not have been reported; if so, import again`,
    );
  }
}
