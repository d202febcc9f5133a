/**
 * Keeps a cluster in sync as a read-only copy of Redis or of another cluster. Promoting the cluster (promote.ts) ends the
 * copying and makes it writable (docs/design/copies.md#following-a-source). Here, "follower" means the process that copies, not
 * a Raft follower. It reports its progress to the cluster. After a failure, it resumes from the last position that is
 * known to be applied.
 */
import { ERROR_REASONS, QuorateError } from '../foundation/base/errors/index.js';
import { BulkClient, type CacheClient } from '../client/index.js';
import { usageError, type AdminClient } from './cluster.js';
import {
  Claim,
  claimOptionsOf,
  FOLLOWING,
  Promoted,
  REPORT_MS,
  withBulk,
  type ClaimOptions,
  type CopyOptions,
} from './copies/claim.js';
import { ClusterSource } from './copies/cluster-source.js';
import { Mirror, runMirror, type Source } from './copies/mirror.js';
import { PromotionRequests } from './copies/promotion-requests.js';
import { copyNoteOf, isoTimeOf, setCopiedUpTo, setCopyNote } from './copies/read-only.js';
import { RedisSource, type RedisServer } from './copies/redis/redis-source.js';
import { CopyCounts, type CopySummary } from './copies/copy-counts.js';
import { HistoryLost, historyLostWithChoices, LOST_HISTORY } from './copies/source-history.js';
import { StateFile } from './copies/state-file.js';
import { notesTo, reporting, type OnProgress, type Status } from './progress.js';
import { splitAhead, type ExpectedData } from './split-ahead.js';
import { mayRetry } from './retries.js';

const POLL_MS = 50;

const RETRY_MS = 2000;
/**
 * A smaller change of the clocks' offset may come from drift, and doesn't justify copying everything again. A jump of the
 * source's clock is noticed only when the follower reconnects.
 */
const CLOCK_JUMP_MS_MIN = 2000;

export interface FollowResult {
  readonly summary: CopySummary & {
    readonly source: string;
    readonly promoted: boolean;
    /** The time up to which the source has been copied, in ISO 8601. Null if the first copy hasn't finished. */
    readonly copiedUpTo: string | null;
  };
  /** True if the command was interrupted and left the cluster read-only. */
  readonly staysReadOnly: boolean;
}

interface FollowOptions {
  /** Where to save the position. Returns null to not save it. */
  stateFileOf(clusterId: string): string | null;
}

/** Follows a Redis server until the cluster is promoted, or the caller interrupts. */
export async function followRedis(
  admin: AdminClient,
  options: FollowOptions &
    CopyOptions & { readonly source: RedisServer; readonly onSkipped?: (line: string) => void },
  onProgress: OnProgress,
): Promise<FollowResult> {
  const claimOptions = claimOptionsOf(options);
  const note = notesTo(onProgress);
  const source = new RedisSource(
    { ...options.source, follows: true, timeoutMs: admin.timeoutMs },
    { sleep: admin.ports.sleep, note },
  );
  const counts = new CopyCounts(options.onSkipped, note);
  const expected = await source.verify(claimOptions);
  return withBulk(admin, (bulk) =>
    follow(
      { admin, bulk, source, counts, onProgress, measure: () => Promise.resolve(expected) },
      { ...options, ...claimOptions },
    ),
  );
}

/** Follows another Quorate cluster until this one is promoted, or the caller interrupts. */
export function followCluster(
  admin: AdminClient,
  options: FollowOptions & { readonly replace?: boolean; connectToSource(): Promise<CacheClient> },
  onProgress: OnProgress,
): Promise<FollowResult> {
  return withBulk(admin, async (bulk) => {
    const client = await options.connectToSource();
    try {
      const from = new BulkClient(client);
      if (from.clusterId === bulk.clusterId)
        throw usageError(
          'a cluster cannot follow itself',
          'select the destination cluster with --context or --endpoint',
        );
      const note = notesTo(onProgress);
      const source = new ClusterSource({ bulk: from, sleep: admin.ports.sleep, note });
      const advice =
        'check that you selected the destination cluster and not the source; --replace deletes the keys in the destination';
      const measure = (): Promise<ExpectedData[]> =>
        source.measure(bulk.placements).catch((error: unknown) => {
          if (!QuorateError.is(error)) throw error;
          note(`adding no shards first, because the source's size is unknown: ${error.message}`);
          return [];
        });
      const deps = { admin, bulk, source, counts: new CopyCounts(undefined, note), onProgress, measure };
      return await follow(deps, { ...options, ...claimOptionsOf(options), advice });
    } finally {
      await client.close();
    }
  });
}

async function follow(
  deps: Pick<FollowingDeps, 'admin' | 'source' | 'counts'> & {
    readonly bulk: BulkClient;
    /** Returns the source's size. */
    measure(): Promise<readonly ExpectedData[]>;
    readonly onProgress: OnProgress;
  },
  { choice, prefixes, mode, advice, stateFileOf }: FollowOptions & Omit<ClaimOptions, 'reason'>,
): Promise<FollowResult> {
  const { admin, bulk, source, counts, onProgress } = deps;
  const note = notesTo(onProgress);
  const stateFile = new StateFile(mode === 'merge' ? null : stateFileOf(bulk.clusterId), note, choice);
  const reason = `${FOLLOWING}${source.name} until it is promoted`;
  const claim = new Claim(admin, bulk, { choice, prefixes, mode, advice, reason, follows: source.name });
  const stop = async (lost: HistoryLost): Promise<HistoryLost> => {
    await storeStop(admin, claim, stopReasonOf(lost), note);
    return historyLostWithChoices(source.name);
  };
  await claim.check();
  if (claim.history === LOST_HISTORY) {
    const lost = historyLostWithChoices(source.name);
    // The previous follower may have died before it stored the reason.
    if (claim.isResumed) await storeStopReason(admin, stopReasonOf(lost));
    throw lost;
  }
  if (claim.history !== null)
    await source.continueFrom(claim.history).catch(async (error: unknown) => {
      throw error instanceof HistoryLost ? await stop(error) : error;
    });
  if (!claim.isResumed) await splitAhead(admin, await deps.measure(), onProgress);

  const following = new Following({
    ...deps,
    claim,
    stateFile,
    note,
    wallMs: () => bulk.wallMs,
    syncClock: () => bulk.syncClock(),
  });
  let promoted: boolean;
  try {
    promoted = await reporting(
      admin.ports,
      onProgress,
      () => following.status(),
      (signal) => following.run(signal),
    );
  } catch (error) {
    if (error instanceof HistoryLost && claim.token !== 0) throw await stop(error);
    const explained = await claim.explain(error);
    if (claim.isUnused && claim.former === null) stateFile.remove();
    throw explained;
  }
  return {
    summary: {
      source: source.name,
      promoted,
      copiedUpTo: isoTimeOf(following.completeAtMs),
      ...counts.summary(),
    },
    staysReadOnly: !promoted && claim.token !== 0,
  };
}

/**
 * Stores that following has stopped, and why, because nobody may be watching the process. Does nothing if the cluster
 * has been promoted, or has another writer.
 *
 * Retries while the cluster is unavailable. A restarted follower might not see the loss, because the stored history is
 * behind the copy, or because the source has since merged the shard that lost data.
 */
async function storeStop(
  admin: AdminClient,
  claim: Claim,
  stop: string,
  note: (line: string) => void,
): Promise<void> {
  await claim.endReports();
  for (let isFirst = true; ; isFirst = false) {
    try {
      if (!(await claim.isHeld())) return;
      await setCopyNote(admin, 'history', LOST_HISTORY);
      return await storeStopReason(admin, stop);
    } catch (error) {
      if (!QuorateError.is(error)) throw error;
      const warning = `${stop}, but the cluster hasn't stored that (${error.message}). Don't restart this command: it could delete keys that the source has lost`;
      if (isFinal(error)) return note(warning);
      if (isFirst) note(`${warning}; retrying`);
      await admin.ports.sleep(RETRY_MS);
    }
  }
}

/**
 * Every step of a copy can be repeated, so only a definite rejection can be final. `READ_ONLY` isn't, because the next attempt
 * stores a new token.
 */
function isFinal(error: QuorateError): boolean {
  return ERROR_REASONS[error.code].definite && !mayRetry(error) && error.code !== 'READ_ONLY';
}

function stopReasonOf({ message }: HistoryLost): string {
  return `following has stopped because ${message}`;
}

async function storeStopReason(admin: AdminClient, reason: string): Promise<void> {
  const earlier = await copyNoteOf(admin, 'problems');
  if (earlier?.startsWith(reason) !== true)
    await setCopyNote(admin, 'problems', earlier === null ? reason : `${reason}; ${earlier}`);
}

export interface FollowingDeps {
  readonly admin: AdminClient;
  readonly source: Source;
  readonly claim: Claim;
  readonly counts: CopyCounts;
  note(line: string): void;
  readonly stateFile: StateFile;
  /** The current time on the clock that the source's timestamps use. */
  wallMs(): number;
  /** See `BulkClient.syncClock`. */
  syncClock(): Promise<number>;
}

/** The cluster's clock or this process' has jumped, so recent expiries were converted by a wrong offset. */
class ClockJumped extends Error {}

/**
 * Copies the source's changes with a `Mirror` until the cluster is promoted or the caller interrupts. Reports progress
 * to the user and to the cluster, and after a failure restarts from the last confirmed position.
 */
class Following {
  /**
   * The cluster has all writes up to this time, in milliseconds since the epoch. 0 until this run has a complete copy.
   */
  completeAtMs = 0;
  private position: unknown = null;
  private mirror: Mirror | null = null;
  /** The problems that were last reported to the cluster. Undefined before the first report. */
  private reportedProblems: string | null | undefined;

  constructor(private readonly deps: FollowingDeps) {}

  /** Resolves once the cluster has been promoted. */
  async run(signal: AbortSignal): Promise<void> {
    const { admin, claim, stateFile, note } = this.deps;
    if (claim.isResumed) this.position = stateFile.positionOf(claim.former?.writer ?? 0);
    let lastFailure = '';
    for (;;) {
      try {
        await this.attempt(signal);
      } catch (error) {
        if (error instanceof Promoted) return;
        if (error instanceof ClockJumped) {
          note("the cluster's clock or this machine's has jumped, so all keys are being copied again");
          this.position = null;
          continue;
        }
        if (signal.aborted || !QuorateError.is(error) || isFinal(error) || this.mirror === null) throw error;
        if (error.code === 'READ_ONLY' && claim.token === 0) throw error;
        // The writer token lets this process write to the read-only cluster. READ_ONLY means that the token is no
        // longer valid. The error isn't reported here, because the next attempt finds out why.
        const isUpdate = error.message !== lastFailure || this.mirror.applied !== null;
        if (error.code !== 'READ_ONLY' && isUpdate) note(`${error.message}; retrying`);
        lastFailure = error.message;
        this.position = this.mirror.applied?.position ?? this.position;
        this.mirror.applied = null;
        if (error.code !== 'READ_ONLY') await admin.ports.sleep(RETRY_MS);
        signal.throwIfAborted();
      }
    }
  }

  status(): Status {
    const { keys, bytes, deleted } = this.deps.counts;
    const kind =
      this.completeAtMs === 0 ? 'copying' : this.mirror?.isScanning === true ? 'copying again' : 'following';
    return { kind, keys, bytes, deleted, lagMs: Math.max(0, this.deps.wallMs() - this.completeAtMs) };
  }

  private async attempt(signal: AbortSignal): Promise<void> {
    const { admin, source, claim, counts } = this.deps;
    const mirror = new Mirror(source, await claim.renew(counts), admin.ports.sleep, () =>
      claim.storeHistory(source.history),
    );
    this.mirror = mirror;
    if (claim.token !== 0) this.storePosition(claim.token, this.position);
    await runMirror(source, mirror, this.position, signal, (ended) => this.report(mirror, ended));
  }

  /**
   * Saves no position if there are skipped keys or warnings, because only this process knows about them. A restart then
   * copies everything again, and rediscovers them.
   */
  private storePosition(token: number, position: unknown): void {
    this.deps.stateFile.store(token, this.deps.counts.isComplete ? position : null);
  }

  /** Reports progress to the cluster periodically, and answers `promote` requests. */
  private async report(mirror: Mirror, ended: AbortSignal): Promise<void> {
    const { admin, claim, note, source, counts } = this.deps;
    const { ports } = admin;
    const { token } = claim;
    const requests = new PromotionRequests(this.deps, mirror);
    let dueMs = 0;
    for (; !ended.aborted; await ports.sleep(POLL_MS)) {
      const { applied } = mirror;
      const isFirst = applied !== null && this.completeAtMs === 0;
      if (isFirst) await mirror.betweenWrites(() => claim.checkWritten(counts));
      this.completeAtMs = applied?.completeAtMs ?? this.completeAtMs;
      const report = async (): Promise<void> => {
        dueMs = ports.monoMs() + REPORT_MS;
        if (applied !== null) this.storePosition(token, applied.position);
        await this.reportToCluster(applied?.completeAtMs ?? null);
        if (Math.abs(await this.deps.syncClock()) >= CLOCK_JUMP_MS_MIN) throw new ClockJumped();
      };
      try {
        if (token !== 0 && (isFirst || ports.monoMs() >= dueMs)) await report();
        if (token !== 0) await requests.advance(applied?.completeAtMs ?? 0, report);
      } catch (error) {
        // Keep copying while the meta group is unavailable.
        if (!QuorateError.is(error) || isFinal(error)) throw error;
      }
      if (isFirst) {
        const state = counts.isComplete
          ? 'the copy is complete'
          : `the copy is incomplete: ${counts.problemsText()}`;
        note(`${state}; following ${source.name} until ${token === 0 ? 'Ctrl-C' : '`quorate promote`'}`);
      }
    }
  }

  /**
   * First stores the problems (skipped keys and warnings), and then the time up to which the source has been copied. In
   * the opposite order, the cluster could briefly show an incomplete copy as complete.
   */
  private async reportToCluster(completeAtMs: number | null): Promise<void> {
    const { admin, claim, counts, source } = this.deps;
    await claim.verify();
    await claim.storeHistory(source.history);
    if (completeAtMs === null)
      return this.completeAtMs === 0 ? claim.reportProgress(counts, source.expectedKeys) : undefined;
    const problems = counts.problemsText();
    if (problems !== this.reportedProblems) {
      this.reportedProblems = undefined;
      await claim.report('problems', problems);
      this.reportedProblems = problems;
    }
    await setCopiedUpTo(admin, completeAtMs);
  }
}
