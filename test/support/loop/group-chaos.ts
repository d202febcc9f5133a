/**
 * Runs one group on real hosts under a random schedule: clients pipeline reads and writes to the leader, leaders are
 * partitioned or transfer leadership, and clocks differ. The history must be linearizable and preserve each
 * connection's order, and a quiesced group must still serve its members. Each profile makes a case common that is rare
 * in the full simulator:
 *
 *
 *  conflicts   leaders are partitioned with writes in flight, so that their entries are overwritten
 *  expiry      short TTLs, few writes, and leadership that moves between nodes with skewed clocks: a key that expired
 *              under one leader must stay expired under the next, even if its clock is behind
 *  handover    the same case, scripted: the leader hands over as soon as a read has seen that a key expired
 *  lag         scripted: a follower with a slow disk is asked for a key while it can apply only an older write to it
 *  sleep       almost no load, and nodes that crash and restart while the group is quiesced
 */
import { encodeUtf8, must, Prng } from '../../../src/foundation/base/index.js';
import { CommandFlag } from '../../../src/replication/group/index.js';
import type { MembershipChange } from '../../../src/replication/raft/index.js';
import { checkHistory } from '../../../chaos/history/check-history.js';
import { History, type OpenOperation } from '../../../chaos/history/history-record.js';
import { getCommand, RecordingSink, setCommand } from './commands.js';
import { ELECTION_MS, TestHosts, type TestNode } from './hosts.js';

export type GroupProfile = 'conflicts' | 'expiry' | 'handover' | 'lag' | 'sleep';

/** A group violated the guarantee named by `rule`. */
export class GroupViolation extends Error {
  override readonly name = 'GroupViolation';

  constructor(
    readonly rule: string,
    what: string,
  ) {
    super(what);
  }
}

const GROUP = 1;
const NODES = 3;
const CONNECTIONS = 6;
const RUN_MS = 4_000;
const STEP_MS = 4;
const SLOW_FLUSH_MS = 40;
const KEYS = ['a', 'b'];
/** Below the clock offset at which a node refuses to lead (clock-watch.ts). */
const CLOCK_OFFSET_MS_MAX = 300;
const TTL_MS_MAX = 60;
/** How long to wait without faults: many election timeouts. */
const TIMEOUT_MS = 20 * ELECTION_MS;
const STEPS_OF_CHECK_MAX = 300_000;

interface Pending {
  readonly operation: OpenOperation;
  readonly isInLog: boolean;
}

/**
 * A client of one node. It submits commands with the same flags as a gateway
 * (docs/design/requests.md#order).
 */
class Connection {
  private readonly sink = new RecordingSink();
  private readonly pending = new Map<number, Pending>();
  /** The pending reads that bypass the log. A read in the log is ordered like a write. */
  private reads = 0;
  private position = 0;

  constructor(
    private readonly chaos: GroupChaos,
    private readonly node: TestNode,
    readonly number: number,
  ) {
    this.sink.onLine = (line) => this.onReply(line);
  }

  get(key: string): void {
    const command = getCommand(key);
    const isInLog = this.pending.size > this.reads;
    const token = this.begin(key, null, 0, isInLog);
    const replica = this.node.replica(GROUP);
    const flags = this.reads > 0 ? CommandFlag.afterReads : 0;
    if (isInLog) replica.submitWrite(command, 0, command.length, this.sink, token, flags);
    else replica.submitRead(command, 0, command.length, this.sink, token);
  }

  /** The receiving node serves this read, unordered with respect to the other commands. */
  getAnywhere(key: string): void {
    const command = getCommand(key);
    const token = this.begin(key, null, 0, false, 'none');
    const replica = this.node.replica(GROUP);
    replica.submitRead(command, 0, command.length, this.sink, token);
  }

  set(key: string, ttlMs: number): void {
    const value = this.chaos.freshValue();
    const command = setCommand(key, encodeUtf8(value), ttlMs);
    const token = this.begin(key, value, ttlMs, true);
    const flags = this.reads > 0 ? CommandFlag.afterReads : 0;
    const replica = this.node.replica(GROUP);
    replica.submitWrite(command, 0, command.length, this.sink, token, flags);
  }

  get serves(): boolean {
    return this.node.replica(GROUP).serves;
  }

  private begin(
    key: string,
    value: string | null,
    ttlMs: number,
    isInLog: boolean,
    order: 'all' | 'none' = 'all',
  ): number {
    const { history, nowNs } = this.chaos;
    const operation: OpenOperation = {
      client: history.freshClient(),
      op: value === null ? 'get' : 'put',
      key,
      value,
      expected: null,
      ttlMs,
      callNs: nowNs,
      connection: this.number,
      position: this.position,
      order,
    };
    history.begin(operation);
    this.pending.set(this.position, { operation, isInLog });
    if (!isInLog) this.reads++;
    return this.position++;
  }

  private onReply(line: string): void {
    const [, token, rejected, text] = /^(\d+)(?:( rejected).*|: (.*))$/.exec(line) ?? [];
    const pending = this.pending.get(Number(token));
    if (pending === undefined) throw new GroupViolation('one answer each', `unasked: ${line}`);
    this.pending.delete(Number(token));
    if (!pending.isInLog) this.reads--;
    const { operation } = pending;
    const isRead = operation.op === 'get';
    const { history, nowNs } = this.chaos;
    if (rejected !== undefined) history.end(operation, 'fail', null, nowNs);
    else if (text === 'OUTCOME_UNKNOWN') history.end(operation, 'unknown', null, nowNs);
    else if (isRead && text === 'nil') history.end(operation, 'ok', null, nowNs);
    else if (isRead && text?.startsWith('"')) history.end(operation, 'ok', text.slice(1, -1), nowNs);
    else if (!isRead && text === 'ok') history.end(operation, 'ok', null, nowNs);
    else throw new GroupViolation('answers are of their command', `${operation.op} was answered ${text}`);
  }

  /** Abandons the commands that will never get a reply. */
  giveUp(): void {
    for (const { operation } of this.pending.values()) this.chaos.history.end(operation, 'unknown', null, 0);
    this.pending.clear();
  }

  get isIdle(): boolean {
    return this.pending.size === 0;
  }
}

export class GroupChaos {
  readonly history = new History();
  readonly hosts: TestHosts;
  /** Counts rare events, so that a test can check that they happened. */
  readonly counts = { cuts: 0, transfers: 0, sleeps: 0, gone: 0 };
  private readonly prng: Prng;
  private readonly connections: Connection[] = [];
  private values = 0;
  /** If true, some connections only read and the others only write, so no read goes through the log. */
  private readonly isApart: boolean;

  constructor(
    readonly seed: number,
    private readonly profile: GroupProfile,
  ) {
    this.prng = new Prng(seed);
    this.isApart = this.prng.stream('connections').chance(0.5);
    const offsets = this.prng.stream('offsets');
    const wallOffsetsMs = Array.from({ length: NODES }, () => offsets.below(CLOCK_OFFSET_MS_MAX));
    this.hosts = new TestHosts(NODES, { seed, wallOffsetsMs });
    this.hosts.addGroup(GROUP);
    for (let i = 0; i < CONNECTIONS; i++) {
      this.connections.push(new Connection(this, this.hosts.node((i % NODES) + 1), i));
    }
  }

  get nowNs(): number {
    return Math.round(this.hosts.world.loop.now() * 1e6);
  }

  freshValue(): string {
    return `v${++this.values}`;
  }

  run(): void {
    this.hosts.start();
    this.hosts.leader(GROUP);
    if (this.profile === 'sleep') this.playQuiet();
    else if (this.profile === 'handover') this.playHandovers();
    else if (this.profile === 'lag') this.playLag();
    else this.playBusy();
    this.check();
  }

  // ---- busy groups -----------------------------------------------------------------------------------------------

  private playBusy(): void {
    const { hosts, prng, profile } = this;
    const { world } = hosts;
    const endMs = world.loop.now() + RUN_MS;
    let nextFaultMs = world.loop.now() + prng.below(200);
    while (world.loop.now() < endMs) {
      if (world.loop.now() >= nextFaultMs) nextFaultMs = world.loop.now() + this.disturb();
      if (profile === 'expiry') this.workOnExpiry();
      else this.workOnConflicts();
      world.run(prng.unit() * STEP_MS);
    }
    hosts.peers.healAll();
    hosts.peers.latencyMs = () => 1;
    const waiting = (): boolean => this.connections.some((connection) => !connection.isIdle);
    for (let waitedMs = 0; waiting() && waitedMs < TIMEOUT_MS; waitedMs += 10) world.run(10);
    for (const connection of this.connections) connection.giveUp();
  }

  /** Returns how long until the next fault. */
  private disturb(): number {
    const { hosts, prng } = this;
    const { peers } = hosts;
    peers.healAll();
    peers.latencyMs = () => 1;
    const leader = hosts.nodes.find((node) => node.replica(GROUP).serves)?.id ?? 1;
    if (prng.chance(this.profile === 'expiry' ? 0.8 : 0.2)) {
      this.counts.transfers++;
      hosts.node(leader).replica(GROUP).raft.transferLeader(prng.between(1, NODES));
      hosts.node(leader).host.markDirty(hosts.node(leader).replica(GROUP));
      return prng.between(40, 250);
    }
    this.counts.cuts++;
    if (prng.chance(0.6)) peers.isolate(leader);
    else {
      // Delay the leader's messages in both directions.
      const [slowOut, slowIn] = prng.pick([
        [true, true],
        [true, false],
        [false, true],
      ] as const);
      const delayMs = prng.between(30, 400);
      peers.latencyMs = (from, to) =>
        (slowOut && from === leader) || (slowIn && to === leader) ? delayMs : 1 + prng.below(4);
    }
    return prng.between(100, 500);
  }

  private workOnConflicts(): void {
    const { prng } = this;
    const connection = prng.pick(this.connections);
    if (prng.chance(0.1)) connection.getAnywhere(prng.pick(KEYS));
    if (!connection.serves) return;
    for (let left = prng.below(4); left > 0; left--) {
      const reads = this.isApart ? connection.number % 2 === 0 : prng.chance(0.5);
      if (reads) connection.get(prng.pick(KEYS));
      else connection.set(prng.pick(KEYS), 0);
    }
  }

  private workOnExpiry(): void {
    const { prng } = this;
    const connection = prng.pick(this.connections);
    if (!connection.serves) return;
    const key = prng.pick(KEYS);
    const draw = prng.below(100);
    // Keep writes rare, because each one carries the current time to the next leader.
    if (draw < 3) connection.set(key, prng.between(5, TTL_MS_MAX));
    else if (draw < 50) connection.get(key);
    else if (draw < 53) {
      // The preceding read must not see the write, even if it has to wait for the log's time.
      connection.get(key);
      connection.set(key, prng.between(5, TTL_MS_MAX));
    }
  }

  /** Leadership goes around the nodes, so some leaders have a clock that is behind the previous one's. */
  private playHandovers(): void {
    const { hosts, prng } = this;
    const ask = (node: TestNode, send: (connection: Connection) => void): void => {
      const connection = must(this.connections[node.id - 1], 'connection');
      send(connection);
      this.demand(() => connection.isIdle, 'a leader answers without faults');
    };
    for (let round = 0; round < 4 * NODES; round++) {
      const leader = hosts.leader(GROUP);
      const next = hosts.node((leader.id % NODES) + 1);
      const key = `handover-${round}`;
      const ttlMs = prng.between(5, TTL_MS_MAX);
      ask(leader, (connection) => connection.set(key, ttlMs));
      hosts.world.run(ttlMs);
      ask(leader, (connection) => connection.get(key));
      this.counts.transfers++;
      leader.replica(GROUP).raft.transferLeader(next.id);
      leader.host.markDirty(leader.replica(GROUP));
      this.demand(() => next.replica(GROUP).serves, 'leadership can be transferred');
      ask(next, (connection) => connection.get(key));
      // Wait until every clock has passed the log's time.
      hosts.world.run(CLOCK_OFFSET_MS_MAX);
    }
  }

  private playLag(): void {
    const { hosts } = this;
    const leader = hosts.leader(GROUP).id;
    const slow = (leader % NODES) + 1;
    const writer = must(this.connections[leader - 1], 'connection');
    const reader = must(this.connections[slow - 1], 'connection');
    hosts.world.run(SLOW_FLUSH_MS);
    hosts.flushMs = (node) => (node === slow ? SLOW_FLUSH_MS : 2);
    // The follower's first log write has only the first value.
    for (let i = 0; i < 2; i++) {
      writer.set('a', 0);
      this.demand(() => writer.isIdle, 'a slow follower delays no write');
    }
    reader.getAnywhere('a');
    this.demand(() => reader.isIdle, 'a slow follower answers reads');
  }

  private check(): void {
    const slackMs = CLOCK_OFFSET_MS_MAX + TTL_MS_MAX;
    const bounds = { earlyMs: slackMs, lateMs: slackMs + TIMEOUT_MS };
    const failure = checkHistory(this.history, bounds, STEPS_OF_CHECK_MAX);
    for (const { asked, output, status } of this.history.operations)
      if (asked.op === 'get' && status === 'ok' && output === null) this.counts.gone++;
    if (failure === null) return;
    if (failure.what.startsWith('undecided')) throw new Error(`key ${failure.key}: ${failure.what}`);
    throw new GroupViolation('linearizability', `key ${failure.key}: ${failure.what}`);
  }

  // ---- quiet groups ----------------------------------------------------------------------------------------------

  private playQuiet(): void {
    const { hosts, prng } = this;
    for (let round = 0; round < 4; round++) {
      this.fallAsleep(hosts.nodes);
      const leader = hosts.leader(GROUP);
      const away = prng.chance(0.5) ? leader : hosts.node((leader.id % NODES) + 1);
      const rest = hosts.nodes.filter((node) => node !== away);
      // A learner never campaigns, so after it returns only the leader can initiate contact.
      const isLearner = away !== leader && prng.chance(0.5);
      if (isLearner) {
        this.changeMembers({ demote: [away.id] });
        this.fallAsleep(hosts.nodes);
      }
      hosts.peers.isolate(away.id);
      const isLed = (): boolean => rest.some((node) => node.replica(GROUP).serves);
      this.demand(isLed, 'a group whose leader died is led again');
      // The remaining nodes may write and then quiesce.
      if (prng.chance(0.7)) {
        const writer = this.connections.find((_, i) => hosts.node((i % NODES) + 1).replica(GROUP).serves);
        writer?.set(prng.pick(KEYS), 0);
        hosts.world.run(prng.below(100));
      }
      if (prng.chance(0.7)) this.fallAsleep(rest);
      hosts.peers.healAll();
      this.demand(() => hosts.agree(GROUP), 'who comes back is caught up');
      if (isLearner) this.changeMembers({ promote: [away.id] });
    }
    for (const connection of this.connections) connection.giveUp();
  }

  private changeMembers(change: Pick<MembershipChange, 'promote' | 'demote'>): void {
    const isDone = (): boolean => {
      const replica = this.hosts.leader(GROUP).replica(GROUP);
      const { version } = replica.configuration;
      return replica.changeMembers({ ...change, expectedVersion: version }).kind === 'appended';
    };
    this.demand(isDone, 'the members of a group can be changed');
  }

  private fallAsleep(nodes: readonly TestNode[]): void {
    const sleeps = (): boolean => nodes.every((node) => node.replica(GROUP).raft.quiesced);
    this.demand(sleeps, 'an idle group falls asleep');
    this.counts.sleeps++;
    this.hosts.world.run(this.prng.below(3 * ELECTION_MS));
  }

  /** Requires the condition to become true within a bounded time without faults. */
  private demand(holds: () => boolean, rule: string): void {
    const { world } = this.hosts;
    const endMs = world.loop.now() + TIMEOUT_MS;
    while (!holds()) {
      if (world.loop.now() >= endMs) throw new GroupViolation(rule, `not within ${TIMEOUT_MS} ms: ${rule}`);
      world.run(5);
    }
  }
}
