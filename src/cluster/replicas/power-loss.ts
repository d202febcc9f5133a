/**
 * Handles replicas that may be missing acknowledged writes because power was lost while `log.sync` was off
 * (docs/design/storage.md#writes-without-fsync). Such a replica is suspect: it doesn't vote or acknowledge anything. If the
 * group's other replicas can elect a leader, that leader replaces it. If too many replicas are suspect to elect a
 * leader, they all *resume*: they take part in the group again, with whatever writes they still have.
 *
 * Replicas may make this decision at different times, and one that has resumed no longer looks suspect to the others.
 * The others could then wait forever for a leader. So a resumed replica publishes the power losses that it knew about,
 * and a replica that finds its own power loss among them resumes too. A power loss is identified by the boot id that
 * the machine's OS assigned when it started again.
 *
 * The log store keeps the boot ids as a node-level value: u8 1 | (u32 group, u8 count, string16 boot id…)…
 */
import {
  ByteReader,
  ByteWriter,
  type GroupId,
  type MonoMs,
  type NodeId,
  type ReplicaId,
} from '../../foundation/base/index.js';
import type { Replica } from '../../replication/group/index.js';
import type { Host } from '../../replication/host/index.js';
import { isRetired } from '../meta/index.js';
import type { ControlClient, Logger } from '../../foundation/ports/index.js';
import type { Configuration } from '../../replication/raft/index.js';
import { powerLossOf, type LogStore } from '../../replication/storage/index.js';
import { askStatuses, type ClusterView, type NodeStatus } from '../membership/index.js';
import type { Lifecycle } from './lifecycle.js';

const VALUE_RESUMED = 'resumed';
const VERSION = 1;
/** Time between queries to the other nodes. */
const RETRY_MS = 500;
const CALL_MS = 1000;

export interface PowerLossDeps {
  readonly host: Host;
  readonly store: LogStore;
  readonly view: Pick<ClusterView, 'state'>;
  readonly lifecycle: Pick<Lifecycle, 'resume'>;
  readonly controlClient: ControlClient;
  readonly logger: Logger;
}

export class PowerLoss {
  private readonly resumed: Map<GroupId, readonly string[]>;
  private nextAskMs: MonoMs = 0;
  private isAsking = false;

  constructor(private readonly deps: PowerLossDeps) {
    this.resumed = decodeResumed(deps.store.recovered.values.get(VALUE_RESUMED));
  }

  /**
   * The boot ids of the power losses that the group's local replica knew about when it resumed. Empty if it never
   * resumed.
   */
  resumedAfter(group: GroupId): readonly string[] {
    return this.resumed.get(group) ?? [];
  }

  poll(nowMs: MonoMs): void {
    if (this.isAsking || nowMs < this.nextAskMs) return;
    this.yieldToSuccessors();
    const suspects = this.suspects();
    if (suspects.length === 0) return;
    this.nextAskMs = nowMs + RETRY_MS;
    this.isAsking = true;
    const homes = suspects.flatMap(({ configuration }) => configuration.homes.map(({ node }) => node));
    this.ask(new Set(homes), (found) => {
      this.isAsking = false;
      for (const replica of this.suspects()) this.resumeIfNeeded(replica, found);
    });
  }

  /**
   * Marks a resumed replica as suspect again if the group's configuration has a newer replica on this node. This
   * happens if a leader replaced the old replica at the moment that it resumed. A node can have only one replica per
   * group.
   */
  private yieldToSuccessors(): void {
    const { host, view } = this.deps;
    for (const group of this.resumed.keys()) {
      if (isRetired(view.state, group)) this.resumed.delete(group);
      const replica = host.replica(group);
      if (replica === null || replica.suspect !== null) continue;
      const { homes } = replica.configuration;
      if (homes.some(({ node, replica: id }) => node === host.nodeId && id > replica.id))
        replica.markSuspect('it was replaced by a new replica after a power loss');
    }
  }

  private suspects(): Replica[] {
    return [...this.deps.host.all()].filter(({ suspect }) => powerLossOf(suspect) !== null);
  }

  private ask(nodes: ReadonlySet<NodeId>, done: (found: ReadonlyMap<NodeId, NodeStatus>) => void): void {
    const { host, view, controlClient } = this.deps;
    const others = view.state.nodes.filter(({ id }) => id !== host.nodeId && nodes.has(id));
    const onStatuses = (statuses: readonly NodeStatus[]): void =>
      done(new Map(statuses.map((status) => [status.nodeId, status])));
    askStatuses(controlClient, others, onStatuses, CALL_MS);
  }

  private resumeIfNeeded(replica: Replica, found: ReadonlyMap<NodeId, NodeStatus>): void {
    const { group, id, configuration, suspect } = replica;
    const own = powerLossOf(suspect) ?? '';
    const losses = new Map<ReplicaId, string>([[id, own]]);
    let together: readonly string[] | null = null;
    for (const home of configuration.homes) {
      const other = found.get(home.node)?.replicas.find((one) => one.group === group);
      if (other === undefined || other.replica !== home.replica) continue;
      // The leader will replace this replica.
      if (other.role === 'leader') return;
      const loss = powerLossOf(other.suspect);
      if (loss !== null) losses.set(home.replica, loss);
      if (other.resumedAfter?.includes(own) === true) together = other.resumedAfter;
    }
    if (together === null && canBeLedWithout(configuration, losses)) return;
    const { store, logger, lifecycle } = this.deps;
    this.resumed.set(group, together ?? [...new Set(losses.values())]);
    store.putNodeValue(VALUE_RESUMED, encodeResumed(this.resumed));
    logger.error(
      'most replicas of a group lost power while log.sync was off: acknowledged writes may be lost',
      {
        group,
        replica: id,
      },
    );
    lifecycle.resume(replica);
  }
}

/**
 * Whether the voters that didn't lose power are a majority. In a joint configuration, this must hold for both halves.
 */
export function canBeLedWithout(
  { voters, outgoing }: Pick<Configuration, 'voters' | 'outgoing'>,
  lost: ReadonlyMap<ReplicaId, unknown>,
): boolean {
  return [voters, outgoing].every(
    (half) => half.length === 0 || half.filter((id) => !lost.has(id)).length > half.length / 2,
  );
}

export function encodeResumed(resumed: ReadonlyMap<GroupId, readonly string[]>): Uint8Array {
  const w = new ByteWriter(256);
  w.u8(VERSION);
  for (const [group, boots] of resumed) {
    w.u32(group);
    w.u8(boots.length);
    for (const boot of boots) w.string16(boot);
  }
  return w.take();
}

export function decodeResumed(bytes: Uint8Array | undefined): Map<GroupId, readonly string[]> {
  const resumed = new Map<GroupId, readonly string[]>();
  if (bytes === undefined) return resumed;
  const r = new ByteReader(bytes);
  const version = r.u8();
  if (version !== VERSION)
    throw new RangeError(
      `the power loss records have version ${version}, but this build reads version ${VERSION}`,
    );
  while (r.remaining > 0) {
    const group = r.u32();
    resumed.set(
      group,
      Array.from({ length: r.u8() }, () => r.string16()),
    );
  }
  return resumed;
}
