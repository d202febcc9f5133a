/**
 * Handles local replicas whose state machine threw an exception (docs/design/raft.md#apply-failures). If it threw
 * during a read, the replica is reloaded. If it threw while applying an entry, the replica halts: it discards its state
 * machine, but keeps taking part in Raft, until one of the following happens.
 *
 *   Another replica has applied the entry   This replica is fenced (marked as suspect) and rebuilt from a snapshot.
 *   An operator skips the failing request   The replica is reloaded.
 *   The node restarts                       The replica is reloaded once the meta group has registered the restart.
 *
 * A replica also halts if this node is too small for a request (docs/design/memory.md#small-machines). If that request
 * was in the log when the node started, and the replica can't be rebuilt, the node exits and says what it needs.
 *
 * Invariant: once a replica has reported its halt, an operator may rely on that report to skip the request. So the
 * replica doesn't retry the entry until it has seen every such skip. Otherwise, it could apply a request that the other
 * replicas skip.
 *
 * Format of the halts on disk: u8 1 | (u32 group | u32 replica | u64 index | u64 term | u32 position + 1)…
 */
import {
  ByteReader,
  ByteWriter,
  type Counter,
  type Fatal,
  type GroupId,
  type MetricsRegistry,
  type MonoMs,
  type ReplicaId,
} from '../../foundation/base/index.js';
import type { HaltReport } from '../coordinator/index.js';
import type { Halt, Replica } from '../../replication/group/index.js';
import type { Host } from '../../replication/host/index.js';
import { isSkipped, knowsStart } from '../meta/index.js';
import type { ControlClient, EventRecorder, Instance } from '../../foundation/ports/index.js';
import type { LogStore, RecoveredGroup } from '../../replication/storage/index.js';
import {
  askStatuses,
  type ClusterView,
  type NodeCalls,
  type NodeStatus,
  type ReplicaStatus,
} from '../membership/index.js';
import type { Lifecycle } from './lifecycle.js';
import type { ReplicaChecks } from './replica-checks.js';

const VALUE_HALTS = 'halts';
const VERSION = 1;
/** Time between surveys of the other replicas. */
const SURVEY_MS = 500;
const MARK_MS = 5_000;
const CHECKPOINT_MS = 60_000;

export interface HaltedReplicasDeps {
  readonly self: Instance;
  readonly host: Host;
  readonly store: LogStore;
  readonly view: Pick<ClusterView, 'state'>;
  readonly calls: NodeCalls;
  readonly controlClient: ControlClient;
  readonly lifecycle: Pick<Lifecycle, 'reload'>;
  readonly checks: Pick<ReplicaChecks, 'fenceHere'>;
  readonly events: EventRecorder;
  readonly metrics: MetricsRegistry;
  readonly fatal: Fatal;
}

interface HaltRecord {
  readonly replica: ReplicaId;
  readonly halt: Halt;
  state: HaltReport['state'];
  /** The replica threw even though the request had already been skipped, so a reload won't help. */
  readonly wasSkipped: boolean;
  /** The last survey found no replica that applied the entry. */
  blocksShard?: boolean;
}

export class HaltedReplicas {
  private readonly records: Map<GroupId, HaltRecord>;
  /** Groups whose leader is writing a checkpoint at this node's request. */
  private readonly checkpointing = new Set<GroupId>();
  private readonly failures: Readonly<Record<'apply' | 'read', Counter>>;
  private nextSurveyMs: MonoMs = 0;
  private isSurveying = false;
  private isStopped = false;

  constructor(private readonly deps: HaltedReplicasDeps) {
    const { store, metrics } = deps;
    this.records = decodeHalts(store.recovered.values.get(VALUE_HALTS));
    const counter = (during: string): Counter =>
      metrics.counter('replica_failures_total', 'Exceptions thrown by shard state machines', { during });
    this.failures = { apply: counter('apply'), read: counter('read') };
    metrics.gauge('replica_halted', '1 for each replica on this node that failed to apply a log entry', () =>
      this.halted().map(([{ group }, { halt }]) => ({
        labels: { shard: String(group), entry: String(halt.index) },
        value: 1,
      })),
    );
  }

  /** The stored halt, if any, for a replica that is being loaded. */
  haltOf({ group, replica, suspect }: RecoveredGroup): Halt | null {
    const record = this.records.get(group);
    return record?.replica === replica && suspect === null ? record.halt : null;
  }

  reportOf(replica: Replica): HaltReport | undefined {
    const record = this.records.get(replica.group);
    return replica.halt === null || record === undefined
      ? undefined
      : { ...record.halt, state: record.state };
  }

  /** Shards that can't serve clients because no replica applied the entry. They may still have a (halted) leader. */
  blockedShards(): GroupId[] {
    return this.halted().flatMap(([{ group }, { blocksShard }]) => (blocksShard === true ? [group] : []));
  }

  /** Called when the state machine throws. `halt` is null if it was running a read. */
  onFailure(replica: Replica, halt: Halt | null): void {
    const { view, events, lifecycle } = this.deps;
    const { group, id } = replica;
    // A group of two has no majority without this replica, so it can't replace it.
    const { voters } = replica.configuration;
    if (halt !== null && voters.length <= 2 && voters.includes(id) && this.refusesToStart(replica, halt))
      return;
    this.failures[halt === null ? 'read' : 'apply'].inc();
    const what =
      halt === null ? 'failed during a read and is being reloaded' : `halted at entry ${halt.index}`;
    events.record('replica_failed', `a replica of shard ${group} ${what}`, { shard: group });
    if (halt !== null) {
      const wasSkipped = isSkipped(view.state, { group, ...halt });
      this.records.set(group, { replica: id, halt, state: 'halted', wasSkipped });
      this.save();
    }
    lifecycle.reload(replica);
  }

  /** Ends the node if it is too small for the log that it started with. */
  private refusesToStart({ group, id }: Replica, { index, neededBytes }: Halt): boolean {
    const found = this.deps.store.recovered.groups.find((one) => one.group === group && one.replica === id);
    if (neededBytes === undefined || index > (found?.lastIndex ?? 0)) return false;
    this.deps.fatal(
      'usage',
      `this node has too little memory to replay a script or transaction in the log of shard ${group} (entry ${index}), and ` +
        `can't get a snapshot instead. Start it with ${neededBytes / 1024 ** 2} MiB for each process. To return to the ` +
        'smaller size afterward, first run `quorate shard checkpoint all`',
    );
    return true;
  }

  /**
   * Marks abandoned replicas as suspect. A replica is abandoned if it was unreachable when an operator skipped a
   * request. It may have applied that request, unlike the other replicas.
   */
  onMap(): void {
    const { host, view } = this.deps;
    for (const { group, index, abandoned } of view.state.skipped ?? []) {
      const replica = host.replica(group);
      if (replica === null || replica.suspect !== null || !abandoned.includes(replica.id)) continue;
      replica.markSuspect(`it was abandoned when a request in entry ${index} was skipped`);
      host.wake();
    }
  }

  poll(nowMs: MonoMs): void {
    this.onMap();
    this.forgetRebuilt();
    for (const [replica, record] of this.halted()) this.reloadIfDue(replica, record);
    if (!this.isSurveying && nowMs >= this.nextSurveyMs) this.survey(nowMs);
  }

  stop(): void {
    this.isStopped = true;
  }

  private halted(): [Replica, HaltRecord][] {
    return [...this.records].flatMap(([group, record]): [Replica, HaltRecord][] => {
      const replica = this.deps.host.replica(group);
      return replica === null || replica.halt === null || replica.suspect !== null ? [] : [[replica, record]];
    });
  }

  private save(): void {
    this.deps.store.putNodeValue(VALUE_HALTS, encodeHalts(this.records));
  }

  private forgetRebuilt(): void {
    for (const group of this.records.keys()) {
      if (this.deps.host.replica(group)?.halt !== null) continue;
      this.records.delete(group);
      this.save();
    }
  }

  private reloadIfDue(replica: Replica, { halt, state, wasSkipped }: HaltRecord): void {
    const { self, view, lifecycle } = this.deps;
    const { group } = replica;
    const isDue =
      state === 'retrying'
        ? knowsStart(view.state, self)
        : !wasSkipped && isSkipped(view.state, { group, ...halt });
    if (!isDue || replica.hasReady || replica.isInstalling) return;
    this.records.delete(group);
    this.save();
    lifecycle.reload(replica);
  }

  // ---- rebuilding from a replica that applied the entry -------------------------------------------------------------

  private survey(nowMs: MonoMs): void {
    const { host, view, controlClient } = this.deps;
    const halted = this.halted();
    if (halted.length === 0) return;
    this.nextSurveyMs = nowMs + SURVEY_MS;
    this.isSurveying = true;
    const homes = new Set(
      halted.flatMap(([{ configuration }]) => configuration.homes.map(({ node }) => node)),
    );
    const nodes = view.state.nodes.filter(({ id }) => id !== host.nodeId && homes.has(id));
    askStatuses(controlClient, nodes, (statuses) => {
      this.isSurveying = false;
      if (this.isStopped) return;
      for (const [replica, record] of this.halted())
        if (halted.some(([asked]) => asked === replica)) this.rebuild(replica, record, statuses);
    });
  }

  private rebuild(replica: Replica, record: HaltRecord, statuses: readonly NodeStatus[]): void {
    const { host, checks } = this.deps;
    const { group, id } = replica;
    const { index } = record.halt;
    const others = statuses.flatMap(({ replicas }) => replicas.filter((other) => other.group === group));
    const healthy = others.filter((other) => isHealthy(other, index));
    record.blocksShard = healthy.length === 0;
    const hasHalted = (voter: ReplicaId): boolean =>
      voter === id || others.some((other) => other.replica === voter && other.halt?.state === 'halted');
    if (record.blocksShard && replica.configuration.voters.every(hasHalted))
      this.refusesToStart(replica, record.halt);
    if (record.blocksShard) return;
    if (replica.raft.role === 'leader') {
      const except = replica.configuration.voters.filter(
        (voter) => !healthy.some((h) => h.replica === voter),
      );
      replica.quiescence.wake(false);
      host.leaderTransfers.begin(replica, { reason: 'halted', except });
      return;
    }
    const leader = healthy.find(({ role }) => role === 'leader');
    if (leader === undefined || !canDoWithout(id, index, leader.configuration, others)) return;
    // While the entry is in the leader's log, the rebuilt replica would replay it instead of getting a snapshot.
    if (leader.firstIndex <= index) return this.requestCheckpoint(leader);
    if (checks.fenceHere(replica, `it failed to apply entry ${index}`)) {
      // A fenced replica asks to be replaced when it gets a heartbeat. A quiesced shard sends none, so wake the shard
      // by appending a mark (an entry that changes nothing).
      this.deps.calls.ask(leader.leaderNode, 'mark', { group }, MARK_MS, () => undefined);
    } else if (record.state === 'halted') {
      // The replica was fenced too often to be rebuilt again. Stop it, because a halted replica writes no checkpoints,
      // so its log would grow without limit.
      record.state = 'parked';
      replica.stop();
    }
  }

  /**
   * Makes the leader write a checkpoint, so that it can truncate its log. The log is truncated only up to the older of
   * the leader's two checkpoints, so this may have to be called twice. A mark (an entry that changes nothing) is
   * appended first, so that an idle shard has something new to checkpoint.
   */
  private requestCheckpoint({ group, replica, leaderNode }: ReplicaStatus): void {
    const { calls } = this.deps;
    if (this.checkpointing.has(group)) return;
    this.checkpointing.add(group);
    calls.ask(leaderNode, 'mark', { group }, MARK_MS, () => {
      if (this.isStopped) return;
      const request = { group, replica, waitMs: CHECKPOINT_MS };
      calls.ask(leaderNode, 'writeCheckpoint', request, CHECKPOINT_MS, () =>
        this.checkpointing.delete(group),
      );
    });
  }
}

type OtherReplica = Pick<ReplicaStatus, 'replica' | 'applied' | 'suspect' | 'halt'>;

function isHealthy({ halt, suspect, applied }: OtherReplica, index: number): boolean {
  return halt === undefined && suspect === null && applied >= index;
}

/**
 * Whether the group keeps a majority if replica `id`, which halted at `index`, is fenced. Other halted voters count
 * only if their id is higher, so that two replicas deciding at the same time never rely on each other.
 */
export function canDoWithout(
  id: ReplicaId,
  index: number,
  { voters, outgoing }: Pick<ReplicaStatus['configuration'], 'voters' | 'outgoing'>,
  others: readonly OtherReplica[],
): boolean {
  const remaining = others.filter(
    (other) =>
      voters.includes(other.replica) &&
      (isHealthy(other, index) ||
        (other.replica > id && other.suspect === null && other.halt?.state === 'halted')),
  );
  return outgoing.length === 0 && (!voters.includes(id) || 2 * remaining.length > voters.length);
}

export function encodeHalts(records: ReadonlyMap<GroupId, Pick<HaltRecord, 'replica' | 'halt'>>): Uint8Array {
  const w = new ByteWriter(64);
  w.u8(VERSION);
  for (const [group, { replica, halt }] of records) {
    w.u32(group);
    w.u32(replica);
    w.u64(halt.index);
    w.u64(halt.term);
    w.u32(halt.position + 1);
  }
  return w.take();
}

export function decodeHalts(bytes: Uint8Array | undefined): Map<GroupId, HaltRecord> {
  const records = new Map<GroupId, HaltRecord>();
  if (bytes === undefined) return records;
  const r = new ByteReader(bytes);
  const version = r.u8();
  if (version !== VERSION)
    throw new RangeError(`the halt records have version ${version}, but this build reads version ${VERSION}`);
  while (r.remaining > 0) {
    const [group, replica] = [r.u32(), r.u32()];
    const halt = { index: r.u64(), term: r.u64(), position: r.u32() - 1 };
    records.set(group, { replica, halt, state: 'retrying', wasSkipped: false });
  }
  return records;
}
