/**
 * Goal: whatever happens to leaders and links, every command gets one reply, rejected commands never ran, successful
 * ones did, and no write runs twice. A connection's commands on one shard take effect in order. Method: three nodes'
 * gateways and forward servers run on fake replicas that follow the real rules: writes run in log order, reads run in
 * arrival order at any time (but before a write that depends on them), followers answer or withdraw reads, and pending
 * commands are rejected when leadership is lost.
 * Leaders move, hints lag and links break, all determined by the seed.
 */
import { expect, test } from 'vitest';
import type { Prng } from '../../src/foundation/base/index.js';
import { getCommand, RecordingSink, sessionOf, setCommand } from '../support/loop/commands.js';
import { GatewayWorld, type FakeReplica, type Handed } from '../support/loop/gateway.js';
import { seedsToPlay } from '../support/runner/run-length.js';

const SHARD = 1;
const NODES = [1, 2, 3];

interface Effect {
  readonly key: string;
  readonly isWrite: boolean;
}

/** One shard, with the order in which its leaders ran the commands. */
class Shard {
  leader = 1;
  term = 1;
  readonly effects: Effect[] = [];
  /** Writes that were resolved after they ran. */
  repeated = 0;
  followerReads = 0;
  private readonly ranInSession = new Set<string>();
  private readonly ruledOut = new Set<string>();
  private readonly reads = new Map<FakeReplica, Handed[]>();

  constructor(
    private readonly w: GatewayWorld,
    private readonly prng: Prng,
  ) {
    for (const id of NODES) {
      const replica = w.node(id).replica(SHARD);
      this.reads.set(replica, []);
      replica.hasFollowerReads = true;
      // Writes enter the log in arrival order. Reads bypass the log.
      replica.onHanded = (command) => {
        if (command.kind !== 'read' || command.followerQueueId !== 0) return;
        replica.handed.pop();
        this.readsOf(replica).push(command);
      };
    }
    this.tell();
  }

  /** Moves the leadership. The old leader rejects the commands that it hasn't run, and may lead again later. */
  move(): void {
    const old = this.w.node(this.leader).replica(SHARD);
    this.leader = this.prng.pick(NODES);
    this.term++;
    old.serves = false;
    this.rejectAll(old);
    this.tell();
  }

  private tell(): void {
    const { leader, term } = this;
    for (const id of NODES) {
      const node = this.w.node(id);
      const replica = node.replica(SHARD);
      replica.serves = id === leader;
      this.withdrawAll(replica);
      // The other nodes learn about the new leader after a delay, or only from the next hint.
      const late = id === leader ? 0 : this.prng.below(200);
      this.w.world.loop.schedule(0, late, () => {
        if (this.term !== term) return;
        replica.leaderNode = leader;
        node.hints.update(SHARD, term, 1, leader);
      });
    }
  }

  work(): void {
    for (const id of NODES) {
      const replica = this.w.node(id).replica(SHARD);
      if (id !== this.leader) {
        this.follow(replica);
        continue;
      }
      for (let left = this.prng.below(6); left > 0; left--) {
        if (this.prng.chance(0.4)) this.runRead(replica);
        else this.runWrite(replica);
      }
    }
  }

  /** A follower answers its oldest read, or withdraws the reads of that read's connection, or falls behind. */
  private follow(replica: FakeReplica): void {
    const { prng } = this;
    if (prng.chance(0.05)) replica.hasFollowerReads = prng.chance(0.8);
    for (let left = prng.below(3); left > 0; left--) {
      const command = replica.handed[0];
      if (command === undefined) return;
      if (prng.chance(0.2)) replica.withdrawReads(command.followerQueueId);
      else {
        this.followerReads++;
        this.effects.push({ key: keyOf(command), isWrite: false });
        replica.ok();
      }
    }
  }

  private withdrawAll(replica: FakeReplica): void {
    for (const queueId of new Set(replica.handed.map(({ followerQueueId }) => followerQueueId)))
      if (queueId !== 0) replica.withdrawReads(queueId);
  }

  private runWrite(replica: FakeReplica): void {
    const command = replica.handed[0];
    if (command === undefined) return;
    if (command.afterReads) while (this.readsOf(replica).length > 0) this.runRead(replica);
    const session = sessionOf(command.bytes);
    // As in the state machine, `resolve` returns the write's result, or prevents the write from ever running.
    if (session !== null && this.ranInSession.has(session)) this.repeated++;
    else if (session !== null && (command.text === 'resolve' || this.ruledOut.has(session))) {
      this.ruledOut.add(session);
      return replica.notApplied();
    } else this.effects.push({ key: keyOf(command), isWrite: command.text.startsWith('set') });
    if (session !== null) this.ranInSession.add(session);
    replica.ok();
  }

  private runRead(replica: FakeReplica): void {
    const reads = this.readsOf(replica);
    const command = reads.shift();
    if (command === undefined) return;
    this.effects.push({ key: keyOf(command), isWrite: false });
    replica.handed.unshift(command);
    replica.ok();
  }

  private rejectAll(replica: FakeReplica): void {
    for (const command of this.readsOf(replica).splice(0)) replica.handed.push(command);
    while (replica.handed.length > 0) replica.reject('NOT_LEADER', this.prng.chance(0.5) ? this.leader : 0);
  }

  private readsOf(replica: FakeReplica): Handed[] {
    return this.reads.get(replica) as Handed[];
  }
}

/** Each command is identified by its key, `SINK.TOKEN`. */
function keyOf(command: Handed): string {
  return (command.text.split(' ')[1] ?? '').split('=')[0] ?? '';
}

function numberOf(key: string): number {
  return Number(key.split('.')[1]);
}

interface Run {
  readonly sinks: RecordingSink[];
  /** For each sink, whether each of its commands is a write. */
  readonly writes: boolean[][];
  readonly shard: Shard;
  readonly gatewaysAreEmpty: boolean;
  /** The number of frames that were relayed through a third node. */
  readonly passedOn: number;
}

/** How often and how long links between two nodes are cut, one at a time. */
interface Cuts {
  readonly chance: number;
  readonly msMax: number;
}
const NO_CUTS: Cuts = { chance: 0, msMax: 0 };
const SHORT_CUTS: Cuts = { chance: 0.02, msMax: 300 };
/** These cuts last long enough for commands to be relayed through another node. */
const LONG_CUTS: Cuts = { chance: 0.1, msMax: 2_500 };

function runSchedule(seed: number, cuts: Cuts, steps = 400): Run {
  const w = new GatewayWorld(3, { seed, inflightBytesMax: 1 << 30 });
  const { prng } = w.world;
  const shard = new Shard(w, prng.stream('shard'));
  w.peers.latencyMs = () => 1 + prng.below(5);
  const sinks = Array.from({ length: 4 }, () => new RecordingSink());
  const writes = sinks.map((): boolean[] => []);
  let isCut = false;
  for (let step = 0; step < steps; step++) {
    const i = prng.below(sinks.length);
    const own = writes[i] as boolean[];
    for (let left = prng.below(4); left > 0; left--) {
      const isWrite = prng.chance(i < 2 ? 0.6 : 0.15);
      const key = `${i}.${own.length}`;
      const command = isWrite ? setCommand(key, 'v') : getCommand(key);
      // A connection belongs to one node.
      w.node((i % 3) + 1).submit(sinks[i] as RecordingSink, own.length, command, 3000);
      own.push(isWrite);
    }
    if (prng.chance(0.04)) shard.move();
    if (cuts !== NO_CUTS && !(isCut && cuts === LONG_CUTS) && prng.chance(cuts.chance)) {
      const [a, b] = prng.shuffle([...NODES]) as [number, number];
      w.peers.cut(a, b);
      isCut = true;
      w.world.loop.schedule(0, prng.below(cuts.msMax), () => {
        w.peers.heal(a, b);
        isCut = false;
      });
    }
    w.run(prng.below(12));
    shard.work();
  }
  for (let i = 0; i < 1000; i++) {
    w.run(5);
    shard.work();
  }
  const gatewaysAreEmpty = sinks.every(
    (sink) => sink.queue.total + sink.queue.writes + sink.queue.localOf(SHARD) === 0,
  );
  const passedOn = w.nodes.reduce((sum, node) => sum + node.passedOn, 0);
  return { sinks, writes, shard, gatewaysAreEmpty, passedOn };
}

/** Throws at the first invariant that the run violated. */
function check({ sinks, writes, shard, gatewaysAreEmpty }: Run): void {
  expect(gatewaysAreEmpty).toBe(true);
  const ran = new Map<string, number>();
  for (const { key } of shard.effects) ran.set(key, (ran.get(key) ?? 0) + 1);
  for (const [i, sink] of sinks.entries()) {
    const replies = new Map<string, string>();
    for (const line of sink.lines) {
      const [token, outcome] = line.split(': ') as [string, string];
      if (replies.has(token)) throw new Error(`${i}.${token} was answered twice`);
      replies.set(token, outcome);
    }
    const own = writes[i] as boolean[];
    expect(replies.size, `answers of connection ${i}`).toBe(own.length);
    for (const [token, isWrite] of own.entries()) {
      const outcome = replies.get(String(token));
      const times = ran.get(`${i}.${token}`) ?? 0;
      if (outcome === 'ok' && times < 1) throw new Error(`${i}.${token} is called done and never ran`);
      if (!isWrite) continue;
      if (times > 1) throw new Error(`write ${i}.${token} ran ${times} times`);
      if (outcome !== 'ok' && outcome !== 'OUTCOME_UNKNOWN' && times > 0) {
        throw new Error(`write ${i}.${token} ran and is called ${String(outcome)}`);
      }
    }
    checkOrder(i, shard.effects, replies);
  }
}

/**
 * A connection's commands take effect in order. A command with an unknown outcome may run at any later time.
 */
function checkOrder(
  connection: number,
  effects: readonly Effect[],
  replies: ReadonlyMap<string, string>,
): void {
  const last = new Map<string, number>();
  for (const [at, { key }] of effects.entries()) last.set(key, at);
  const own = effects
    .map(({ key, isWrite }, at) => ({ key, isWrite, at }))
    .filter(({ key, at, isWrite }) => {
      if (!key.startsWith(`${connection}.`)) return false;
      // Only a read's last execution counts, and only if the read succeeded.
      return isWrite || (last.get(key) === at && replies.get(String(numberOf(key))) === 'ok');
    });
  let newest = -1;
  for (const { key } of own) {
    const number = numberOf(key);
    if (number < newest && replies.get(String(number)) !== 'OUTCOME_UNKNOWN') {
      throw new Error(`${key} took effect behind ${connection}.${newest}`);
    }
    newest = Math.max(newest, number);
  }
}

test('C3 commands keep their order through leader changes, and each gets one reply', () => {
  for (let seed = 1; seed <= seedsToPlay(15); seed++) {
    try {
      check(runSchedule(seed, NO_CUTS));
    } catch (error) {
      throw new Error(`seed ${seed}: ${String(error)}`, { cause: error });
    }
  }
});

test('C3 C4 when links also break, no outcome is unknown and the order is preserved', () => {
  let repeated = 0;
  for (let seed = 101; seed <= 100 + seedsToPlay(15); seed++) {
    try {
      const run = runSchedule(seed, SHORT_CUTS);
      check(run);
      expect(run.sinks.flatMap(({ lines }) => lines).filter((line) => line.endsWith('UNKNOWN'))).toEqual([]);
      repeated += run.shard.repeated;
    } catch (error) {
      throw new Error(`seed ${seed}: ${String(error)}`, { cause: error });
    }
  }
  expect(repeated).toBeGreaterThan(0);
});

test('C3 C4 the order is preserved when commands are relayed through a third node and then sent directly again', () => {
  let passedOn = 0;
  const seeds = seedsToPlay(15);
  for (let seed = 201; seed <= 200 + seeds; seed++) {
    try {
      const run = runSchedule(seed, LONG_CUTS, 1_500);
      check(run);
      passedOn += run.passedOn;
    } catch (error) {
      throw new Error(`seed ${seed}: ${String(error)}`, { cause: error });
    }
  }
  expect(passedOn / seeds).toBeGreaterThan(67);
});

test('most commands in a run succeed, so the schedule is meaningful', () => {
  const { sinks, shard } = runSchedule(7, SHORT_CUTS);
  expect(shard.followerReads).toBeGreaterThan(10);
  const lines = sinks.flatMap((sink) => sink.lines);
  expect(lines.length).toBeGreaterThan(300);
  expect(lines.filter((line) => line.endsWith(': ok')).length).toBeGreaterThan(lines.length / 2);
});
