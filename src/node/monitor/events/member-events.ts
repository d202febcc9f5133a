/** On the leader of the meta group: records that a node stops, that it has fallen silent, and that it is heard again. */
import type { MonoMs, NodeId } from '../../../base/index.js';
import type { Host } from '../../../host/index.js';
import type { ClusterEventKind, EventRecorder } from '../../../ports/index.js';
import type { ClusterView } from '../../cluster/cluster-view.js';
import type { MemberLiveness } from '../../cluster/member-liveness.js';
import { leadingMetaReplica } from '../../cluster/meta-history.js';
import { eventListOn } from './event-reader.js';

/** A node that has just started, or joined, is not heard at once. */
const PATIENCE_MS = 2000;

export interface MemberEventsDeps {
  readonly host: Pick<Host, 'replica'>;
  readonly view: Pick<ClusterView, 'state'>;
  readonly liveness: Pick<MemberLiveness, 'unheard' | 'isAlive'>;
  readonly events: EventRecorder;
  /** Whether another node has said that it stops, and has not come back. */
  readonly isStopping: (node: NodeId) => boolean;
}

export function stoppingText(node: NodeId): string {
  return `node ${node} was told to stop`;
}

export class MemberEvents {
  /** The nodes that are recorded as such; null while this node doesn't lead. */
  private recorded: { readonly down: Set<NodeId>; readonly stopping: Set<NodeId> } | null = null;
  private silentSinceMs = new Map<NodeId, MonoMs>();

  constructor(private readonly deps: MemberEventsDeps) {}

  poll(nowMs: MonoMs): void {
    const { host, view, liveness, events, isStopping } = this.deps;
    if (leadingMetaReplica(host, view) === null) {
      this.recorded = null;
      this.silentSinceMs.clear();
      return;
    }
    // A new leader goes on from what earlier ones have recorded.
    const { down, stopping } = (this.recorded ??= {
      down: this.nodesBetween('node_down', 'node_back'),
      stopping: this.nodesBetween('node_stopping', 'node_started'),
    });
    for (const { id: node } of view.state.nodes) {
      if (!isStopping(node)) stopping.delete(node);
      else if (!stopping.has(node)) {
        stopping.add(node);
        events.record('node_stopping', stoppingText(node), { node });
      }
    }
    this.silentSinceMs = new Map(liveness.unheard().map((id) => [id, this.silentSinceMs.get(id) ?? nowMs]));
    for (const [node, sinceMs] of this.silentSinceMs) {
      if (down.has(node) || nowMs - sinceMs < PATIENCE_MS) continue;
      down.add(node);
      events.record('node_down', `node ${node} does not answer`, { node });
    }
    for (const node of down) {
      if (this.silentSinceMs.has(node)) continue;
      down.delete(node);
      // Otherwise it was removed.
      if (liveness.isAlive(node)) events.record('node_back', `node ${node} answers again`, { node });
    }
  }

  /** The nodes that have an event of the kind `begin`, and none of the kind `end` after it. */
  private nodesBetween(begin: ClusterEventKind, end: ClusterEventKind): Set<NodeId> {
    const nodes = new Set<NodeId>();
    for (const { kind, node } of eventListOn(this.deps.host)?.all ?? []) {
      if (kind === begin) nodes.add(node);
      else if (kind === end) nodes.delete(node);
    }
    return nodes;
  }
}
