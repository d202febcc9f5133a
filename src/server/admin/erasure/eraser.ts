/**
 * Erases deleted values from this node's files, for `erase.withinMs` and `quorate erase`
 * (docs/design/security.md#erasure). First each replica replaces its checkpoints (replica-erasure.ts). Then the files that
 * the replicas share, the log and the cold tier, are purged. No progress is stored, so a restarted node starts over.
 */
import {
  gather,
  META_GROUP,
  type GroupId,
  type MonoMs,
  type NodeId,
} from '../../../foundation/base/index.js';
import type { Dispatcher } from '../../gateway/index.js';
import type { Replica } from '../../../replication/group/index.js';
import { ShardReplica } from '../../../replication/shard-replica/index.js';
import { CheckpointQueue } from '../../../replication/host/index.js';
import { nameOf, type MemberContext, type Replied } from '../../../cluster/membership/index.js';
import type { Clock, Done, EraseRequest, NodeErasure } from '../../../foundation/ports/index.js';
import { clusterSettingsOf } from '../../../foundation/settings/index.js';
import type { BufferedColdStore } from '../../../replication/storage/index.js';
import { ReplicaErasure, type ReplicaErasureDeps } from './replica-erasure.js';

/** On request, a replica waits this long for retained values before it erases the others without them. */
const REQUEST_WAIT_MS = 3000;
/** Finished requests are forgotten once nobody has asked about them for this long. */
const REQUEST_KEPT_MS = 60_000;
const REQUESTS_MAX = 64;
const ID_LENGTH_MAX = 64;
/** The id of `rewriteFiles`, which no client can use. */
const REWRITE_ID = '';
/** The pause after a failed purge doubles, because even a failing purge may rewrite the whole log. */
const PURGE_RETRY_MS_MIN = 5000;
const PURGE_RETRY_MS_MAX = 300_000;
/** The pause stops growing at this part of `erase.withinMs`, so that a round has several attempts. */
const PURGE_RETRY_RATIO_MAX = 1 / 16;
const CALL_MS = 3000;
const LISTED_PREFIXES_MAX = 256;
const NO_PROGRESS = { replicas: 0, erasedReplicas: 0, detail: '', keptPrefixes: [] };

export interface EraserDeps extends MemberContext {
  readonly coldStore: BufferedColdStore;
  readonly dispatcher: Pick<Dispatcher, 'releaseReplies'>;
  readonly releaseReplies: () => void;
  readonly hasRoomFor: (bytes: number) => boolean;
  readonly isLoading: () => boolean;
}

export class Eraser {
  /** Values that were deleted before this time are to be erased. */
  private wantedMs: MonoMs = -Infinity;
  /** When each request arrived, by id. */
  private readonly requests = new Map<string, MonoMs>();
  private lastRequestMs: MonoMs = -Infinity;
  private lastAskedMs: MonoMs = -Infinity;
  private lastReleaseMs: MonoMs = -Infinity;
  /** The time from which `erase.withinMs` counts, or null while it is off. */
  private deadlineFromMs: MonoMs | null = null;
  private readonly replicas = new Map<Replica, ReplicaErasure>();
  private readonly replicaDeps: ReplicaErasureDeps;
  private readonly log = new Purge('rewriting the log', (done) => this.purgeLog(done));
  private readonly purges = [this.log, new Purge('rewriting the cold tier', (done) => this.purgeCold(done))];
  private readonly onRewritten: (() => void)[] = [];
  private isStopped = false;

  constructor(private readonly deps: EraserDeps) {
    this.replicaDeps = {
      ...deps,
      queue: new CheckpointQueue(),
      retentionWaitMs: () => this.retentionWaitMs,
      onPassEnded: () => this.schedulePurges(),
    };
    deps.metrics.gaugeValue(
      'erasure_overdue_seconds',
      'How far this node is behind `erase.withinMs` in erasing deleted values from its files (0 if it is on time or erasure is off)',
      () => Math.max(0, deps.clock.monoMs() - (this.deadlineFromMs ?? Infinity) - this.withinMs) / 1000,
    );
  }

  private get withinMs(): number {
    return clusterSettingsOf(this.deps.view.state).eraseWithinMs;
  }

  private get retentionWaitMs(): number {
    return Math.min(this.withinMs / 4, this.requests.size > 0 ? REQUEST_WAIT_MS : Infinity);
  }

  /** Values that were deleted before this time are in none of the node's files. */
  private get erasedUpToMs(): MonoMs {
    return Math.min(...this.purges.map((purge) => purge.erasedUpToMs));
  }

  /**
   * Replaces every checkpoint and log generation that an earlier process wrote, including the meta group's. `done` is
   * called when everything is replaced or blocked, unless the node stops first. Blocked work continues in the background.
   */
  rewriteFiles(done: () => void): void {
    this.onRewritten.push(done);
    this.addRequest(REWRITE_ID);
  }

  /** Handles the `erase` call. Unless another node forwarded it, it is passed on to all members. */
  handle(request: EraseRequest, reply: Replied<'erase'>): void {
    const { view, calls, nodeId } = this.deps;
    if (request.id === REWRITE_ID || request.id.length > ID_LENGTH_MAX)
      return reply(
        { code: 'INVALID_ARGUMENT', message: `id must have 1 to ${ID_LENGTH_MAX} characters` },
        null,
      );
    const ask = (node: NodeId, done: (row: NodeErasure) => void): void => {
      if (node === nodeId) return done(this.handleHere(request));
      calls.ask(node, 'erase', { ...request, forwarded: true }, CALL_MS, (failure, response) => {
        const detail = failure?.message ?? 'another node responds at its address';
        const row = response?.nodes.find((each) => each.node === node);
        done(row ?? { ...NO_PROGRESS, node, state: 'unreachable', detail });
      });
    };
    const members = view.state.nodes.filter(({ state }) => state !== 'removed').map(({ id }) => id);
    gather(request.forwarded === true ? [nodeId] : members, ask, (nodes) => reply(null, { nodes }));
  }

  private handleHere({ action, id }: EraseRequest): NodeErasure {
    const { nodeId: node, clock } = this.deps;
    if (action === 'start' && !this.requests.has(id)) this.addRequest(id);
    const sinceMs = this.requests.get(id);
    if (sinceMs === undefined) return { ...NO_PROGRESS, node, state: 'unknown' };
    this.poll((this.lastAskedMs = clock.monoMs()));
    const left = [...this.replicas].filter(([, { erasedUpToMs }]) => erasedUpToMs < sinceMs);
    const [detail = ''] = [
      ...left.map(([{ group }, { activity }]) => `${nameOf(group)}: ${activity}`),
      ...this.purges.filter(({ erasedUpToMs }) => erasedUpToMs < sinceMs).map(({ activity }) => activity),
    ];
    const { size: replicas } = this.replicas;
    const state = detail === '' ? 'erased' : 'erasing';
    const keptPrefixes = state === 'erased' ? this.keptPrefixes() : [];
    return { node, state, replicas, erasedReplicas: replicas - left.length, detail, keptPrefixes };
  }

  /** Links and automatic placements are derived from key names, and must outlast those keys for the script's next run. */
  private keptPrefixes(): string[] {
    const placed = this.deps.view.map.placements.list.filter(({ automatic }) => automatic !== undefined);
    const linked = [...this.replicas.keys()].flatMap((replica) =>
      replica instanceof ShardReplica ? replica.kv.links : [],
    );
    const prefixes = new Set(
      [...placed, ...linked.flatMap(({ parts }) => parts)].map(({ prefix }) => prefix),
    );
    prefixes.delete('');
    return prefixes.size > LISTED_PREFIXES_MAX
      ? [...[...prefixes].slice(0, LISTED_PREFIXES_MAX), '(and more)']
      : [...prefixes];
  }

  private addRequest(id: string): void {
    const { requests } = this;
    const nowMs = this.deps.clock.monoMs();
    const [oldest = id] = requests.keys();
    if (requests.size >= REQUESTS_MAX) requests.delete(oldest);
    requests.set(id, nowMs);
    this.wantedMs = this.lastRequestMs = this.lastAskedMs = nowMs;
    this.lastReleaseMs = -Infinity;
    for (const purge of this.purges) purge.retryMs = PURGE_RETRY_MS_MIN;
    this.schedulePurges(nowMs);
  }

  poll(nowMs: MonoMs): void {
    const { withinMs, requests } = this;
    if (this.isStopped || this.deps.isLoading()) return;
    this.deadlineFromMs =
      withinMs === Infinity ? null : Math.max(this.deadlineFromMs ?? nowMs, this.erasedUpToMs);
    const isAbandoned = requests.size > 0 && nowMs - this.lastAskedMs > REQUEST_KEPT_MS;
    if (isAbandoned && this.erasedUpToMs >= this.lastRequestMs && this.onRewritten.length === 0)
      requests.clear();
    if (withinMs === Infinity && requests.size === 0) return this.track([]);
    // A value that is deleted just after one round begins must be gone when the next round ends.
    if (nowMs - this.wantedMs >= withinMs / 2) {
      this.wantedMs = nowMs;
      this.schedulePurges(nowMs);
    }
    // Other nodes begin their rounds at other times, and may be waiting for this.
    if (nowMs - this.lastReleaseMs >= this.retentionWaitMs / 3) {
      this.lastReleaseMs = nowMs;
      this.deps.dispatcher.releaseReplies();
      this.deps.releaseReplies();
    }
    // The meta group has no values, so only a change of the encryption key rewrites its files.
    this.track(
      [...this.deps.host.all()].filter(({ group }) => group !== META_GROUP || requests.has(REWRITE_ID)),
    );
    let upToMs = this.wantedMs;
    let isSettled = true;
    for (const erasure of this.replicas.values()) {
      erasure.poll(this.wantedMs);
      upToMs = Math.min(upToMs, erasure.erasedUpToMs);
      isSettled &&= erasure.isSettled(this.wantedMs, nowMs);
    }
    for (const purge of this.purges)
      purge.startIfDue(this.deps.clock, isSettled ? 0 : withinMs / 2, upToMs, withinMs);
    if (isSettled && !this.log.isRunning) for (const done of this.onRewritten.splice(0)) done();
  }

  stop(): void {
    this.isStopped = true;
    this.track([]);
  }

  private track(replicas: readonly Replica[]): void {
    if (replicas.length + this.replicas.size === 0) return;
    const current = new Set(replicas);
    for (const [replica, erasure] of this.replicas) {
      if (current.delete(replica)) continue;
      erasure.stop();
      this.replicas.delete(replica);
      this.schedulePurges();
    }
    for (const replica of current) {
      this.replicas.set(replica, new ReplicaErasure(replica, this.replicaDeps));
      // A new replica may receive a snapshot and log entries with values that were deleted long ago.
      for (const purge of this.purges) purge.invalidate();
    }
  }

  private schedulePurges(nowMs = this.deps.clock.monoMs()): void {
    for (const purge of this.purges) purge.schedule(nowMs);
  }

  /** Fails if the node has data of a shard whose replica isn't running, because that data can't be rewritten. */
  private purgeLog(done: Done): void {
    const { store, host } = this.deps;
    const isLeftOver = (group: GroupId): boolean => group !== META_GROUP && host.replica(group) === null;
    const inLog = store.groups.find(isLeftOver);
    store.purge((purgeError) =>
      host.checkpoints.listGroups((listError, groups) => {
        const group = inLog ?? groups.find(isLeftOver);
        const what = `shard ${group} has data on this node, but no running replica`;
        done(purgeError ?? listError ?? (group === undefined ? null : new Error(what)));
      }),
    );
  }

  private purgeCold(done: Done): void {
    const { host, coldStore, hasRoomFor } = this.deps;
    const bytes = [...host.all()].reduce((sum, { size }) => sum + size.coldBytes, 0);
    coldStore.purge(() => hasRoomFor(bytes), done);
  }
}

/** Schedules the purges of files that all replicas share. */
class Purge {
  erasedUpToMs: MonoMs = -Infinity;
  isRunning = false;
  retryMs = PURGE_RETRY_MS_MIN;
  /** What `erasedUpToMs` becomes if the running purge succeeds. */
  private runningUpToMs: MonoMs = -Infinity;
  private dueSinceMs: MonoMs = Infinity;
  private failure: Error | null = null;

  constructor(
    private readonly name: string,
    private readonly run: (done: Done) => void,
  ) {}

  get activity(): string {
    return this.failure === null ? this.name : `${this.name}: ${this.failure.message}`;
  }

  schedule(atMs: MonoMs): void {
    this.dueSinceMs = Math.min(this.dueSinceMs, atMs);
  }

  invalidate(): void {
    this.erasedUpToMs = this.runningUpToMs = -Infinity;
  }

  /** Starts a purge that has been due for `delayMs`. The replicas have dropped what was deleted before `upToMs`. */
  startIfDue(clock: Clock, delayMs: number, upToMs: MonoMs, withinMs: number): void {
    if (this.isRunning || clock.monoMs() - this.dueSinceMs < delayMs) return;
    this.isRunning = true;
    this.dueSinceMs = Infinity;
    this.runningUpToMs = upToMs;
    this.run((error) => {
      this.isRunning = false;
      this.failure = error;
      if (error === null) this.erasedUpToMs = this.runningUpToMs;
      // The pause begins at the failure, which may come after most of the work.
      else this.schedule(clock.monoMs() + this.retryMs);
      const nextMs = Math.min(2 * this.retryMs, PURGE_RETRY_RATIO_MAX * withinMs, PURGE_RETRY_MS_MAX);
      this.retryMs = Math.max(PURGE_RETRY_MS_MIN, error === null ? 0 : nextMs);
    });
  }
}
