/**
 * A node's share in quiescence (docs/decisions/0006-quiescence.md). A quiesced group sends no heartbeats
 * and gets no ticks, so its replicas can't notice that a node went down. The host watches the other nodes on
 * behalf of all quiesced groups, and wakes those that are concerned when a node goes down, comes back, or
 * stops leading them.
 *
 * `ReplicaQuiescence` (group/quiescence.ts) has the replica's share: it decides whether the replica has no
 * work left, so that its group may quiesce.
 */
import type { Counter, GroupId, MonoMs, NodeId } from '../base/index.js';
import type { LeadershipEndings, RaftFrameHeader } from '../codec/index.js';
import type { Replica } from '../group/index.js';
import { homeOf, quorumVote, type Message } from '../raft/index.js';

/** A tick that comes more than this many ticks after the last one is late: the event loop was blocked. */
const LATE_TICKS = 3;

export interface HostQuiescenceDeps {
  readonly nodeId: NodeId;
  readonly tickMs: number;
  readonly heartbeatTicks: number;
  readonly electionTicks: number;
  readonly replicas: ReadonlyMap<GroupId, Replica>;
  readonly mapVersion: () => number;
  /** Sends a node an empty frame, unless it gets another one in this turn. */
  readonly touch: (node: NodeId) => void;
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
   * Whether the message is an outdated offer to quiesce: its leader may have stepped down, and that news can
   * overtake the offer.
   */
  isOldOffer(from: NodeId, header: RaftFrameHeader, message: Message): boolean {
    return message.type === 'heartbeat' && message.quiesce && !this.liveness.isCurrent(from, header);
  }

  /** Wakes the groups that the news of other nodes concerns. */
  takeNews(): void {
    for (const news of this.liveness.takeNews()) {
      switch (news.kind) {
        case 'leaderships_ended':
          this.onLeadershipsEnded(news.node, news.groups);
          break;
        case 'process_ended':
          this.onLeadershipsEnded(news.node, null);
          this.loseLeaders(news.node);
          break;
        case 'back':
          this.wakeLeaders((replica) => hasMemberOn(replica, news.node));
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
    // A quiesced leader would not notice that it has lost its quorum. Once awake it does, and steps down.
    this.wakeLeaders((replica) => !this.hasMajority(replica));
  }

  /** Whether a majority of the group's voters is on nodes that are up, as far as this node knows. */
  private hasMajority({ configuration }: Replica): boolean {
    const lives = (node: NodeId): boolean => node === this.deps.nodeId || !this.liveness.isDown(node);
    return quorumVote(configuration, (id) => lives(homeOf(configuration, id))) === 'won';
  }

  /** Groups that are awake need not wait until their leader has been silent for long enough. */
  private loseLeaders(node: NodeId): void {
    for (const replica of this.deps.replicas.values()) {
      if (replica.raft.role === 'follower' && replica.leaderNode === node)
        replica.raft.loseLeader(patienceTicks(replica));
    }
  }

  private wakeLeaders(concerns: (replica: Replica) => boolean): void {
    for (const replica of this.deps.replicas.values()) {
      const { raft } = replica;
      if (raft.quiesced && raft.role === 'leader' && concerns(replica)) replica.quiescence.wake(false);
    }
  }

  // ---- time ----------------------------------------------------------------------------------------------------

  /**
   * Judges the other nodes, gives ticks to the groups that are awake, and sends heartbeats to nodes. `visit`
   * as for `TickScheduler.tick`.
   */
  tick(tickCount: number, nowMs: MonoMs, visit: (replica: Replica) => boolean): void {
    const { deps } = this;
    this.liveness.judge(nowMs);
    this.takeNews();
    this.tickScheduler.tick(visit);
    if (tickCount % deps.heartbeatTicks !== 0) return;
    for (const node of this.heartbeatPeers.list(deps.mapVersion(), nowMs)) deps.touch(node);
  }
}

/** Delay before the first voter campaigns. By then the others know that the leader's process ended, and will vote. */
const FIRST_CAMPAIGN_DELAY_TICKS = 2;
/**
 * Time between the campaigns of two voters, so that they don't split the votes. On a busy machine one node may
 * learn of the ended process 100 ms after another.
 */
const CAMPAIGN_INTERVAL_TICKS = 4;

/**
 * How long a follower waits before it campaigns after its leader's process has ended. The voters campaign one
 * after the other. Their order differs between groups, so that each remaining node gets its share of the
 * leaderships.
 */
function patienceTicks({ id, group, raft, configuration }: Replica): number {
  const others = configuration.voters.filter((voter) => voter !== raft.leader);
  // There are none if the only voter led a group with learners. No other replica can lead such a group.
  const place = others.length === 0 ? 0 : (Math.max(0, others.indexOf(id)) + group) % others.length;
  return FIRST_CAMPAIGN_DELAY_TICKS + CAMPAIGN_INTERVAL_TICKS * place;
}

/**
 * What may wake quiesced groups. `leaderships_ended`: the node no longer leads `groups`, or, if null, any of the
 * groups that it led.
 */
export type NodeNews =
  | { readonly kind: 'leaderships_ended'; readonly node: NodeId; readonly groups: readonly GroupId[] | null }
  /** The node's process is known to have ended. */
  | { readonly kind: 'process_ended'; readonly node: NodeId }
  /** The node is up again, or was restarted. Groups that are led here may have quiesced without it. */
  | { readonly kind: 'back'; readonly node: NodeId }
  /** This node itself was blocked for so long that others believe it to be down. Its leaders must send something. */
  | { readonly kind: 'stalled' };

/**
 * A process that ended has lost its links. A process that is blocked has not. So while the link is up a node
 * may be silent this many times longer. No client waits for quiesced groups, and waking them all because of a
 * busy node would make it busier.
 */
const LINK_UP_PATIENCE = 4;

/**
 * Frames that a process sent before it ended arrive within this time. If a node sends frames with a lower
 * boot number for longer, it has lost the higher one: its disk did not keep it, and the clock that replaced
 * it was ahead.
 */
const LATE_FRAMES_MS_MAX = 5_000;

interface Peer {
  bootNumber: number;
  /** How many leaderships have ended in the node's present process. */
  endings: number;
  /** When the first frame of that process came. */
  heardSinceMs: MonoMs;
  heardAtMs: MonoMs;
  /** The link went down, and no frame has come since. */
  linkDown: boolean;
  down: boolean;
}

/**
 * Knows which nodes are up, from the Raft frames that they send (docs/decisions/0006-quiescence.md). So each
 * node is watched once, and not for each group. Collects news for the host's next turn, and decides nothing
 * about groups.
 *
 * Invariants: as long as a process runs the number of its ended leaderships only grows; a node goes down in
 * `judge` or `onProcessEnded`, and comes up in `hear`; late frames of an earlier process of the node have no
 * effect.
 */
export class NodeLiveness {
  private readonly peers = new Map<NodeId, Peer>();
  private news: NodeNews[] = [];
  private judgedAtMs: MonoMs | null = null;
  private isPutOff = false;

  constructor(
    /** A node whose link is down is down itself when it has been silent for this long. */
    private readonly silenceMs: number,
    /**
     * When `judge` is called later than this after the last time, the judgement is put off once: the sockets
     * are to be read first.
     */
    private readonly lateMs: number,
  ) {}

  /** A frame came. Returns whether it is the first one of a node that was restarted. */
  hear(from: NodeId, header: RaftFrameHeader, nowMs: MonoMs): boolean {
    const { bootNumber } = header;
    const endings = header.endings?.number ?? 0;
    const peer = this.peers.get(from);
    if (peer === undefined) {
      const heard = { heardSinceMs: nowMs, heardAtMs: nowMs };
      this.peers.set(from, { bootNumber, endings, ...heard, linkDown: false, down: false });
      this.news.push({ kind: 'back', node: from });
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
      this.news.push({ kind: 'leaderships_ended', node: from, groups: null }, { kind: 'back', node: from });
      return true;
    }
    if (endings > peer.endings) {
      const groups = header.endings?.groups ?? [];
      const missed = endings - peer.endings;
      peer.endings = endings;
      this.news.push({
        kind: 'leaderships_ended',
        node: from,
        groups: missed <= groups.length ? groups.slice(groups.length - missed) : null,
      });
    }
    if (wasDown) this.news.push({ kind: 'back', node: from });
    return false;
  }

  onLinkDown(node: NodeId): void {
    const peer = this.peers.get(node);
    if (peer !== undefined) peer.linkDown = true;
  }

  /** The node's process is known to have ended. Its last frames have been read, since its links went down first. */
  onProcessEnded(node: NodeId): void {
    const peer = this.peers.get(node);
    if (peer === undefined || peer.down) return;
    peer.down = true;
    this.news.push({ kind: 'process_ended', node });
  }

  /** Once a tick, after the sockets were read: nodes that have been silent for too long are down. */
  judge(nowMs: MonoMs): void {
    const sinceMs = this.judgedAtMs === null ? 0 : nowMs - this.judgedAtMs;
    this.judgedAtMs = nowMs;
    const patienceMs = LINK_UP_PATIENCE * this.silenceMs;
    if (sinceMs >= patienceMs) this.news.push({ kind: 'stalled' });
    const isLate = sinceMs > this.lateMs;
    this.isPutOff = isLate && !this.isPutOff;
    if (this.isPutOff) return;
    for (const [node, peer] of this.peers) {
      const limitMs = peer.linkDown ? this.silenceMs : patienceMs;
      if (peer.down || nowMs - peer.heardAtMs < limitMs) continue;
      peer.down = true;
      this.news.push({ kind: 'leaderships_ended', node, groups: null });
    }
  }

  takeNews(): readonly NodeNews[] {
    if (this.news.length === 0) return NOTHING;
    const { news } = this;
    this.news = [];
    return news;
  }

  get hasNews(): boolean {
    return this.news.length > 0;
  }

  /** Whether the node is down, or was never heard. */
  isDown(node: NodeId): boolean {
    return this.peers.get(node)?.down ?? true;
  }

  /** Whether the node is up, and its process has been for at least `forMs`. */
  isUpFor(node: NodeId, forMs: number, nowMs: MonoMs): boolean {
    const peer = this.peers.get(node);
    return peer !== undefined && !peer.down && nowMs - peer.heardSinceMs >= forMs;
  }

  /**
   * Whether a frame with this header is from the node's present process, and not older than its last ended
   * leadership.
   */
  isCurrent(from: NodeId, header: RaftFrameHeader): boolean {
    const peer = this.peers.get(from);
    if (peer === undefined) return false;
    return header.bootNumber === peer.bootNumber && (header.endings?.number ?? 0) === peer.endings;
  }
}

const NOTHING: readonly NodeNews[] = [];

/** Each quiesced replica is looked at once in this time. */
const LOOK_MS = 1000;
/** Each quiesced replica with expired items is woken within this time. */
const WAKE_MS = 60_000;

/**
 * Gives ticks to the replicas whose group is awake. A replica leaves the list when its group quiesces, and comes
 * back in the turn in which it was woken. So quiesced groups cost nothing, however many there are, except for
 * one thing: within a second each of them is looked at once, and woken if it leads and has expired items.
 *
 * Looking at a replica costs next to nothing, but waking it costs messages and disk writes. If many shards had
 * expired items at all times, none would stay quiesced. So only one replica is woken at a tick, or as many as
 * needed for each to be woken within a minute.
 */
export class TickScheduler {
  private readonly ticking: Replica[] = [];
  private sweep: Iterator<Replica> | null = null;
  private readonly ticksPerLook: number;
  private readonly ticksPerWake: number;

  constructor(
    private readonly replicas: ReadonlyMap<GroupId, Replica>,
    tickMs: number,
    private readonly quiesces: Counter,
  ) {
    this.ticksPerLook = Math.max(1, Math.floor(LOOK_MS / tickMs));
    this.ticksPerWake = Math.max(1, Math.floor(WAKE_MS / tickMs));
  }

  /** Call this whenever the replica may have been woken. */
  noteAwake(replica: Replica): void {
    if (replica.quiescence.ticking || replica.raft.quiesced) return;
    replica.quiescence.ticking = true;
    this.ticking.push(replica);
  }

  /** `visit` gives a replica its tick, and returns whether it needs further ones. */
  tick(visit: (replica: Replica) => boolean): void {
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
    this.sweepSome();
  }

  private sweepSome(): void {
    const { size } = this.replicas;
    let wakes = Math.ceil(size / this.ticksPerWake);
    for (let looks = Math.ceil(size / this.ticksPerLook); looks > 0 && wakes > 0; looks--) {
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

const TELL_MS = 2000;
/** If more leaderships end in that time, a node that missed some wakes all groups that followed this node. */
const GROUPS_MAX = 64;

/**
 * The leaderships that have ended on this node. The headers of its frames tell the other nodes, so that they
 * wake the groups. The endings are numbered, so that a node notices when it has missed some. The groups are
 * listed for `TELL_MS`.
 */
export class EndedLeaderships {
  /** Groups led here. */
  private readonly led = new Set<GroupId>();
  /** How many leaderships have ended since the process started. */
  private number = 0;
  /** The groups of the leaderships that ended last. */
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

  /** For the header of a frame; null while no leadership has ended. */
  forHeader(nowMs: MonoMs): LeadershipEndings | null {
    if (this.number === 0) return null;
    if (this.groups.length > 0 && nowMs - this.lastAtMs > TELL_MS) this.groups = [];
    return { number: this.number, groups: this.groups };
  }
}

const REFRESH_MS = 1000;

/**
 * The nodes to which this node sends heartbeats: those that have a replica of the same groups. The list is
 * made from the replicas' configurations when the replicas or the shard map have changed, and once a second,
 * since changes of configurations are not reported here.
 */
class HeartbeatPeers {
  private nodes: NodeId[] = [];
  /** What the list was made from, and when. */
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
