/**
 * The per-node part of quiescence (docs/design/raft.md#idle-groups). A quiesced group sends no heartbeats and gets no
 * ticks, so its replicas can't detect a node failure. The host monitors the other nodes on behalf of all quiesced
 * groups, and wakes the affected groups when a node goes down, comes back, or stops leading them.
 *
 * The per-replica part is `ReplicaQuiescence` (replication/group/quiescence.ts), which determines when a replica is
 * idle enough for its group to quiesce.
 */
import type { Counter, GroupId, MonoMs, NodeId } from '../../foundation/base/index.js';
import type { LeadershipEndings, RaftFrameHeader } from '../codec/index.js';
import type { Replica } from '../group/index.js';
import { homeOf, quorumVote, type Message } from '../raft/index.js';

/** A gap of more than this many tick intervals between two ticks means that the event loop was blocked. */
const LATE_TICKS = 3;

export interface HostQuiescenceDeps {
  readonly nodeId: NodeId;
  readonly tickMs: number;
  readonly heartbeatTicks: number;
  readonly electionTicks: number;
  readonly replicas: ReadonlyMap<GroupId, Replica>;
  readonly mapVersion: () => number;
  /** Sends a node an empty frame, unless another frame is going to it in this turn. */
  readonly touch: (node: NodeId) => void;
  /** Nodes that need heartbeats even if they share no group with this one. */
  readonly morePeers?: () => readonly { readonly id: NodeId }[];
  readonly quiesces: Counter;
}

export class HostQuiescence {
  readonly tickScheduler: TickScheduler;
  readonly liveness: NodeLiveness;
  private readonly heartbeatPeers: HeartbeatPeers;
  readonly endedLeaderships = new EndedLeaderships();

  constructor(private readonly deps: HostQuiescenceDeps) {
    const { tickMs, replicas } = deps;
    this.tickScheduler = new TickScheduler(replicas, tickMs, deps.quiesces);
    this.liveness = new NodeLiveness(deps.electionTicks * tickMs, LATE_TICKS * tickMs);
    this.heartbeatPeers = new HeartbeatPeers(deps.nodeId, replicas);
  }

  // ---- nodes ---------------------------------------------------------------------------------------------------

  /**
   * Whether the message is an outdated offer to quiesce. The sender may have stepped down after making the offer, and
   * the frame that announces the step-down can arrive before the offer.
   */
  isOldOffer(from: NodeId, header: RaftFrameHeader, message: Message): boolean {
    return message.type === 'heartbeat' && message.quiesce && !this.liveness.isCurrent(from, header);
  }

  /** Processes pending node events and wakes the groups that they affect. */
  takeEvents(): void {
    for (const event of this.liveness.takeEvents()) {
      switch (event.kind) {
        case 'leaderships_ended':
          this.onLeadershipsEnded(event.node, event.groups);
          break;
        case 'process_ended':
          this.onLeadershipsEnded(event.node, null);
          this.loseLeaders(event.node);
          break;
        case 'back':
          this.wakeLeaders((replica) => hasMemberOn(replica, event.node));
          break;
        case 'stalled':
          this.wakeLeaders(() => true);
          break;
      }
    }
  }

  private onLeadershipsEnded(node: NodeId, groups: readonly GroupId[] | null): void {
    const { replicas } = this.deps;
    const wake = (replica: Replica | undefined): void => {
      if (replica?.raft.quiesced === true && replica.leaderNode === node) replica.quiescence.wake(true);
    };
    if (groups !== null) {
      for (const group of groups) wake(replicas.get(group));
      return;
    }
    for (const replica of replicas.values()) wake(replica);
    // No groups were listed, so `node` may be down. A local quiesced leader may have lost its quorum as a result,
    // and wouldn't notice. Wake such leaders so that they step down.
    this.wakeLeaders((replica) => !this.hasMajority(replica));
  }

  /** Whether a majority of the group's voters are on nodes that this node considers up. */
  private hasMajority({ configuration }: Replica): boolean {
    const lives = (node: NodeId): boolean => node === this.deps.nodeId || !this.liveness.isDown(node);
    return quorumVote(configuration, (id) => lives(homeOf(configuration, id))) === 'won';
  }

  /** Notifies followers that their leader is gone, so that they don't have to wait for the election timeout. */
  private loseLeaders(node: NodeId): void {
    for (const replica of this.deps.replicas.values()) {
      if (replica.raft.role === 'follower' && replica.leaderNode === node)
        replica.raft.loseLeader(timeoutTicks(replica));
    }
  }

  wakeLeaders(concerns: (replica: Replica) => boolean): void {
    for (const replica of this.deps.replicas.values()) {
      const { raft } = replica;
      if (raft.quiesced && raft.role === 'leader' && concerns(replica)) replica.quiescence.wake(false);
    }
  }

  // ---- time ----------------------------------------------------------------------------------------------------

  /**
   * Checks the other nodes' liveness, ticks the groups that are awake, and sends node-level heartbeats. `visit` ticks a
   * replica and returns whether the replica needs more ticks. A long tick stands for several `ticks`.
   */
  tick(tickCount: number, ticks: number, nowMs: MonoMs, visit: (replica: Replica) => boolean): void {
    const { deps } = this;
    this.liveness.checkTimeouts(nowMs, (ticks - 1) * deps.tickMs);
    this.takeEvents();
    this.tickScheduler.tick(visit, ticks);
    if (tickCount % deps.heartbeatTicks >= ticks) return;
    for (const node of this.heartbeatPeers.list(deps.mapVersion(), nowMs)) deps.touch(node);
    for (const { id } of deps.morePeers?.() ?? []) if (id !== deps.nodeId) deps.touch(id);
  }

  /** Whether the next tick may be this late without delaying the news that a node is down or has stopped leading. */
  mayWait(delayMs: number, nowMs: MonoMs): boolean {
    return this.liveness.nextTimeoutMs > nowMs + delayMs && !this.endedLeaderships.isAnnouncing(nowMs);
  }
}

/**
 * How long the first voter waits to start an election after the leader's process has exited. By then the other voters
 * know that the leader has exited, and will vote.
 */
const FIRST_CAMPAIGN_DELAY_TICKS = 2;
/**
 * The interval between two voters' campaigns, which avoids split votes. On a busy machine, one node may learn that the
 * leader has exited 100 ms later than another node.
 */
const CAMPAIGN_INTERVAL_TICKS = 4;

/**
 * Returns how many ticks a follower waits to campaign after its leader's process has exited. The voters campaign one at
 * a time, in an order that varies by group, so that leadership is spread across the remaining nodes.
 */
function timeoutTicks({ id, group, raft, configuration }: Replica): number {
  const others = configuration.voters.filter((voter) => voter !== raft.leader);
  // `others` is empty if the leader was the only voter. No other replica can lead such a group.
  const place = others.length === 0 ? 0 : (Math.max(0, others.indexOf(id)) + group) % others.length;
  return FIRST_CAMPAIGN_DELAY_TICKS + CAMPAIGN_INTERVAL_TICKS * place;
}

/**
 * A node event that may wake quiesced groups. `leaderships_ended` means that the node no longer leads `groups`. If
 * `groups` is null, this applies to every group that it led.
 */
export type NodeEvent =
  | { readonly kind: 'leaderships_ended'; readonly node: NodeId; readonly groups: readonly GroupId[] | null }
  /** The node's process is known to have exited. */
  | { readonly kind: 'process_ended'; readonly node: NodeId }
  /** `node` is reachable again or has restarted. Groups that the local node leads may have quiesced in its absence. */
  | { readonly kind: 'back'; readonly node: NodeId }
  /** The local node was blocked for so long that others consider it down. The groups it leads must send heartbeats. */
  | { readonly kind: 'stalled' };

/**
 * While the link to a node is up, the node may be silent for this many times the usual timeout before it is marked
 * down. A process that has exited loses its connections, so a silent node with a working link is probably just busy. No
 * client is waiting for a quiesced group, and waking all groups would only make that node busier.
 */
const LINK_UP_TIMEOUT_FACTOR = 4;

/**
 * A node's boot number increases with each restart. Frames with a lower boot number than the last one seen are normally
 * delayed frames from the node's earlier process, and stop within this time. If they keep arriving for longer, the
 * node's boot number has really decreased, and the frames are accepted. A decrease is possible because a node whose
 * disk has lost data takes its boot number from the wall clock. If the node loses data twice, and its clock was too far
 * ahead the first time, the second number is lower.
 */
const LATE_FRAMES_MS_MAX = 5_000;

interface Peer {
  bootNumber: number;
  /** How many times the node's current process has lost leadership of a group. */
  endings: number;
  /** When the first frame from the node's current process arrived. */
  heardSinceMs: MonoMs;
  heardAtMs: MonoMs;
  /** The link went down, and no frame has arrived since. */
  linkDown: boolean;
  down: boolean;
}

/**
 * Tracks which nodes are up, based on the Raft frames that they send (docs/design/raft.md#idle-groups). Each node is
 * thus monitored once instead of once per group. This class only collects events for the host's next turn, and makes no
 * decisions about groups.
 *
 * Invariants: a process's count of ended leaderships never decreases. A node is marked down only in `checkTimeouts` or
 * `onProcessEnded`, and up only in `noteFrame`. Delayed frames from a node's earlier process have no effect.
 */
export class NodeLiveness {
  private readonly peers = new Map<NodeId, Peer>();
  private events: NodeEvent[] = [];
  private checkedAtMs: MonoMs | null = null;
  private isCheckSkipped = false;

  constructor(
    /** A node whose link is down is marked down after this long without a frame. */
    private readonly silenceMs: number,
    /**
     * A gap longer than this between two `checkTimeouts` calls means that this node was blocked. The check is then
     * skipped once, so that waiting frames can be read first.
     */
    private readonly lateMs: number,
  ) {}

  /** Records a received frame. Returns true if it is the first frame from a restarted node. */
  noteFrame(from: NodeId, header: RaftFrameHeader, nowMs: MonoMs): boolean {
    const { bootNumber } = header;
    const endings = header.endings?.number ?? 0;
    const peer = this.peers.get(from);
    if (peer === undefined) {
      const heard = { heardSinceMs: nowMs, heardAtMs: nowMs };
      this.peers.set(from, { bootNumber, endings, ...heard, linkDown: false, down: false });
      this.events.push({ kind: 'back', node: from });
      return false;
    }
    if (bootNumber < peer.bootNumber && !(peer.down && nowMs - peer.heardAtMs > LATE_FRAMES_MS_MAX))
      return false;
    const wasDown = peer.down;
    peer.heardAtMs = nowMs;
    peer.linkDown = false;
    peer.down = false;
    if (bootNumber !== peer.bootNumber) {
      peer.bootNumber = bootNumber;
      peer.endings = endings;
      peer.heardSinceMs = nowMs;
      this.events.push({ kind: 'leaderships_ended', node: from, groups: null }, { kind: 'back', node: from });
      return true;
    }
    if (endings > peer.endings) {
      const groups = header.endings?.groups ?? [];
      const missed = endings - peer.endings;
      peer.endings = endings;
      this.events.push({
        kind: 'leaderships_ended',
        node: from,
        groups: missed <= groups.length ? groups.slice(groups.length - missed) : null,
      });
    }
    if (wasDown) this.events.push({ kind: 'back', node: from });
    return false;
  }

  onLinkDown(node: NodeId): void {
    const peer = this.peers.get(node);
    if (peer !== undefined) peer.linkDown = true;
  }

  /** Marks a node down because its process has exited. Its links closed first, so all its frames have been read. */
  onProcessEnded(node: NodeId): void {
    const peer = this.peers.get(node);
    if (peer === undefined || peer.down) return;
    peer.down = true;
    this.events.push({ kind: 'process_ended', node });
  }

  /** The earliest time at which `checkTimeouts` may mark a node down, unless a link breaks before. */
  get nextTimeoutMs(): MonoMs {
    let nextMs = Infinity;
    for (const peer of this.peers.values()) if (!peer.down) nextMs = Math.min(nextMs, this.timeoutOf(peer));
    return nextMs;
  }

  private timeoutOf({ heardAtMs, linkDown }: Peer): MonoMs {
    return heardAtMs + (linkDown ? 1 : LINK_UP_TIMEOUT_FACTOR) * this.silenceMs;
  }

  /**
   * Marks nodes down if they have been silent for too long. Called on every tick, after the sockets have been read.
   * `extraMs` is how much longer than usual the tick was meant to be.
   */
  checkTimeouts(nowMs: MonoMs, extraMs = 0): void {
    const sinceMs = this.checkedAtMs === null ? 0 : nowMs - this.checkedAtMs;
    this.checkedAtMs = nowMs;
    if (sinceMs >= LINK_UP_TIMEOUT_FACTOR * this.silenceMs) this.events.push({ kind: 'stalled' });
    const isLate = sinceMs > this.lateMs + extraMs;
    this.isCheckSkipped = isLate && !this.isCheckSkipped;
    if (this.isCheckSkipped) return;
    for (const [node, peer] of this.peers) {
      if (peer.down || nowMs < this.timeoutOf(peer)) continue;
      peer.down = true;
      this.events.push({ kind: 'leaderships_ended', node, groups: null });
    }
  }

  takeEvents(): readonly NodeEvent[] {
    if (this.events.length === 0) return NOTHING;
    const { events } = this;
    this.events = [];
    return events;
  }

  get hasEvents(): boolean {
    return this.events.length > 0;
  }

  /** Whether the node is down or has never sent a frame. */
  isDown(node: NodeId): boolean {
    return this.peers.get(node)?.down ?? true;
  }

  /** Whether the node is up, and the first frame from its current process arrived at least `forMs` ago. */
  isUpFor(node: NodeId, forMs: number, nowMs: MonoMs): boolean {
    const peer = this.peers.get(node);
    return peer !== undefined && !peer.down && nowMs - peer.heardSinceMs >= forMs;
  }

  /**
   * Whether a frame with this header is from the node's current process, and was sent after the node last lost
   * leadership of a group.
   */
  isCurrent(from: NodeId, header: RaftFrameHeader): boolean {
    const peer = this.peers.get(from);
    if (peer === undefined) return false;
    return header.bootNumber === peer.bootNumber && (header.endings?.number ?? 0) === peer.endings;
  }
}

const NOTHING: readonly NodeEvent[] = [];

/** The interval at which each quiesced replica is checked. */
const CHECK_INTERVAL_MS = 1000;
/** Each quiesced replica with expired items is woken within this time. */
const WAKE_MS = 60_000;

/**
 * Ticks the replicas whose groups are awake. A replica leaves the list when its group quiesces, and rejoins it in the
 * turn in which it wakes up. Quiesced groups therefore cost almost nothing, however many there are. Each quiesced
 * replica is checked at most about once per second, and is woken if it is the leader and has expired items.
 *
 * Checking a replica is cheap, but waking it costs messages and disk writes. If many shards always had expired items,
 * none would stay quiesced. The number of replicas woken per tick is therefore limited, usually to one. The limit is
 * just high enough to wake every replica within a minute.
 */
export class TickScheduler {
  private readonly ticking: Replica[] = [];
  private sweep: Iterator<Replica> | null = null;
  private readonly ticksPerCheck: number;
  private readonly ticksPerWake: number;

  constructor(
    private readonly replicas: ReadonlyMap<GroupId, Replica>,
    tickMs: number,
    private readonly quiesces: Counter,
  ) {
    this.ticksPerCheck = Math.max(1, Math.floor(CHECK_INTERVAL_MS / tickMs));
    this.ticksPerWake = Math.max(1, Math.floor(WAKE_MS / tickMs));
  }

  get hasAwake(): boolean {
    return this.ticking.length > 0;
  }

  /** Call this whenever the replica may have been woken. */
  noteAwake(replica: Replica): void {
    if (replica.quiescence.ticking || replica.raft.quiesced) return;
    replica.quiescence.ticking = true;
    this.ticking.push(replica);
  }

  /** `visit` ticks a replica and returns whether the replica needs more ticks. The sweep advances by `ticks`. */
  tick(visit: (replica: Replica) => boolean, ticks = 1): void {
    let kept = 0;
    for (let i = 0; i < this.ticking.length; i++) {
      const replica = this.ticking[i] as Replica;
      if (visit(replica)) this.ticking[kept++] = replica;
      else {
        replica.quiescence.ticking = false;
        if (replica.raft.quiesced) this.quiesces.inc();
      }
    }
    this.ticking.length = kept;
    for (let i = 0; i < ticks; i++) this.sweepSome();
  }

  private sweepSome(): void {
    const { size } = this.replicas;
    let wakes = Math.ceil(size / this.ticksPerWake);
    for (let checks = Math.ceil(size / this.ticksPerCheck); checks > 0 && wakes > 0; checks--) {
      this.sweep ??= this.replicas.values();
      const next = this.sweep.next();
      if (next.done === true) {
        this.sweep = null;
        return;
      }
      if (next.value.quiescence.wakeToReap()) wakes--;
    }
  }
}

const ANNOUNCE_MS = 2000;
/**
 * The maximum number of groups that a frame header lists as no longer led by this node. A group may drop off the list
 * before a peer has seen it there. That peer then wakes every group that this node led.
 */
const GROUPS_MAX = 64;

/**
 * Tracks the groups in which this node has lost leadership. Frame headers announce them to the other nodes, which then
 * wake those groups. The events are numbered so that a node can tell when it has missed an event. Each group is listed
 * for `ANNOUNCE_MS`.
 */
export class EndedLeaderships {
  /** The groups that this node leads. */
  private readonly led = new Set<GroupId>();
  /** How many times this node has lost leadership of a group since the process started. */
  private number = 0;
  /** The groups in which this node most recently lost leadership. */
  private groups: GroupId[] = [];
  private lastAtMs: MonoMs = 0;

  onRole(group: GroupId, leads: boolean, nowMs: MonoMs): void {
    if (leads) {
      this.led.add(group);
      return;
    }
    if (!this.led.delete(group)) return;
    this.number++;
    this.groups = [...this.groups.slice(1 - GROUPS_MAX), group];
    this.lastAtMs = nowMs;
  }

  isAnnouncing(nowMs: MonoMs): boolean {
    return this.number > 0 && nowMs - this.lastAtMs <= ANNOUNCE_MS;
  }

  /** Returns the information for a frame header, or null if this node has never lost leadership. */
  forHeader(nowMs: MonoMs): LeadershipEndings | null {
    if (this.number === 0) return null;
    if (this.groups.length > 0 && !this.isAnnouncing(nowMs)) this.groups = [];
    return { number: this.number, groups: this.groups };
  }
}

const REFRESH_MS = 1000;

/**
 * The nodes that this node sends heartbeats to, which are those that share a group with it. The list is rebuilt from
 * the replicas' configurations when the set of replicas or the shard map changes. It is also rebuilt once per second,
 * because this class isn't notified of configuration changes.
 */
class HeartbeatPeers {
  private nodes: NodeId[] = [];
  /** The inputs that the list was built from, and when it was built. */
  private replicaCount = -1;
  private mapVersion = -1;
  private madeAtMs: MonoMs = 0;

  constructor(
    private readonly self: NodeId,
    private readonly replicas: ReadonlyMap<GroupId, Replica>,
  ) {}

  list(mapVersion: number, nowMs: MonoMs): readonly NodeId[] {
    const isFresh =
      this.replicaCount === this.replicas.size &&
      this.mapVersion === mapVersion &&
      nowMs - this.madeAtMs < REFRESH_MS;
    if (isFresh) return this.nodes;
    this.replicaCount = this.replicas.size;
    this.mapVersion = mapVersion;
    this.madeAtMs = nowMs;
    const found = new Set<NodeId>();
    for (const replica of this.replicas.values()) {
      for (const { node } of replica.configuration.homes) found.add(node);
    }
    found.delete(this.self);
    found.delete(0);
    this.nodes = [...found].sort((a, b) => a - b);
    return this.nodes;
  }
}

function hasMemberOn(replica: Replica, node: NodeId): boolean {
  return replica.configuration.homes.some((home) => home.node === node);
}
