/**
 * A node's monitoring service (docs/operations/monitoring.md). It records events, samples keys, and handles the calls
 * in monitor.proto by querying all nodes. Reads and writes never wait for any of this.
 */
import { decodeLatin1, gather, type GroupId, type MonoMs, type NodeId } from '../../foundation/base/index.js';
import type { Replica } from '../../replication/group/index.js';
import { highestScores, type ReportedReads } from '../../shard/kv/index.js';
import type { MetaState } from '../../cluster/meta/index.js';
import type { ControlMethods, EventsRequest, TopKeysRequest } from '../../foundation/ports/index.js';
import type { RoleChange } from '../../replication/raft/index.js';
import { noLeaderOf, type NodeService, type Replied } from '../../cluster/membership/index.js';
import { adviceFor } from './advice.js';
import { estimateSlotSizes } from './slot-sizes.js';
import { KeySampling, NodeStats, type NodeStatsDeps } from './node-stats.js';
import { BigKeys, TOP_KEYS_MAX, type BigKeysDeps } from './big-keys.js';
import { joinClients, joinSlotLoads, joinSlowCommands, joinTopKeys, type Replies } from './cluster-stats.js';
import {
  AlertEvents,
  MemberEvents,
  NodeEvents,
  stoppingText,
  type AlertEventsDeps,
  type MemberEventsDeps,
  type NodeEventsDeps,
} from './event-sources.js';
import { handleEvents, EventSender, type EventReaderDeps, type EventSenderDeps } from './event-log.js';
import { EvictedKeys } from './evicted-keys.js';
import { LimitMeter, type LimitMeterDeps } from './limit-meter.js';
import { assignShards, joinPrefixes, PrefixMeter, type PrefixMeterDeps } from './prefix-stats.js';
import { linksOf, neededSlotsOf, ShardMeter, type ShardUsageDeps } from './shard-usage.js';
import { joinTransactions, TransactionWatch, type TransactionWatchDeps } from './transaction-watch.js';

const CALL_MS = 3000;
/** A starting application waits for hot keys, and can do without those of a node that hangs. */
const POPULAR_KEYS_MS = 1000;
const POPULAR_KEYS_MAX = 1000;

export type MonitorDeps = EventSenderDeps &
  EventReaderDeps &
  NodeEventsDeps &
  MemberEventsDeps &
  AlertEventsDeps &
  BigKeysDeps &
  PrefixMeterDeps &
  LimitMeterDeps &
  ShardUsageDeps &
  TransactionWatchDeps &
  Omit<NodeStatsDeps, 'sampling' | 'bigKeys' | 'limitMeter' | 'shards' | 'transactions'> & {
    readonly leaderOf: (group: GroupId) => NodeId;
  };

type Surveyed =
  | 'topKeys'
  | 'popularKeys'
  | 'slowCommands'
  | 'clients'
  | 'slotLoad'
  | 'prefixes'
  | 'transactions'
  | 'usage';
type Request<M extends Surveyed> = ControlMethods[M]['request'];
type Response<M extends Surveyed> = ControlMethods[M]['response'];

export class Monitor implements NodeService {
  readonly sender: EventSender;
  readonly figures: NodeStats;
  readonly shards: ShardMeter;
  readonly evictedKeys: EvictedKeys;
  private readonly nodeEvents: NodeEvents;
  private readonly sampling: KeySampling;
  private readonly bigKeys: BigKeys;
  private readonly prefixMeter: PrefixMeter;
  private readonly transactionWatch: TransactionWatch;
  private readonly polled: readonly { poll(nowMs: MonoMs): void }[];

  constructor(private readonly deps: MonitorDeps) {
    const limitMeter = new LimitMeter(deps);
    const sampling = (this.sampling = new KeySampling(deps));
    const bigKeys = (this.bigKeys = new BigKeys(deps));
    const shards = (this.shards = new ShardMeter(deps, sampling.sampler));
    const transactions = (this.transactionWatch = new TransactionWatch(deps));
    this.figures = new NodeStats({ ...deps, sampling, bigKeys, limitMeter, shards, transactions });
    this.prefixMeter = new PrefixMeter(deps, sampling);
    this.evictedKeys = new EvictedKeys(deps, sampling.sampler);
    this.nodeEvents = new NodeEvents(deps);
    this.sender = new EventSender(deps);
    const watchers = [this.nodeEvents, new MemberEvents(deps), new AlertEvents(deps)];
    this.polled = [sampling, this.evictedKeys, shards, limitMeter, transactions, ...watchers, this.sender];
    deps.access.control.onLoginRejected = (user, { protocol, address }) => {
      const who = user === '' ? 'an unknown user' : `user ${user}`;
      deps.events.record('login_rejected', `a login by ${who} from ${address} (${protocol}) was rejected`);
    };
  }

  onMap(state: MetaState): void {
    this.sampling.onMap(state);
    this.prefixMeter.onMap(state);
  }

  onRole(replica: Replica, change: RoleChange): void {
    this.nodeEvents.onRole(replica, change);
  }

  poll(nowMs: MonoMs): void {
    for (const part of this.polled) part.poll(nowMs);
  }

  /**
   * Called when shutdown begins. Sends the node's last events without waiting. The shutdown itself is recorded here
   * only in a single-node cluster. In a larger one, the meta group's leader records it.
   */
  onLeaving(): void {
    const { nodeId, view, events } = this.deps;
    if (view.map.nodes.length === 1) events.record('node_stopping', stoppingText(nodeId));
    this.nodeEvents.recordLeaderChanges();
    this.sender.send();
  }

  stop(): void {
    this.bigKeys.stop();
  }

  events(request: EventsRequest, reply: Replied<'events'>): void {
    handleEvents(this.deps, request, reply);
  }

  topKeys({ limit, withBigKeys, forwarded }: TopKeysRequest, reply: Replied<'topKeys'>): void {
    const request = { limit: TOP_KEYS_MAX, withBigKeys, forwarded: true };
    const here = (done: (own: Response<'topKeys'>) => void): void => this.figures.topKeys(withBigKeys, done);
    this.survey('topKeys', forwarded ? null : request, here, (all) =>
      reply(null, joinTopKeys(all, Math.min(limit || 20, TOP_KEYS_MAX))),
    );
  }

  /** The cluster's most read keys with this prefix. The caller must check that its user may read the prefix. */
  hotKeys(prefix: Uint8Array, done: (keys: Uint8Array[]) => void): void {
    this.survey(
      'popularKeys',
      { prefix },
      (reply) => reply(this.popularKeys(prefix)),
      ({ replies }) => {
        const scores = replies.flatMap(({ keys }) =>
          keys.map(({ key, score }) => [decodeLatin1(key), score] as const),
        );
        done(highestScores(scores, POPULAR_KEYS_MAX).map(({ key }) => key));
      },
      POPULAR_KEYS_MS,
    );
  }

  popularKeys(prefix: Uint8Array): Response<'popularKeys'> {
    return { keys: this.sampling.sampler.popularKeys(prefix, POPULAR_KEYS_MAX) };
  }

  onNearHits(prefix: Uint8Array, keys: readonly Uint8Array[]): void {
    if (this.sampling.isOn) this.sampling.sampler.addNearHits(prefix, keys);
  }

  onReportedReads(reads: ReportedReads): void {
    if (this.sampling.isOn) this.sampling.sampler.addReported(reads);
  }

  slowCommands(asked: Request<'slowCommands'>, reply: Replied<'slowCommands'>): void {
    const limit = Math.min(asked.limit || 50, 1000);
    this.survey(
      'slowCommands',
      asked.forwarded ? null : { limit, forwarded: true },
      (done) => done(this.figures.slowCommands(limit)),
      (all) => reply(null, joinSlowCommands(all, limit)),
    );
  }

  clients(asked: Request<'clients'>, reply: Replied<'clients'>): void {
    const limit = Math.min(asked.limit || 200, 10_000);
    this.survey(
      'clients',
      asked.forwarded ? null : { limit, forwarded: true },
      (done) => done(this.figures.clients()),
      (all) => reply(null, joinClients(all, limit)),
    );
  }

  slotLoad({ sinceMs, forwarded }: Request<'slotLoad'>, reply: Replied<'slotLoad'>): void {
    this.survey(
      'slotLoad',
      forwarded ? null : { sinceMs, forwarded: true },
      (done) => done(this.figures.slotLoad(sinceMs)),
      (all) => reply(null, joinSlotLoads(all)),
    );
  }

  prefixes({ forwarded, assignedShards }: Request<'prefixes'>, reply: Replied<'prefixes'>): void {
    if (forwarded) return reply(null, this.prefixMeter.report(assignedShards));
    const { nodeId, view, leaderOf, liveness } = this.deps;
    const assigned = assignShards(view.state, leaderOf, (node) => liveness.isAlive(node));
    this.survey(
      'prefixes',
      (node) => ({ forwarded: true, assignedShards: assigned.get(node) ?? [] }),
      (done) => done(this.prefixMeter.report(assigned.get(nodeId) ?? [])),
      (all) => reply(null, joinPrefixes(all, assigned)),
    );
  }

  transactions({ forwarded }: Request<'transactions'>, reply: Replied<'transactions'>): void {
    this.survey(
      'transactions',
      forwarded ? null : { forwarded: true },
      (done) => done(this.transactionWatch.reply()),
      (all) => reply(null, joinTransactions(all)),
    );
  }

  /**
   * Reports the size and load of a shard's slots. Only the shard's leader responds, because the other replicas don't
   * know the load.
   */
  slotUsage(group: GroupId, reply: Replied<'slotUsage'>): void {
    const { host, view } = this.deps;
    const replica = host.shard(group);
    if (replica?.serves !== true) return reply(noLeaderOf(group), null);
    const slots = estimateSlotSizes(replica.kv, view.map.placements);
    const [links, neededSlots] = [linksOf(replica), neededSlotsOf(replica)];
    reply(null, { slots, slotUses: this.figures.slotUses(), links, neededSlots });
  }

  advice(reply: Replied<'advice'>): void {
    this.survey(
      'usage',
      { shardsOnly: false },
      (done) => done(this.figures.usage()),
      ({ replies, silentNodes }) => reply(null, { ...adviceFor(replies, this.deps.view.state), silentNodes }),
    );
  }

  /** Collects this node's response and, unless `request` is null, the responses of all other reachable members. */
  private survey<M extends Surveyed>(
    method: M,
    request: Request<M> | ((node: NodeId) => Request<M>) | null,
    here: (done: (own: Response<M>) => void) => void,
    done: (all: Replies<Response<M>>) => void,
    timeoutMs = CALL_MS,
  ): void {
    const { nodeId, view, calls, liveness } = this.deps;
    const others = view.state.nodes.filter(({ id, state }) => id !== nodeId && state !== 'removed');
    const nodes = [nodeId, ...(request === null ? [] : others.map(({ id }) => id))];
    const ask = (node: NodeId, reply: (response: Response<M> | null) => void): void => {
      if (node === nodeId || request === null) here(reply);
      else if (!liveness.isAlive(node)) reply(null);
      else
        calls.ask(
          node,
          method,
          typeof request === 'function' ? request(node) : request,
          timeoutMs,
          (_, response) => reply(response),
        );
    };
    gather(nodes, ask, (responses) =>
      done({
        replies: responses.filter((response) => response !== null) as [Response<M>],
        silentNodes: nodes.filter((_, i) => responses[i] === null).sort((a, b) => a - b),
      }),
    );
  }
}
