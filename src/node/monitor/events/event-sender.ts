/**
 * Brings this node's events to the meta group: at most one batch a second, and one at a time. A batch is sent again, unchanged,
 * until it is known to be committed. Without events nothing is sent, so an idle cluster sleeps.
 */
import { META_GROUP, type MonoMs, type NodeId } from '../../../base/index.js';
import type { Host } from '../../../host/index.js';
import { encodeEventBatch, encodeRecordEvents } from '../../../meta/index.js';
import type { ClusterView } from '../../cluster/cluster-view.js';
import { proposeToMeta } from '../../cluster/meta-client.js';
import { leadingMetaReplica } from '../../cluster/meta-history.js';
import { noLeaderOf, type Answered, type NodeCalls } from '../../cluster/node-calls.js';
import type { EventQueue } from './event-queue.js';

const SEND_EVERY_MS = 1000;
const CALL_MS = 3000;

export interface EventSenderDeps {
  readonly nodeId: NodeId;
  readonly bootNumber: number;
  readonly host: Pick<Host, 'replica'>;
  readonly view: ClusterView;
  readonly calls: NodeCalls;
  readonly events: EventQueue;
}

export class EventSender {
  private unconfirmed: Uint8Array | null = null;
  private sequence = 0;
  private isSending = false;
  private sentAtMs: MonoMs = -Infinity;

  constructor(private readonly deps: EventSenderDeps) {}

  poll(nowMs: MonoMs): void {
    if (nowMs - this.sentAtMs >= SEND_EVERY_MS && this.send()) this.sentAtMs = nowMs;
  }

  /** Sends what waits, unless a batch is under way. Returns whether it sent something. */
  send(): boolean {
    const { view, calls, host } = this.deps;
    if (this.isSending) return false;
    const batch = (this.unconfirmed ??= this.nextBatch());
    if (batch === null) return false;
    this.isSending = true;
    const leads = leadingMetaReplica(host, view) !== null;
    const here = leads ? (done: Answered<'recordEvents'>): void => this.commit(batch, done) : null;
    const call = { group: META_GROUP, method: 'recordEvents', deadlineMs: CALL_MS, here } as const;
    calls.askLeader({ ...call, request: { batch } }, (failure) => {
      this.isSending = false;
      if (failure === null) this.unconfirmed = null;
    });
    return true;
  }

  /** Proposes a batch of any node, if this node leads the meta group. */
  commit(batch: Uint8Array, done: Answered<'recordEvents'>): void {
    const replica = leadingMetaReplica(this.deps.host, this.deps.view);
    if (replica === null) return done(noLeaderOf(META_GROUP), null);
    proposeToMeta(replica, encodeRecordEvents(batch), (failure) =>
      done(failure, failure === null ? {} : null),
    );
  }

  private nextBatch(): Uint8Array | null {
    const { nodeId: sender, bootNumber } = this.deps;
    const events = this.deps.events.take();
    if (events.length === 0) return null;
    return encodeEventBatch({ sender, bootNumber, sequence: ++this.sequence, events });
  }
}
