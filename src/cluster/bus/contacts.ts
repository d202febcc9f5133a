/**
 * Tracks which members this node is in contact with, and therefore which of them may have subscribers
 * (docs/design/reads.md#pubsub).
 *
 * Invariant: this node stops believing that a member has no subscribers within `BELIEF_MS_MAX` after the last bytes that
 * the member got through to it.
 */
import type { MonoMs, NodeId } from '../../foundation/base/index.js';
import type { Clock } from '../../foundation/ports/index.js';
import { Interest, type BusListener, type Interests, type MessageBus } from './cluster-bus.js';

/** Even an idle link carries a frame about once a second. */
export const SILENT_MS = 2_000;
/** Polls come four times a second, so a longer gap means that this process didn't run. */
const STALL_MS = 750;
/** Covers the silence, and a stall that is too short to be noticed. */
export const BELIEF_MS_MAX = 3_000;

export interface ContactsDeps {
  readonly bus: MessageBus;
  readonly interests: Interests;
  readonly clock: Pick<Clock, 'monoMs'>;
  /** The other members of the cluster. */
  readonly members: () => readonly NodeId[];
  /** When anything last arrived from the node. */
  readonly heardAtMs: (node: NodeId) => MonoMs;
}

export class Contacts implements BusListener {
  /** When a link last came up or went down. */
  linkChangedMs: MonoMs;
  /** Silence before this time says nothing about the others, because this node was starting, frozen or cut off. */
  patientSinceMs: MonoMs;
  private polledMs: MonoMs;
  private stallEndedMs: MonoMs = -Infinity;
  /** When each node's link came up, or when the node was last heard if the link is down. */
  private readonly reachedMs = new Map<NodeId, MonoMs>();
  private readonly ended = new Set<NodeId>();
  private cachedAudience: readonly NodeId[] = [];
  private audienceUntilMs: MonoMs = -Infinity;

  constructor(private readonly deps: ContactsDeps) {
    this.linkChangedMs = this.patientSinceMs = this.polledMs = deps.clock.monoMs();
    deps.bus.listen([], this);
    deps.interests.onChange(() => this.onMap());
  }

  get members(): readonly NodeId[] {
    return this.deps.members();
  }

  /** The members that have subscribers, or may have some without this node knowing. */
  audience(): readonly NodeId[] {
    const { members, interests, clock, heardAtMs } = this.deps;
    if (members().length === 0) return members();
    const nowMs = clock.monoMs();
    if (nowMs < this.audienceUntilMs) return this.cachedAudience;
    this.noteStall(nowMs);
    // After a stall, old frames make the others seem recently heard.
    const isAfterStall = nowMs - this.stallEndedMs < BELIEF_MS_MAX;
    this.audienceUntilMs = this.polledMs + STALL_MS;
    this.cachedAudience = members().filter((node) => {
      if (isAfterStall || !this.isHeard(node, nowMs) || interests.mayWant(node, Interest.messages))
        return true;
      this.audienceUntilMs = Math.min(this.audienceUntilMs, heardAtMs(node) + SILENT_MS);
      return false;
    });
    return this.cachedAudience;
  }

  isHeard(node: NodeId, nowMs: MonoMs): boolean {
    return this.deps.bus.isUp(node) && nowMs - this.deps.heardAtMs(node) < SILENT_MS;
  }

  /** Whether it is pointless to wait for the node. It may nevertheless be running. */
  isLost(node: NodeId, nowMs: MonoMs): boolean {
    const { bus, heardAtMs } = this.deps;
    if (this.ended.has(node)) return true;
    this.noteStall(nowMs);
    const reachedMs = Math.max(
      bus.isUp(node) ? Math.max(heardAtMs(node), this.stallEndedMs) : -Infinity,
      this.reachedMs.get(node) ?? -Infinity,
    );
    return nowMs - Math.max(reachedMs, this.patientSinceMs) >= SILENT_MS;
  }

  /** A connection to the node was refused. */
  onEnded(node: NodeId): void {
    if (!this.deps.bus.isUp(node)) this.ended.add(node);
  }

  onLinkUp(node: NodeId): void {
    const nowMs = (this.linkChangedMs = this.deps.clock.monoMs());
    this.ended.delete(node);
    this.reachedMs.set(node, nowMs);
    // When a partition ends, the links come up one by one.
    if (this.members.every((other) => other === node || !this.isHeard(other, nowMs))) {
      this.patientSinceMs = nowMs;
      this.ended.clear();
    }
  }

  onLinkDown(node: NodeId): void {
    this.linkChangedMs = this.deps.clock.monoMs();
    this.reachedMs.set(node, Math.max(this.deps.heardAtMs(node), this.reachedMs.get(node) ?? -Infinity));
  }

  onMessage(): void {
    // This listener has no topics.
  }

  onMap(): void {
    this.audienceUntilMs = -Infinity;
  }

  poll(nowMs: MonoMs): void {
    this.noteStall(nowMs);
    this.polledMs = Math.max(this.polledMs, nowMs);
  }

  private noteStall(nowMs: MonoMs): void {
    // A short stall breaks no link. If it excused a node that is down, an overloaded node would wait for that one forever.
    if (nowMs - this.polledMs >= SILENT_MS) this.patientSinceMs = nowMs;
    if (nowMs - this.polledMs >= STALL_MS) this.stallEndedMs = this.polledMs = nowMs;
  }
}
