/** A value for each replica. The checks look one up for every entry, which would be slow with a string as the key. */
import type { GroupId, NodeId, ReplicaId } from '../../../src/foundation/base/index.js';

export class ByReplica<T> {
  private readonly nodes = new Map<NodeId, Map<GroupId, Map<ReplicaId, T>>>();

  constructor(private readonly create: (node: NodeId, group: GroupId, id: ReplicaId) => T) {}

  /** Creates the value on first use. */
  get(node: NodeId, group: GroupId, id: ReplicaId): T {
    let groups = this.nodes.get(node);
    if (groups === undefined) this.nodes.set(node, (groups = new Map()));
    let replicas = groups.get(group);
    if (replicas === undefined) groups.set(group, (replicas = new Map()));
    let value = replicas.get(id);
    if (value === undefined) replicas.set(id, (value = this.create(node, group, id)));
    return value;
  }

  onNode(node: NodeId): T[] {
    return [...(this.nodes.get(node)?.values() ?? [])].flatMap((replicas) => [...replicas.values()]);
  }

  forgetNode(node: NodeId): void {
    this.nodes.delete(node);
  }
}
