/** When a shard's commands may be sent, where, and in which order. Tests only the rules, without nodes or timers. */
import { expect, test } from 'vitest';
import { Prng, type NodeId } from '../../../../src/foundation/base/index.js';
import { ShardRoute, type HeldCommand } from '../../../../src/server/gateway/routing/shard-route.js';
import { RecordingSink } from '../../../support/loop/commands.js';

const BYTES = new Uint8Array([9, 1, 2, 3, 9]);
const all = (): boolean => true;

function resume(route: ShardRoute): number[] {
  return route.resume(all).map(({ handle }) => handle);
}

test('rejected commands go first in their original order, followed by held commands', () => {
  const route = new ShardRoute(1);
  route.hold(40, 4, BYTES, 1, 2);
  route.holdRejected(20, 2, BYTES, 1, 3);
  route.hold(50, 5, BYTES, 1, 4);
  route.holdRejected(10, 1, BYTES, 1, 1);
  expect(route.waiting).toBe(4);
  const commands = route.resume(all);
  expect(commands.map(({ handle }) => handle)).toEqual([10, 20, 40, 50]);
  expect(commands.map(({ bytes }) => [...bytes])).toEqual([[], [1, 2], [1], [1, 2, 3]]);
  expect(route.waiting).toBe(0);
});

test('held bytes are a copy', () => {
  const route = new ShardRoute(1);
  const bytes = new Uint8Array([1, 2, 3]);
  route.hold(1, 1, bytes, 0, 3);
  bytes.fill(0);
  expect([...(route.resume(all)[0] as HeldCommand).bytes]).toEqual([1, 2, 3]);
});

test('commands that could not be sent return to the front, but a later rejection still goes before them', () => {
  const route = new ShardRoute(1);
  for (let i = 2; i <= 4; i++) route.hold(i, i, BYTES, 0, 1);
  const waiting = route.resume(all);
  route.hold(5, 5, BYTES, 0, 1);
  route.requeue(waiting.slice(1));
  route.holdRejected(1, 1, BYTES, 0, 1);
  expect(resume(route)).toEqual([1, 3, 4, 5]);
});

test('a command that arrives while held commands are being scanned is queued after them', () => {
  const route = new ShardRoute(1);
  route.hold(1, 1, BYTES, 0, 1);
  route.hold(2, 2, BYTES, 0, 1);
  const commands = route.resume(({ handle }) => {
    if (handle === 1) route.hold(3, 3, BYTES, 0, 1);
    return handle !== 1;
  });
  expect(commands.map(({ handle }) => handle)).toEqual([2, 3]);
});

test('the target or the route to it changes only when all commands are answered', () => {
  const route = new ShardRoute(1);
  expect(route.turnTo(0, 0)).toBe(false);
  expect(route.turnTo(2, 0)).toBe(true);
  route.onSent();
  expect([route.turnTo(2, 0), route.turnTo(2, 3), route.turnTo(3, 0)]).toEqual([true, false, false]);
  expect([route.hasLostLeadershipTo(0), route.hasLostLeadershipTo(2), route.hasLostLeadershipTo(3)]).toEqual([
    false,
    false,
    true,
  ]);
  route.onFinished();
  expect(route.turnTo(3, 0)).toBe(true);
});

test('a reroute waits up to a second for all replies, and waits for a leader', () => {
  const route = new ShardRoute(1);
  route.turnTo(2, 0);
  route.onSent();
  route.beginReroute(100);
  route.beginReroute(500);
  expect([route.turnTo(2, 0), route.step(3, 1099), route.step(3, 1100)]).toEqual([false, 'wait', 'give_up']);
  // A node that still leads will reply.
  expect(route.step(2, 9999)).toBe('wait');
  route.onGivenUp();
  route.hold(1, 1, BYTES, 0, 1);
  expect([route.step(0, 9999), route.step(3, 9999)]).toEqual(['wait', 'resume']);
  expect(resume(route)).toEqual([1]);
  expect(route.turnTo(3, 0)).toBe(true);
});

test("a late rejection doesn't make a reroute abandon a target that still leads", () => {
  const route = new ShardRoute(1);
  route.turnTo(2, 0);
  for (let i = 0; i < 3; i++) route.onSent();
  route.onRejected(0, 100);
  route.onRejected(0, 2000);
  const stepAt = (leader: number, nowMs: number): string => route.step(route.targetFor(leader, nowMs), nowMs);
  expect([stepAt(2, 2010), stepAt(2, 2100), stepAt(3, 2010)]).toEqual(['wait', 'wait', 'give_up']);
});

test('a target that rejected a command is avoided for a while, unless the leader changes', () => {
  const route = new ShardRoute(1);
  route.turnTo(2, 0);
  route.onSent();
  route.onRejected(3, 100);
  expect([route.targetFor(2, 124), route.targetFor(4, 124), route.targetFor(2, 125)]).toEqual([3, 4, 2]);
  route.onRejected(2, 200);
  expect(route.targetFor(2, 210)).toBe(0);
});

/** Rejects a command whenever it is sent to node 2, for a second. Returns the route, and the times of the attempts. */
function rejectForOneSecond(commandBytes: number): { route: ShardRoute; attemptsMs: number[] } {
  const route = new ShardRoute(1);
  const command = new Uint8Array(commandBytes);
  const attemptsMs: number[] = [];
  for (let nowMs = 0; nowMs < 1000; nowMs++) {
    if (route.targetFor(2, nowMs) === 0) continue;
    resume(route);
    route.turnTo(2, 0);
    route.onSent();
    route.onRejected(0, nowMs);
    route.holdRejected(1, 1, command, 0, command.length);
    attemptsMs.push(nowMs);
  }
  return { route, attemptsMs };
}

test('long commands are resent less often to a target that keeps rejecting them', () => {
  expect(rejectForOneSecond(100).attemptsMs).toHaveLength(40);
  expect(rejectForOneSecond(1024 * 1024).attemptsMs).toEqual([0, 25, 153, 281, 409, 537, 665, 793, 921]);
  expect(rejectForOneSecond(8 * 1024 * 1024).attemptsMs).toEqual([0, 25, 275, 525, 775]);
});

test('long commands go to a new leader immediately', () => {
  const { route } = rejectForOneSecond(8 * 1024 * 1024);
  expect([route.targetFor(2, 1000), route.targetFor(3, 1000)]).toEqual([0, 3]);
  expect(route.step(3, 1000)).toBe('resume');
});

test('the first few consecutive reroutes happen immediately, and later ones wait for the timer', () => {
  const route = new ShardRoute(1);
  const quick: boolean[] = [];
  for (let i = 0; i < 5; i++) {
    route.turnTo(2, 0);
    route.onSent();
    route.onRejected(0, i);
    route.holdRejected(1, 1, BYTES, 0, 1);
    quick.push(route.isStepDue);
    resume(route);
  }
  expect(quick).toEqual([true, true, true, false, false]);
});

interface Sent {
  readonly handle: number;
  readonly sequence: number;
  readonly sink: RecordingSink;
}

/** Three nodes, one of which is the leader. The route learns about leader changes late. */
let lastSequence = 0;

class RandomRun {
  private readonly route = new ShardRoute(1);
  private readonly sinks = Array.from({ length: 3 }, () => new RecordingSink());
  private readonly commands = new Map<number, Sent>();
  private readonly wires = new Map<NodeId, Sent[]>([1, 2, 3].map((node) => [node, []]));
  private leader = 1;
  private known = 1;
  private nowMs = 0;
  readonly ran = new Map<RecordingSink, number[]>(this.sinks.map((sink) => [sink, []]));

  constructor(private readonly prng: Prng) {}

  run(steps: number): void {
    for (let step = 0; step < steps; step++) {
      const { prng } = this;
      this.nowMs += prng.below(20);
      if (step < steps / 2) {
        if (prng.chance(0.1)) this.leader = prng.between(1, 3);
        if (prng.chance(0.5)) this.submit(prng.pick(this.sinks));
      }
      if (prng.chance(0.2)) this.known = this.leader;
      for (const [node, wire] of this.wires) {
        if (wire.length > 0 && prng.chance(0.5)) this.work(node, wire.shift() as Sent);
      }
      if (this.route.isRerouting) this.step();
    }
    expect(this.commands.size).toBe(0);
  }

  private submit(sink: RecordingSink): void {
    const sequence = ++lastSequence;
    const command = { handle: sequence, sequence, sink };
    sink.queue.add(1, true);
    this.commands.set(command.handle, command);
    if (this.send(command)) return;
    this.route.hold(command.handle, sequence, BYTES, 0, 0);
    this.route.beginReroute(this.nowMs);
  }

  private send(command: Sent): boolean {
    const target = this.route.targetFor(this.known, this.nowMs);
    if (!this.route.turnTo(target, 0)) return false;
    this.route.onSent();
    (this.wires.get(target) as Sent[]).push(command);
    return true;
  }

  private work(node: NodeId, command: Sent): void {
    const { handle, sequence, sink } = command;
    if (!this.commands.has(handle)) return; // abandoned, and never ran
    if (node !== this.leader) {
      this.route.onRejected(this.prng.chance(0.5) ? this.leader : 0, this.nowMs);
      this.route.holdRejected(handle, sequence, BYTES, 0, 0);
      return;
    }
    (this.ran.get(sink) as number[]).push(sequence);
    this.route.onRan();
    this.route.onMayHaveRun(sink.queue, sequence);
    this.route.onFinished();
    this.reply(command);
  }

  private reply({ handle, sink }: Sent): void {
    this.commands.delete(handle);
    sink.queue.remove(1, true);
  }

  private step(): void {
    const { route, nowMs } = this;
    const next = route.step(route.targetFor(this.known, nowMs), nowMs);
    if (next === 'give_up') {
      for (const command of (this.wires.get(route.target) as Sent[]).splice(0)) {
        route.onMayHaveRun(command.sink.queue, command.sequence);
        this.reply(command);
      }
      route.onGivenUp();
    }
    if (next !== 'resume') return;
    const commands = route.resume(({ handle, sequence }) => {
      const command = this.commands.get(handle) as Sent;
      const isSuperseded = route.isSuperseded(command.sink.queue, sequence);
      if (isSuperseded) this.reply(command);
      return !isSuperseded;
    });
    const blocked = commands.findIndex(({ handle }) => !this.send(this.commands.get(handle) as Sent));
    if (blocked < 0) return;
    route.requeue(commands.slice(blocked));
    route.beginReroute(nowMs);
  }
}

test('whatever leaders do, the commands of a connection run in the order sent', () => {
  let ran = 0;
  for (let seed = 1; seed <= 300; seed++) {
    const run = new RandomRun(new Prng(seed));
    run.run(600);
    for (const sequences of run.ran.values()) {
      ran += sequences.length;
      if (sequences.some((sequence, i) => i > 0 && sequence <= (sequences[i - 1] as number))) {
        throw new Error(`seed ${seed}: ran as ${sequences.join(' ')}`);
      }
    }
  }
  expect(ran).toBeGreaterThan(10_000);
});
