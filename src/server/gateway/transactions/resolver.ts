/**
 * Finishes abandoned cross-shard transactions in the shards that this node leads
 * (docs/design/transactions.md#recovery). A transaction first prepares its part in each shard, which locks
 * the keys. It commits by storing a commit record in one shard, called its primary. If a part stays prepared for too long,
 * the resolver asks the primary for the outcome. A timeout alone never releases a lock.
 */
import {
  assert,
  ByteWriter,
  type GroupId,
  type MapVersion,
  type MonoMs,
} from '../../../foundation/base/index.js';
import type { ShardReplica } from '../../../replication/shard-replica/index.js';
import { encodeFinish, encodeResolveTransaction, Tag } from '../../../shard/protocol/index.js';
import type { CommitRecord, PreparedPart, ShardTransactions } from '../../../shard/kv/index.js';
import type { ShardMap } from '../../../foundation/topology/index.js';
import type { BusyShards } from '../busy-shards.js';
import type { GatewayMetrics } from '../gateway-metrics.js';
import { internalClient, Request } from '../request.js';
import { FINISH_MS, type TransactionCoordinator } from './coordinator.js';
import type { SubmitStep } from './step-runner.js';

/** How long a leader waits for a transaction's coordinator before resolving the transaction itself. */
export const RESOLVE_AFTER_MS = 1500;
/**
 * How long a new leader waits for the coordinator of a part that it has inherited. That part has already held its locks
 * during the election, and a node that fails is often both the leader and the coordinator.
 */
const INHERITED_RESOLVE_AFTER_MS = RESOLVE_AFTER_MS / 3;
const POLL_MS = 100;
/** A prepared part that reaches this age wasn't resolved on the first try, and is reported as stuck. */
const STUCK_AFTER_MS = 2 * RESOLVE_AFTER_MS;

export interface ResolverDeps {
  readonly replicas: () => Iterable<Pick<ShardReplica, 'group' | 'serves' | 'kv'>>;
  readonly map: () => ShardMap;
  readonly now: () => MonoMs;
  readonly submit: SubmitStep;
  readonly coordinator: Pick<TransactionCoordinator, 'forgetSoon'>;
  readonly busy: BusyShards;
  readonly metrics: GatewayMetrics;
}

/** One shard's prepared part of a transaction whose primary shard hasn't responded. */
export interface StuckPart {
  readonly shard: GroupId;
  readonly part: PreparedPart;
  /** How long this leader has been tracking the part. */
  readonly ageMs: number;
}

/** A prepared part or commit record in a shard that this node leads. */
interface Watched {
  readonly shard: GroupId;
  readonly sinceMs: MonoMs;
  readonly dueMs: MonoMs;
  readonly part: PreparedPart | null;
  isAsking: boolean;
}

export class TransactionResolver {
  private watched = new Map<string, Watched>();
  /** The replicas that didn't lead at the last poll. */
  private readonly followers = new WeakSet<object>();
  private resolved = { committed: 0, aborted: 0 };
  private polledAtMs: MonoMs = -Infinity;

  constructor(private readonly deps: ResolverDeps) {}

  stuck(): StuckPart[] {
    const nowMs = this.deps.now();
    return [...this.watched.values()].flatMap(({ shard, part, sinceMs }) =>
      part !== null && nowMs - sinceMs >= STUCK_AFTER_MS ? [{ shard, part, ageMs: nowMs - sinceMs }] : [],
    );
  }

  /** Returns how many parts this node has resolved since the last call. */
  takeResolved(): { readonly committed: number; readonly aborted: number } {
    const { resolved } = this;
    this.resolved = { committed: 0, aborted: 0 };
    return resolved;
  }

  /** Resolves the transactions that are overdue, and retries requests that failed. */
  poll(): void {
    const nowMs = this.deps.now();
    if (nowMs - this.polledAtMs < POLL_MS) return;
    this.polledAtMs = nowMs;
    const former = this.watched;
    if (former.size > 0) this.watched = new Map();
    for (const replica of this.deps.replicas()) {
      const { group, serves, kv } = replica;
      const isNewLeader = serves && this.followers.delete(replica);
      if (!serves) this.followers.add(replica);
      else if (kv.transactions.isUsed) this.pollShard(group, isNewLeader, kv.transactions, former, nowMs);
    }
  }

  private pollShard(
    shard: GroupId,
    isNewLeader: boolean,
    transactions: ShardTransactions,
    former: ReadonlyMap<string, Watched>,
    nowMs: MonoMs,
  ): void {
    const dueOf = (key: string, part: PreparedPart | null): Watched | null => {
      const known = former.get(key);
      // Each round of `prepare` requests replaces the part. A new part shows that the node running the transaction is
      // alive, and so does that node's announcement that it is waiting. The timeout then restarts.
      const isWaiting = part !== null && known?.isAsking !== true && this.deps.busy.isWaiting(part.id);
      const dueMs = nowMs + (isNewLeader && !isWaiting ? INHERITED_RESOLVE_AFTER_MS : RESOLVE_AFTER_MS);
      const watched =
        known?.part === part && !isWaiting ? known : { shard, sinceMs: nowMs, dueMs, part, isAsking: false };
      this.watched.set(key, watched);
      return watched.isAsking || nowMs < watched.dueMs ? null : watched;
    };
    for (const [key, part] of transactions.prepared) {
      const watched = dueOf(`${shard} part ${key}`, part);
      if (watched !== null) this.resolve(watched, part);
    }
    for (const [key, record] of transactions.commits) {
      const watched = dueOf(`${shard} commit ${key}`, null);
      if (watched !== null) this.finishAll(watched, record);
    }
  }

  private resolve(watched: Watched, { id, primary, mapVersion }: PreparedPart): void {
    const finish = (isCommitted: boolean): void =>
      this.ask(
        watched,
        [watched.shard],
        (w) => encodeFinish(w, id, isCommitted),
        Tag.ok,
        () => {
          const outcome = isCommitted ? 'committed' : 'aborted';
          this.deps.metrics.transactionsResolved(outcome).inc();
          this.resolved[outcome]++;
        },
      );
    // A shard is retired (removed from the map) only when it has no commit records. So if the primary is retired, this
    // transaction didn't commit.
    if (this.isRetired(primary, mapVersion)) finish(false);
    else
      this.ask(
        watched,
        [primary],
        (w) => encodeResolveTransaction(w, id),
        Tag.int,
        (lastByte) => finish(lastByte === 1),
      );
  }

  private finishAll(watched: Watched, { id, participants, mapVersion }: CommitRecord): void {
    const forget = (): void => this.deps.coordinator.forgetSoon(watched.shard, id);
    const shards = participants.filter((shard) => !this.isRetired(shard, mapVersion));
    if (shards.length === 0) forget();
    else this.ask(watched, shards, (w) => encodeFinish(w, id, true), Tag.ok, forget);
  }

  private isRetired(shard: GroupId, knownAt: MapVersion): boolean {
    const map = this.deps.map();
    return map.version >= knownAt && map.shard(shard) === null;
  }

  /**
   * Sends a request to each shard. If every result has the type `tag`, calls `then` with the last byte of the last
   * result.
   */
  private ask(
    watched: Watched,
    shards: readonly GroupId[],
    encode: (w: ByteWriter) => void,
    tag: Tag,
    then: (lastByte: number) => void,
  ): void {
    const { submit, now } = this.deps;
    const w = new ByteWriter(32);
    encode(w);
    let missing = shards.length;
    let hasFailed = false;
    const onResult = (_token: number, bytes: Uint8Array, start: number, end: number): void => {
      hasFailed ||= bytes[start] !== tag;
      if (--missing > 0) return;
      watched.isAsking = false;
      if (!hasFailed) then(bytes[end - 1] as number);
    };
    assert(!watched.isAsking && shards.length > 0, 'a transaction is being resolved twice, or in no shard');
    watched.isAsking = true;
    const client = internalClient(onResult);
    for (const shard of shards) submit(client, Request.of(w.view(), now() + FINISH_MS).toShard(shard));
  }
}
