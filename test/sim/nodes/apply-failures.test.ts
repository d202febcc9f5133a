/** A planted bug makes the state machine throw: nodes keep running, and the shard is rebuilt or the request is skipped. */
import { afterEach, beforeEach, expect, test } from 'vitest';
import { must, Prng } from '../../../src/foundation/base/index.js';
import { PoisonedKey } from '../bugs/poisoned-key.js';
import { IncrementingWriter } from '../clients/incrementing-writer.js';
import { askRedis } from '../clients/resp-call.js';
import type { Machine } from '../world/cluster.js';
import type { DoctorWorld } from '../worlds/doctor-world.js';
import {
  expectSkipped,
  followersOf,
  INTERNAL,
  metric,
  POISON,
  replicaOn,
  sendPoisonedEntry,
  SHARD,
  skip,
  start,
  untilHalted,
  untilHealthy,
  WAIT_MS,
} from '../worlds/halting-world.js';

const SEEDS = [1, 2, 3];

let bug: PoisonedKey;
beforeEach(() => void (bug = new PoisonedKey()));
afterEach(() => bug.remove());

const SOME: [string, (world: DoctorWorld) => Machine[]][] = [
  ['a follower', (world) => followersOf(world).slice(0, 1)],
  ['the leader', (world) => [world.leaderOf(SHARD)]],
  ['both followers', followersOf],
  ['the leader and a follower', (world) => [world.leaderOf(SHARD), ...followersOf(world).slice(0, 1)]],
];

test.each(SOME.flatMap(([name, pick]) => SEEDS.map((seed) => [name, seed, pick] as const)))(
  'apply throws on %s: they are rebuilt from a replica that applied the entry (seed %i)',
  (_, seed, pick) => {
    const world = start(bug, seed);
    const failing = pick(world);
    bug.plantOn(...failing);
    sendPoisonedEntry(world);
    const halt = untilHalted(world, failing);
    expect(skip(world, halt)()).toMatch(/has applied|has not tried/);
    untilHealthy(world);
    // The bug is still there, so the new replicas can't have replayed the entry.
    expect(bug.hits).toBe(failing.length);
    for (const machine of world.three) {
      expect(metric(machine, 'replicas_fenced_total')).toBe(failing.includes(machine) ? 1 : 0);
      expect(machine.lives).toBe(1);
      expect(askRedis(world, machine, ['MGET', '{b}old', '{b}before', '{b}half', '{b}after'])).toBe(
        '[kept 1 1 1]',
      );
    }
  },
);

test('every replay honors a skip, even with a fixed build or on a new node', () => {
  const world = start(bug, 4);
  bug.plantOn(...world.three);
  sendPoisonedEntry(world);
  const halt = untilHalted(world, world.three);
  const down = must(
    world.three.findLast((machine) => machine !== world.leaderOf(0)),
    'a machine',
  );
  const reply = skip(world, halt);
  // The node crashes after it has responded to the survey, but before it stores the decision.
  world.stepUntil('decided', WAIT_MS, () => world.checkers.truth.state?.skipped !== undefined);
  world.cluster.crash(down, 'power');
  expect(reply()).toBe('skipped');
  world.run(5_000);

  bug.plantOn();
  world.cluster.start(down);
  untilHealthy(world);
  for (const machine of world.three) world.cluster.crash(machine, 'power');
  for (const machine of world.three) world.cluster.start(machine);
  untilHealthy(world);

  const added = world.cluster.add();
  world.until('joined', WAIT_MS, () => (world.cluster.status(added)?.ready === true ? null : 'not ready'));
  world.set('replicas', '4');
  untilHealthy(world, world.cluster.machines);
  expect(replicaOn(world, added)?.firstIndex).toBe(1);
  expectSkipped(world, added);
});

test('a skip is rejected while a replica is unreachable, unless that replica is abandoned', () => {
  const world = start(bug, 5);
  const down = must(followersOf(world).at(-1), 'a follower');
  const others = world.three.filter((machine) => machine !== down);
  world.cluster.crash(down, 'kill');
  world.run(5_000);
  bug.plantOn(...world.three);
  sendPoisonedEntry(world);
  const halt = untilHalted(world, others);
  expect(skip(world, { ...halt, position: halt.position + 1 })()).toContain('no replica is halted at');
  expect(skip(world, halt)()).toContain(`node ${down.nodeId} isn't responding and may have applied`);
  expect(skip(world, halt, down.nodeId)()).toBe('skipped');
  world.run(5_000);
  expectSkipped(world, must(others[0], 'a machine'));

  world.cluster.start(down);
  untilHealthy(world);
  expect(replicaOn(world, down)?.replica).toBeGreaterThan(3);
});

test('a restart with a fixed build applies the entry, and the other replicas are rebuilt', () => {
  const world = start(bug, 6);
  bug.plantOn(...world.three);
  sendPoisonedEntry(world);
  untilHalted(world, world.three);
  const [fixed, ...others] = world.three;
  bug.plantOn(...others);
  world.restart(fixed);
  untilHealthy(world);
  expect(askRedis(world, fixed, ['MGET', '{b}before', '{b}half', '{b}after'])).toBe('[1 1 1]');
});

test('a move keeps the only replica until the new one has applied the log', () => {
  const world = start(bug, 19);
  world.set('rebalance', 'manual');
  world.set('replicas', '1');
  const holders = (): Machine[] => world.three.filter((machine) => replicaOn(world, machine) !== undefined);
  const untilPlansEnd = (): number =>
    world.until('moved', WAIT_MS, () =>
      holders().length === 1 && world.look()?.plans.every(({ state }) => state === 'done') === true
        ? null
        : 'not yet',
    );
  untilPlansEnd();
  const from = must(holders()[0], 'a replica');
  const to = must(followersOf(world)[0], 'another machine');
  expect(askRedis(world, from, ['INCR', POISON])).toBe('1');
  bug.plantOn(to);
  const move = { action: 'migrate', group: SHARD, from: from.nodeId, to: to.nodeId } as const;
  expect(world.manage(move)).toMatchObject({ plan: { state: 'running' } });
  untilPlansEnd();
  untilHealthy(world, [to]);
  expect(bug.hits).toBe(1);
  bug.plantOn();
  expect(askRedis(world, to, ['GET', POISON])).toBe('1');
});

test('a single node skips two requests of one entry, one after the other', () => {
  const world = start(bug, 7, 1);
  const [machine] = world.three;
  bug.plantOn(machine);
  const replies = world.ask(['INCR', '{b}n'], ['INCR', POISON], ['INCR', POISON], ['INCR', '{b}n']);
  expect(replies.join('\n')).toMatch(/"value":1.*\n.*hit a bug.*\n.*may or may not.*\n.*may or may not/);
  for (const position of [1, 2]) {
    const halt = untilHalted(world, [machine]);
    expect(halt.position).toBe(position);
    expect(skip(world, halt)()).toBe('skipped');
    world.run(2_000);
  }
  expect(askRedis(world, machine, ['GET', '{b}n'])).toBe('2');
});

test.each([
  ['by itself', []],
  ['in the log, behind a write', [['SET', '{b}x', '1']]],
])('a read that throws %s gets an error, and affects no other replica', (_, before) => {
  const world = start(bug, 8);
  bug.plantOn(...world.three);
  for (const via of world.three) {
    const { hits } = bug;
    // `ask` uses the first machine.
    const reply =
      before.length === 0 ? askRedis(world, via, ['GET', POISON]) : world.ask(...before, ['GET', POISON])[1];
    expect(reply).toMatch(INTERNAL);
    world.run(5_000);
    untilHealthy(world);
    expect(bug.hits).toBe(hits + 1);
    expect(askRedis(world, via, ['GET', '{b}old'])).toBe('kept');
  }
  expect(world.three.map((machine) => metric(machine, 'replicas_fenced_total'))).toEqual([0, 0, 0]);
});

/** The script pauses before it touches the key, and `pcall` must not catch the bug. */
const longScript = (command: string): string =>
  `for i = 1, 2000000 do end return {pcall(redis.call, '${command}', KEYS[1])}`;

test('a script that throws after a pause is skipped, and other shards still run scripts', () => {
  const world = start(bug, 17);
  bug.plantOn(...world.three);
  const [via] = world.three;
  const [before, failed] = world.ask(['INCR', '{b}n'], ['EVAL', longScript('INCR'), '1', POISON]);
  expect(before).toContain('"value":1');
  expect(failed).toMatch(INTERNAL);
  const halt = untilHalted(world, world.three);
  expect(askRedis(world, via, ['EVAL', longScript('INCR'), '1', '{a}n'])).toBe('[1 1]');
  expect(skip(world, halt)()).toBe('skipped');
  untilHealthy(world);
  expect(askRedis(world, via, ['EVAL', longScript('INCR'), '1', '{b}n'])).toBe('[1 2]');
});

test('a read-only script that throws after a pause affects only one replica', () => {
  const world = start(bug, 18);
  bug.plantOn(...world.three);
  const [via] = world.three;
  expect(askRedis(world, via, ['EVAL_RO', longScript('GET'), '1', POISON])).toMatch(INTERNAL);
  world.run(5_000);
  expect(askRedis(world, via, ['EVAL_RO', longScript('GET'), '1', '{b}old'])).toBe('[1 kept]');
  expect(bug.hits).toBe(1);
});

test('the simulator reports an exception that no test has planted', () => {
  const world = start(bug, 10);
  world.checkers.allowsMachineFailures = false;
  bug.plantOn(...world.three);
  expect(() => sendPoisonedEntry(world)).toThrow(/S5: the state machine .* threw: TypeError: planted bug/);
});

test.each([11, 12, 13, 14, 15, 16])(
  'nodes crash while halted replicas are rebuilt or a request is skipped: no write is lost (seed %i)',
  (seed) => {
    const prng = new Prng(seed);
    const world = start(bug, seed);
    const writer = new IncrementingWriter(world, world.cluster.addresses[0] ?? '', '{b}count');
    world.run(200);
    const spared = world.three[prng.below(6)];
    bug.plantOn(...world.three.filter((machine) => machine !== spared));
    sendPoisonedEntry(world);
    for (let round = 0; round < 6; round++) {
      world.run(prng.below(1_500));
      const machine = must(world.three[prng.below(3)], 'a machine');
      const halt = replicaOn(world, machine)?.halt;
      if (halt !== undefined) skip(world, halt);
      world.run(prng.below(20));
      world.cluster.crash(machine, 'power');
      world.run(prng.below(1_500));
      world.cluster.start(machine);
    }
    writer.stop();
    world.run(10_000);
    if (spared === undefined && world.checkers.truth.state?.skipped === undefined)
      expect(skip(world, untilHalted(world, world.three))()).toBe('skipped');
    untilHealthy(world);
    const [via] = world.three;
    expect(askRedis(world, via, ['GET', '{b}half'])).toBe(spared === undefined ? '(nil)' : '1');
    expect(Number(askRedis(world, via, ['GET', '{b}count']))).toBeGreaterThanOrEqual(
      writer.replies.at(-1) ?? 1,
    );
  },
);
