/**
 * Chooses the *primary*, which is the node that Sentinel clients are sent to (docs/design/clients.md#sentinel). Every
 * node accepts every command, so the choice is only advice. Nodes compare their choices in surveys, and the one with
 * the highest epoch wins. Nothing is sent until a client has asked for the primary.
 *
 *   primarySurvey   u64 epoch | u32 primary
 *   its reply       u64 epoch | u32 primary | u8 1 if the sender is healthy | u8 1 if it reaches that primary
 *
 * A node is healthy if it is ready, and has recently heard from a majority of the voters of most shards, so health
 * doesn't depend on elections. A former primary that is cut off closes all its Redis connections, because it can't tell
 * which of them came through Sentinel.
 */
import { encodeUtf8, type ByteWriter, type MonoMs, type NodeId } from '../../../../foundation/base/index.js';
import { BusTopic, type MessageBus } from '../../../../cluster/bus/index.js';
import type { CancelTimer, Clock, Logger, Timers } from '../../../../foundation/ports/index.js';
import type { ClusterDirectory } from '../../../../foundation/topology/index.js';
import { respAddressOf } from '../listener-routing.js';
import type { NodeHealth } from './node-health.js';

export const SERVICE_NAME = 'mymaster';

/** The time between surveys while the primary seems healthy. */
const SURVEY_MS = 2_000;
const REPLY_MS_MAX = 500;
/** How long a choice is put off while no healthy node leads a shard, so that it falls on the election's winner. */
const ELECTION_MS_MAX = 1_000;
/** How long a client or a shutdown waits for a new primary. */
const FIND_MS_MAX = 1_500;
const RETRY_MS = 50;
/** Clients' questions start at most one survey in this time, however many there are. */
const SHARE_MS = 10;
/** After a switch, clients have this long to leave a node that is shutting down. */
const LEAVE_MS = 250;
/**
 * The clients of a dead primary are already asking for the new one. ioredis closes permanently if it gets +switch-master
 * while it waits for the answer, so that message is put off until they have reconnected.
 */
const RECONNECT_MS = 1_000;
/** A node that was blocked seems cut off until it has read its sockets, so one poll isn't enough. */
const CUT_OFF_POLLS = 2;

export interface SentinelDeps {
  readonly health: NodeHealth;
  readonly directory: ClusterDirectory;
  readonly bus: MessageBus;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly logger: Logger;
  /** Sends a message to the subscribers of this node's Sentinel listeners. */
  readonly publish: (channel: Uint8Array, message: Uint8Array) => void;
  readonly disconnectClients: () => void;
}

export class Sentinel {
  epoch = 0;
  /** 0 until the first choice. */
  private primary: NodeId = 0;
  /** Clients may have been sent to this node. They can stay after a switch. */
  private wasPrimary = false;
  private replacedMs: MonoMs = -Infinity;
  private surveyedMs: MonoMs = -Infinity;
  private vacantSinceMs: MonoMs | null = null;
  private cutOffPolls = 0;
  /** The questions that wait for the next shared survey. */
  private readonly questions: ((primary: NodeId) => void)[] = [];
  private sharedMs: MonoMs = -Infinity;
  private cancelAnnouncement: CancelTimer | null = null;
  private resignation: 'none' | 'running' | 'over' = 'none';

  constructor(private readonly deps: SentinelDeps) {
    deps.bus.handle(BusTopic.primarySurvey, (r, reply) => {
      this.adopt(r.u64(), r.u32());
      reply((w) => {
        this.writeChoice(w);
        w.u8(Number(deps.health.problem() === ''));
        w.u8(Number(deps.health.reaches(this.primary)));
      });
    });
  }

  /** Calls `done` in a later turn, with a primary that has just reported itself healthy, or with 0. */
  find(done: (primary: NodeId) => void, untilMs = this.deps.clock.monoMs() + FIND_MS_MAX): void {
    const { health, clock, timers } = this.deps;
    if (health.isCutOff()) return timers.soon(() => done(0));
    this.shareSurvey((primary) => {
      if (primary !== 0 || clock.monoMs() >= untilMs) done(primary);
      else timers.after(RETRY_MS, () => this.find(done, untilMs));
    });
  }

  /** The survey starts after the call, so its result is never older than the question. */
  private shareSurvey(done: (primary: NodeId) => void): void {
    const { clock, timers } = this.deps;
    if (this.questions.push(done) > 1) return;
    timers.after(Math.max(0, this.sharedMs + SHARE_MS - clock.monoMs()), () => {
      const questions = this.questions.splice(0);
      this.sharedMs = clock.monoMs();
      this.survey((primary) => questions.forEach((answer) => answer(primary)));
    });
  }

  poll(nowMs: MonoMs): void {
    if (this.primary === 0) return;
    const { health, logger, disconnectClients } = this.deps;
    this.cutOffPolls = health.isCutOff() ? this.cutOffPolls + 1 : 0;
    // Most clients only ask for the primary again when their connection closes.
    if (this.cutOffPolls === CUT_OFF_POLLS && this.wasPrimary) {
      logger.warn('cut off from the majority; closing connections so that Sentinel clients move');
      disconnectClients();
    }
    if (!health.seemsHealthy(this.primary) || nowMs - this.surveyedMs >= SURVEY_MS) this.survey();
  }

  /** Called repeatedly during a shutdown. Returns true once this node may close its clients' connections. */
  resign(nowMs: MonoMs): boolean {
    const { directory, health } = this.deps;
    if (
      this.resignation === 'none' &&
      this.primary === directory.nodeId &&
      health.ranking()[0]?.seemsHealthy
    ) {
      this.resignation = 'running';
      this.find(() => (this.resignation = 'over'));
    }
    return this.resignation !== 'running' && nowMs - this.replacedMs >= LEAVE_MS;
  }

  /** Confirms or replaces the primary. A confirmation doesn't wait for the slowest nodes. */
  private survey(done?: (primary: NodeId) => void): void {
    const { bus, health, directory, clock } = this.deps;
    const { epoch, primary } = this;
    /** Whether each node that has replied is healthy. */
    const replies = new Map([[directory.nodeId, health.problem() === '']]);
    let isReachedByOthers = false;
    const hasMajority = (): boolean => health.isMajority((node) => replies.has(node));
    const isUsable = (): boolean =>
      replies.get(this.primary) === true && respAddressOf(directory, this.primary, 'forward') !== null;
    const confirm = (): void => {
      if (!isUsable() || !hasMajority()) return;
      this.vacantSinceMs = null;
      done?.(this.primary);
      done = undefined;
    };
    this.surveyedMs = clock.monoMs();
    const nodes = bus.linked().filter((node) => health.reaches(node));
    bus.request(nodes, BusTopic.primarySurvey, (w) => this.writeChoice(w), {
      timeoutMs: REPLY_MS_MAX,
      onReply: (r, from) => {
        this.adopt(r.u64(), r.u32());
        replies.set(from, r.u8() === 1);
        isReachedByOthers ||= r.u8() === 1;
        if (done !== undefined) confirm();
      },
      done: () => {
        // A primary that is only slow, or has lost only some links, keeps its role.
        const isLost = replies.has(primary) ? !isUsable() : !isReachedByOthers && !health.reaches(primary);
        if (isLost && epoch === this.epoch && primary === this.primary && hasMajority()) this.choose(replies);
        confirm();
        done?.(0);
      },
    });
  }

  private choose(replies: ReadonlyMap<NodeId, boolean>): void {
    const nowMs = this.deps.clock.monoMs();
    const best = this.deps.health.ranking().find(({ id, seemsHealthy }) => seemsHealthy && replies.get(id));
    if (best === undefined) return;
    this.vacantSinceMs ??= nowMs;
    if (best.slotsLed === 0 && nowMs - this.vacantSinceMs < ELECTION_MS_MAX) return;
    this.adopt(this.epoch + 1, best.id);
    this.survey(); // tells the other nodes
  }

  /** Within an epoch, the lowest node ID wins. */
  private adopt(epoch: number, primary: NodeId): void {
    if (epoch < this.epoch || (epoch === this.epoch && primary >= this.primary)) return;
    const { directory, clock, logger } = this.deps;
    const former = this.primary;
    this.epoch = epoch;
    this.primary = primary;
    this.vacantSinceMs = null;
    if (primary === former) return;
    this.wasPrimary ||= primary === directory.nodeId;
    if (former === directory.nodeId) this.replacedMs = clock.monoMs();
    logger.info('the primary for Sentinel clients changed', { primary, former, epoch });
    if (former !== 0) this.announce(former);
  }

  private announce(former: NodeId): void {
    const { directory, health, timers, publish } = this.deps;
    this.cancelAnnouncement?.();
    const from = respAddressOf(directory, former, 'forward') ?? { host: '?', port: 0 };
    const to = respAddressOf(directory, this.primary, 'forward');
    if (to === null) return;
    const old = `${SERVICE_NAME} ${from.host} ${from.port}`;
    // node-redis listens for +sdown, but not for +switch-master.
    publish(encodeUtf8('+sdown'), encodeUtf8(`master ${old}`));
    const delayMs = former === directory.nodeId || health.reaches(former) ? 0 : RECONNECT_MS;
    this.cancelAnnouncement = timers.after(delayMs, () =>
      publish(encodeUtf8('+switch-master'), encodeUtf8(`${old} ${to.host} ${to.port}`)),
    );
  }

  private writeChoice(w: ByteWriter): void {
    w.u64(this.epoch);
    w.u32(this.primary);
  }
}
