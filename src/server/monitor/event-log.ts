/**
 * This node's access to the cluster's event log (docs/design/cluster.md#events): it queues events, sends them to the
 * meta group, and reads them back.
 */
import { CLUSTER_VERSION_8, META_GROUP, type MonoMs, type NodeId } from '../../foundation/base/index.js';
import type { Host } from '../../replication/host/index.js';
import {
  BATCH_EVENTS_MAX,
  encodeEventBatch,
  encodeRecordEvents,
  EVENTS_MAX,
  eventText,
  MetaMachine,
  type EventList,
  type NewEvent,
} from '../../cluster/meta/index.js';
import {
  EVENT_SEVERITIES,
  type Clock,
  type ClusterEventKind,
  type EventRecorder,
  type EventsRequest,
  type EventsResponse,
  type EventSubject,
} from '../../foundation/ports/index.js';
import {
  leadingMetaReplica,
  noLeaderOf,
  proposeToMeta,
  type ClusterView,
  type MemberLiveness,
  type NodeCalls,
  type Replied,
} from '../../cluster/membership/index.js';
import { withoutPlacedKeys } from './placement-events.js';

const REFILL_MS = 60_000;
const BURST = 20;
/**
 * Event kinds with their own burst allowance. Clients can produce rejected logins without limit, so those get
 * a small allowance. Balancing and leadership transfers get large ones, because they limit their own rates and each needs
 * an event.
 */
const OTHER_BURSTS: Partial<Record<ClusterEventKind, number>> = {
  login_rejected: 5,
  balance: 1000,
  leader_transfer: 1000,
};
const COUNT_MAX = 0xffff_ffff;

interface Allowance {
  left: number;
  refilledMs: MonoMs;
  folded: NewEvent | null;
}

/**
 * This node's events that haven't reached the meta group yet. The queue is always bounded: each kind has an allowance
 * that refills at one event per minute. Once a kind's allowance is used up, its events are merged into a single event
 * with a count, which waits for the next refill.
 */
export class EventQueue implements EventRecorder {
  private readonly waiting: NewEvent[] = [];
  private readonly allowances = new Map<ClusterEventKind, Allowance>();

  constructor(
    private readonly nodeId: NodeId,
    private readonly clock: Clock,
  ) {}

  record(kind: ClusterEventKind, text: string, { node = this.nodeId, shard = 0 }: EventSubject = {}): void {
    const allowance = this.allowanceOf(kind);
    const count = Math.min(COUNT_MAX, 1 + (allowance.folded?.count ?? 0));
    const atMs = Math.floor(this.clock.wallMs());
    allowance.folded = { atMs, kind, node, shard, count, text: eventText(text) };
    this.admit(allowance);
  }

  /** Removes and returns the events that can be sent now, oldest first. */
  take(): NewEvent[] {
    for (const kind of this.allowances.keys()) this.admit(this.allowanceOf(kind));
    return this.waiting.splice(0);
  }

  private admit(allowance: Allowance): void {
    if (allowance.folded === null || allowance.left < 1 || this.waiting.length === BATCH_EVENTS_MAX) return;
    this.waiting.push(allowance.folded);
    allowance.folded = null;
    allowance.left--;
  }

  private allowanceOf(kind: ClusterEventKind): Allowance {
    const nowMs = this.clock.monoMs();
    const burst = OTHER_BURSTS[kind] ?? BURST;
    const allowance = this.allowances.get(kind) ?? { left: burst, refilledMs: nowMs, folded: null };
    allowance.left = Math.min(burst, allowance.left + (nowMs - allowance.refilledMs) / REFILL_MS);
    allowance.refilledMs = nowMs;
    this.allowances.set(kind, allowance);
    return allowance;
  }
}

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

/**
 * Sends this node's events to the meta group, with at most one batch per second and one batch in flight. A batch is
 * resent unchanged until it is known to be committed. Nothing is sent when there are no events, so an idle meta group
 * can quiesce (stop its ticks and heartbeats).
 */
export class EventSender {
  private unconfirmed: Uint8Array | null = null;
  private sequence = 0;
  private isSending = false;
  private sentAtMs: MonoMs = -Infinity;

  constructor(private readonly deps: EventSenderDeps) {}

  poll(nowMs: MonoMs): void {
    if (nowMs - this.sentAtMs >= SEND_EVERY_MS && this.send()) this.sentAtMs = nowMs;
  }

  /** Sends the queued events, unless a batch is in flight. Returns whether it sent anything. */
  send(): boolean {
    const { view, calls, host } = this.deps;
    if (this.isSending) return false;
    const batch = (this.unconfirmed ??= this.nextBatch());
    if (batch === null) return false;
    this.isSending = true;
    const leads = leadingMetaReplica(host, view) !== null;
    const here = leads ? (done: Replied<'recordEvents'>): void => this.commit(batch, done) : null;
    const call = { group: META_GROUP, method: 'recordEvents', deadlineMs: CALL_MS, here } as const;
    calls.askLeader({ ...call, request: { batch } }, (failure) => {
      this.isSending = false;
      if (failure === null) this.unconfirmed = null;
    });
    return true;
  }

  /** Proposes any node's batch, if this node is the meta group's leader. */
  commit(batch: Uint8Array, done: Replied<'recordEvents'>): void {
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

// ---- event reader -----------------------------------------------------------------------------------------------
//
// Handles the `events` call. The meta group's leader has the complete list. If the leader doesn't respond, which is
// when events matter most, any replica's copy is used instead. Reading doesn't wake a quiesced group.

const LIMIT_DEFAULT = 200;
const READ_MS = 2000;
const SEVERITIES = new Map<string, string>(Object.entries(EVENT_SEVERITIES));

export interface EventReaderDeps {
  readonly nodeId: NodeId;
  readonly host: Pick<Host, 'replica'>;
  readonly view: ClusterView;
  readonly calls: NodeCalls;
  readonly liveness: Pick<MemberLiveness, 'isAlive'>;
}

/** The event list of the local meta group replica, or null if there is no such replica. */
export function eventListOn(host: Pick<Host, 'replica'>): EventList | null {
  const machine = host.replica(META_GROUP)?.machine;
  return machine instanceof MetaMachine ? machine.events : null;
}

export function handleEvents(deps: EventReaderDeps, request: EventsRequest, reply: Replied<'events'>): void {
  const { nodeId, host, view, calls, liveness } = deps;
  const leads = leadingMetaReplica(host, view) !== null;
  const others = eventListOn(host) === null ? view.replicasOf(META_GROUP).map(({ node }) => node) : [];
  const asked = leads || request.forwarded ? [] : [...new Set([calls.otherLeader(META_GROUP), ...others])];
  const askNext = ([node, ...rest]: readonly NodeId[]): void => {
    if (node !== undefined) {
      return calls.ask(node, 'events', { ...request, forwarded: true }, READ_MS, (_, response) => {
        if (response === null) return askNext(rest);
        // At version 7, the other node may run a build that doesn't hide keys.
        const isHidden = view.state.clusterVersion >= CLUSTER_VERSION_8;
        reply(null, isHidden ? response : { ...response, events: withoutPlacedKeys(response.events) });
      });
    }
    const list = eventListOn(host);
    if (list === null) reply(noLeaderOf(META_GROUP), null);
    else reply(null, selectEvents(list, request, !leads));
  };
  askNext(asked.filter((node) => node !== 0 && node !== nodeId && liveness.isAlive(node)));
}

export function selectEvents(list: EventList, request: EventsRequest, isStale: boolean): EventsResponse {
  const { afterId, sinceMs } = request;
  const limit = Math.min(request.limit || LIMIT_DEFAULT, EVENTS_MAX);
  const kinds = new Set(request.kinds);
  const matching = withoutPlacedKeys(list.all).filter(
    ({ id, atMs, kind }) => id > afterId && atMs >= sinceMs && (kinds.size === 0 || kinds.has(kind)),
  );
  const chosen = afterId === 0 ? matching.slice(-limit) : matching.slice(0, limit);
  const cutAtId = chosen.length < matching.length ? chosen.at(-1)?.id : undefined;
  // A watcher continues from `lastId`. Ids can go down when the meta group is recovered, so the leader may return a
  // `lastId` below the watcher's `afterId`. If a follower's last id is below `afterId`, the follower may just be
  // lagging, so it returns `afterId` instead.
  const lastId = cutAtId ?? (isStale ? Math.max(afterId, list.lastId) : list.lastId);
  const events = chosen.map((event) => ({ ...event, severity: SEVERITIES.get(event.kind) ?? 'info' }));
  return { events, lastId, isStale };
}
