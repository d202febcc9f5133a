/**
 * Notices what happens on this node, and records it: elections, checkpoints, and a full disk. Elections and checkpoints are
 * collected for a second, so that a thousand shards make one event.
 */
import { META_GROUP, type ErrorReason, type GroupId, type MonoMs, type NodeId } from '../../../base/index.js';
import type { Replica } from '../../../group/index.js';
import type { Host } from '../../../host/index.js';
import type { ClusterEventKind, EventRecorder } from '../../../ports/index.js';
import type { RoleChange } from '../../../raft/index.js';
import { nameGroups } from '../../readiness.js';

const COLLECT_MS = 1000;

export interface NodeEventsDeps {
  readonly nodeId: NodeId;
  readonly host: Pick<Host, 'all'>;
  readonly events: EventRecorder;
  readonly writeRefusal: () => ErrorReason | null;
}

export class NodeEvents {
  private readonly elected = new Set<GroupId>();
  private readonly checkpointCounts = new WeakMap<Replica, number>();
  private collectedAtMs: MonoMs = 0;
  private isDiskFull = false;

  constructor(private readonly deps: NodeEventsDeps) {}

  onRole({ group }: Replica, { role }: RoleChange): void {
    if (role === 'leader') this.elected.add(group);
  }

  poll(nowMs: MonoMs): void {
    if (nowMs - this.collectedAtMs < COLLECT_MS) return;
    this.collectedAtMs = nowMs;
    this.recordGroups('election', 'became the leader of', [...this.elected]);
    this.elected.clear();
    this.recordGroups('checkpoint', 'wrote a checkpoint of', this.newlyCheckpointed());
    this.checkDisk();
  }

  /** The meta group is left out: events make its checkpoints, which must not make events. */
  private newlyCheckpointed(): GroupId[] {
    const groups: GroupId[] = [];
    for (const replica of this.deps.host.all()) {
      const { written } = replica.checkpoints;
      if (replica.group === META_GROUP || written === (this.checkpointCounts.get(replica) ?? 0)) continue;
      this.checkpointCounts.set(replica, written);
      groups.push(replica.group);
    }
    return groups;
  }

  private recordGroups(kind: ClusterEventKind, did: string, groups: GroupId[]): void {
    if (groups.length === 0) return;
    const { nodeId, events } = this.deps;
    const names = nameGroups(groups.sort((a, b) => a - b)).join(', ');
    const text = `node ${nodeId} ${did} ${names.replaceAll(/(?<=\d), shard/g, ',')}`;
    events.record(kind, text, { shard: groups.length === 1 ? (groups[0] as GroupId) : 0 });
  }

  private checkDisk(): void {
    const { nodeId, events, writeRefusal } = this.deps;
    const isFull = writeRefusal() === 'DISK_FULL';
    if (isFull === this.isDiskFull) return;
    this.isDiskFull = isFull;
    if (isFull) events.record('disk_full', `the disk of node ${nodeId} is full: it refuses writes`);
    else events.record('disk_freed', `the disk of node ${nodeId} has space again`);
  }
}
