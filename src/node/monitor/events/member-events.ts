/** On the leader of the meta group: records that a node has fallen silent, and that it is heard again. */
import type { MonoMs, NodeId } from '../../../base/index.js';
import type { Host } from '../../../host/index.js';
import type { EventRecorder } from '../../../ports/index.js';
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
}

export class MemberEvents {
  /** The nodes that are recorded as down; null while this node doesn't lead. */
  private down: Set<NodeId> | null = null;
  private silentSinceMs = new Map<NodeId, MonoMs>();

  constructor(private readonly deps: MemberEventsDeps) {}

  poll(nowMs: MonoMs): void {
    const { host, view, liveness, events } = this.deps;
    if (leadingMetaReplica(host, view) === null) {
      this.down = null;
      this.silentSinceMs.clear();
      return;
    }
    const down = (this.down ??= this.recordedAsDown());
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

  /** A new leader goes on from what earlier ones have recorded. */
  private recordedAsDown(): Set<NodeId> {
    const down = new Set<NodeId>();
    for (const { kind, node } of eventListOn(this.deps.host)?.all ?? []) {
      if (kind === 'node_down') down.add(node);
      else if (kind === 'node_back') down.delete(node);
    }
    return down;
  }
}
