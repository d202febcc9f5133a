/**
 * A node with subscribers asks the other nodes once a second whether anyone has skipped it (skip-permits.ts,
 * docs/design/reads.md#pubsub).
 *
 *   subscriberCheck   a request without fields
 *   its reply         u64 boot number | u32 count
 *                     | (u32 sender | u64 its boot number | u64 its latest permit to skip the asking node)…
 *                     | (u32 a member that the replying node doesn't hear)…
 *
 * Invariant: from a time at which `isCovered` is true, either this node gets every PUBLISH that succeeds, or `onMissed` is
 * called.
 */
import type { ByteReader, ByteWriter, MonoMs, NodeId } from '../../foundation/base/index.js';
import type { CancelTimer, Timers } from '../../foundation/ports/index.js';
import type { ClusterDirectory } from '../../foundation/topology/index.js';
import { BusTopic, Interest, type BusListener, type Interests } from './cluster-bus.js';
import { BELIEF_MS_MAX, type Contacts } from './contacts.js';
import { isLater, type Permit, type SkipPermits, type SkipPermitsDeps } from './skip-permits.js';

const CHECK_MS = 1_000;
/** The time between checks while this node isn't covered. */
const RETRY_MS = 200;
const REPLY_MS_MAX = 2_000;
/** Subscribers are closed once the checks have failed for this long. */
const FAILING_MS_MAX = 4_000;
/** A node that didn't run for longer may have missed the last messages of a shard that no longer exists. */
const UNCHECKED_MS_MAX = 60_000;

export interface SubscriberChecksDeps extends SkipPermitsDeps {
  readonly interests: Interests;
  readonly contacts: Contacts;
  readonly permits: SkipPermits;
  readonly directory: Pick<ClusterDirectory, 'map' | 'leaderOf'>;
  readonly timers: Timers;
}

interface Check {
  readonly startMs: MonoMs;
  readonly asked: readonly NodeId[];
  /** The boot number of each node that has replied. */
  readonly boots: Map<NodeId, number>;
  /** The members that this node has lost, but another node hears. */
  readonly running: Set<NodeId>;
  /** A permit became known during the check, and its sender may have replied before it asked for it. */
  isOutdated: boolean;
}

/** Checks that together account for all permits since the first of them. */
interface Series {
  readonly firstMs: MonoMs;
  lastMs: MonoMs;
  /** A witness that has restarted since it was last seen has forgotten its permits. */
  readonly boots: Map<NodeId, number>;
}

export class SubscriberChecks implements BusListener {
  /** Called with the reason when this node's subscribers may have missed messages. */
  onMissed: (why: string) => void = () => undefined;
  /** Called after each successful check. */
  onChecked: () => void = () => undefined;
  /** The latest permit to skip this node that it knows of, for each sender. */
  private readonly known = new Map<NodeId, Permit>();
  private skippedMs: MonoMs = -Infinity;
  private series: Series | null = null;
  /** No node has a usable permit, or still believes that this node has no subscribers. */
  private isSettled = false;
  private failingSinceMs: MonoMs | null = null;
  private isActive = false;
  private running: Check | null = null;
  private isDue = false;
  private cancelTimer: CancelTimer | null = null;

  constructor(private readonly deps: SubscriberChecksDeps) {
    const { bus, interests, permits } = deps;
    bus.listen([], this);
    bus.handle(BusTopic.subscriberCheck, (_, reply, from) => {
      permits.revoke(from);
      reply((w) => this.putReply(w, from));
    });
    interests.onChange(() => this.setActive(interests.has(Interest.messages)));
  }

  /** Whether a new subscription may be confirmed. */
  get isCovered(): boolean {
    return this.deps.contacts.members.length === 0 || (this.isSettled && this.failingSinceMs === null);
  }

  /** Takes a permit with which `sender` may have skipped this node. */
  onPermit(sender: NodeId, bootNumber: number, number: number): void {
    if (!isLater(bootNumber, number, this.known.get(sender))) return;
    this.known.set(sender, { bootNumber, number });
    this.skippedMs = this.deps.clock.monoMs();
    this.isSettled = false;
    if (this.running !== null) this.running.isOutdated = true;
    this.onMissed(`node ${sender} couldn't reach this node, and published without it`);
    this.checkSoon();
  }

  /** A restarted witness must join the series before the next one restarts. */
  onLinkUp(): void {
    this.checkSoon();
  }

  onMessage(): void {
    // This listener has no topics.
  }

  stop(): void {
    this.setActive(false);
  }

  private putReply(w: ByteWriter, asker: NodeId): void {
    const { bootNumber, permits, contacts, clock } = this.deps;
    const against = permits.against(asker);
    w.u64(bootNumber);
    w.u32(against?.size ?? 0);
    for (const [sender, permit] of against ?? []) {
      w.u32(sender);
      w.u64(permit.bootNumber);
      w.u64(permit.number);
    }
    const nowMs = clock.monoMs();
    for (const node of contacts.members) if (!contacts.isHeard(node, nowMs)) w.u32(node);
  }

  private setActive(isActive: boolean): void {
    if (isActive === this.isActive) return;
    this.isActive = isActive;
    this.series = this.running = this.failingSinceMs = null;
    this.isSettled = false;
    this.checkSoon();
  }

  private checkSoon(): void {
    this.cancelTimer?.();
    this.isDue = true;
    if (this.isActive) this.deps.timers.soon(() => void (this.isDue && this.check()));
  }

  private check(): void {
    if (!this.isActive || this.running !== null) return;
    const { bus, contacts, clock } = this.deps;
    const startMs = clock.monoMs();
    const lost = contacts.members.filter((node) => contacts.isLost(node, startMs));
    const asked = contacts.members.filter((node) => bus.isUp(node) && !lost.includes(node));
    const check: Check = { startMs, asked, boots: new Map(), running: new Set(), isOutdated: false };
    this.running = check;
    this.isDue = false;
    bus.request(asked, BusTopic.subscriberCheck, () => undefined, {
      timeoutMs: REPLY_MS_MAX,
      onReply: (r, from) => this.takeReply(check, lost, r, from),
      done: () => void (this.running === check && this.finish(check)),
    });
  }

  private takeReply(check: Check, lost: readonly NodeId[], r: ByteReader, from: NodeId): void {
    const bootNumber = r.u64();
    for (let left = r.u32(); left > 0; left--) this.onPermit(r.u32(), r.u64(), r.u64());
    const unheard = new Set<NodeId>();
    while (r.remaining > 0) unheard.add(r.u32());
    for (const node of lost) if (!unheard.has(node)) check.running.add(node);
    check.boots.set(from, bootNumber);
  }

  private finish(check: Check): void {
    const { clock, timers } = this.deps;
    const nowMs = clock.monoMs();
    const problem = this.problemOf(check);
    this.running = null;
    if (problem === '') this.onSuccess(check, nowMs);
    else if (nowMs - (this.failingSinceMs ??= nowMs) >= FAILING_MS_MAX) this.endSeries(problem);
    if (this.isDue) this.checkSoon();
    else this.cancelTimer = timers.after(this.isCovered ? CHECK_MS : RETRY_MS, () => this.check());
  }

  private problemOf({ boots, running }: Check): string {
    const { nodeId, directory } = this.deps;
    const { series } = this;
    const witnesses = this.deps.witnesses();
    const remembers = (node: NodeId): boolean =>
      node === nodeId || (boots.has(node) && (series === null || series.boots.get(node) === boots.get(node)));
    // The others could be the majority that has granted a permit.
    if (2 * witnesses.filter((node) => !remembers(node)).length > witnesses.length)
      return 'this node has lost contact with the majority';
    // A leader doesn't wait for its messages, and would reveal a gap only once it is reachable again.
    const cutOff =
      running.size === 0
        ? undefined
        : directory.map().allShards.find(({ id }) => running.has(directory.leaderOf(id)));
    return cutOff === undefined ? '' : `this node can't reach the leader of shard ${cutOff.id}`;
  }

  private onSuccess({ startMs, asked, boots, isOutdated }: Check, nowMs: MonoMs): void {
    const { bus, contacts, interests } = this.deps;
    const wasPaused = nowMs - (this.series?.lastMs ?? nowMs) > UNCHECKED_MS_MAX;
    if (wasPaused && contacts.members.length > 0) this.endSeries('this node was paused');
    const series = (this.series ??= { firstMs: startMs, lastMs: startMs, boots: new Map() });
    series.lastMs = startMs;
    for (const [node, bootNumber] of boots) series.boots.set(node, bootNumber);
    this.failingSinceMs = null;
    const silent = contacts.members.filter((node) => !boots.has(node));
    // A node whose link has long been down hasn't heard from this one since.
    const areDown = silent.every((node) => !bus.isUp(node) && !asked.includes(node));
    const heardMs = areDown ? Math.min(series.firstMs, contacts.linkChangedMs) : series.firstMs;
    this.isSettled ||=
      (silent.length === 0 && !isOutdated && interests.isKnown(Interest.messages)) ||
      nowMs - Math.max(heardMs, this.skippedMs) >= BELIEF_MS_MAX;
    this.onChecked();
  }

  private endSeries(why: string): void {
    if (this.series === null) return;
    this.series = null;
    this.isSettled = false;
    this.onMissed(why);
  }
}
