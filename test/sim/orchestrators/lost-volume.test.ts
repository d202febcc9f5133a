/** A server restarts at its old address with an empty data directory, and no operator intervenes. */
import { expect, test } from 'vitest';
import { must } from '../../../src/foundation/base/index.js';
import { groupOn, replacementsOf, type MetaState } from '../../../src/cluster/meta/index.js';
import type { Machine } from '../world/cluster.js';
import { PlainWorld } from '../worlds/plain-world.js';

/** A fifth of the default `repair.afterMs`, so that an ordinary repair can't explain the outcome. */
const SOON_MS = 60_000;

function stateOf(world: PlainWorld): MetaState {
  return must(world.checkers.truth.state, 'meta state');
}

function members(world: PlainWorld): number[] {
  return stateOf(world).nodes.flatMap(({ id, state }) => (state === 'removed' ? [] : [id]));
}

function loseVolume(world: PlainWorld, machine: Machine): Machine {
  world.cluster.leaveOut(machine);
  return world.cluster.add(machine);
}

function returnVolume(world: PlainWorld, old: Machine, empty: Machine): void {
  world.cluster.leaveOut(empty);
  old.isLeftOut = false;
  world.cluster.start(old);
}

function untilMembers(world: PlainWorld, ...ids: number[]): void {
  world.until('replaced', SOON_MS, () =>
    members(world).join() === ids.join() && world.cluster.ready ? null : JSON.stringify(stateOf(world)),
  );
  world.settle(() => true);
  expect(world.cluster.failure).toBeNull();
}

test('the three nodes of a cluster lose their volumes in turn, each as soon as the previous one is ready', () => {
  const world = new PlainWorld(2, 1);
  const keys = world.fill('key', 200);
  const contents = world.contents(keys);
  for (const old of [...world.cluster.machines]) {
    const empty = loseVolume(world, old);
    world.until('ready', SOON_MS, () => (world.cluster.status(empty)?.ready === true ? null : 'not ready'));
  }
  untilMembers(world, 4, 5, 6);
  expect(world.contents(keys)).toBe(contents);
});

const hasPhase =
  (wanted: string) =>
  ({ plans }: MetaState): boolean =>
    plans.some(({ kind, moves }) => kind === 'repair' && moves.some(({ phase }) => phase === wanted));

const STEPS: Record<string, (state: MetaState) => boolean> = {
  joined: ({ nodes }) => nodes.length === 4,
  planned: hasPhase('planned'),
  adding: hasPhase('adding'),
  switching: hasPhase('switching'),
  rebuilt: (state) => groupOn(state, 1) === null,
  removing: ({ plans }) => plans.some(({ kind }) => kind === 'remove'),
};

test.each(Object.keys(STEPS))('a replacement survives crashes at the step "%s"', (step) => {
  const world = new PlainWorld(1, 2);
  const { cluster } = world;
  const keys = world.fill('key', 50);
  const contents = world.contents(keys);
  const empty = loseVolume(world, world.machineOf(1));
  world.stepUntil(step, SOON_MS, () => must(STEPS[step], 'step')(stateOf(world)));
  const crashed = [world.leaderOf(0), empty];
  for (const machine of crashed) cluster.crash(machine, 'power');
  world.run(1_000);
  for (const machine of crashed) cluster.start(machine);
  untilMembers(world, 2, 3, 4);
  expect(world.contents(keys)).toBe(contents);
});

test('a replacement that loses its volume too is replaced along with the first node', () => {
  const world = new PlainWorld(2, 3);
  const keys = world.fill('key', 50);
  const contents = world.contents(keys);
  const second = loseVolume(world, world.machineOf(3));
  world.stepUntil('adding', SOON_MS, () => hasPhase('adding')(stateOf(world)));
  loseVolume(world, second);
  // A move waits 30 seconds for a target that is only down.
  world.stepUntil('aborted', 20_000, () => hasPhase('aborted')(stateOf(world)));
  untilMembers(world, 1, 2, 5);
  expect(world.contents(keys)).toBe(contents);
});

test('a drained node whose volume was deleted is removed when its address is used again', () => {
  const world = new PlainWorld(1, 4, { nodes: 4 });
  world.manage({ action: 'drain', node: 4 });
  world.settle(({ nodes }) => nodes[3]?.state === 'drained');
  loseVolume(world, world.machineOf(4));
  untilMembers(world, 1, 2, 3, 5);
});

test.each(['adding', 'switching'])('the old node returns with its data at the step "%s"', (step) => {
  const world = new PlainWorld(3, 5);
  const keys = world.fill('key', 50);
  const contents = world.contents(keys);
  const old = world.machineOf(3);
  const empty = loseVolume(world, old);
  world.stepUntil(step, SOON_MS, () => hasPhase(step)(stateOf(world)));
  returnVolume(world, old, empty);
  untilMembers(world, 1, 2, 3);
  expect(world.contents(keys)).toBe(contents);
});

test('the old node returns after it was forgotten, and joins as a new node', () => {
  const world = new PlainWorld(1, 6);
  const keys = world.fill('key', 50);
  const contents = world.contents(keys);
  const old = world.machineOf(3);
  const empty = loseVolume(world, old);
  untilMembers(world, 1, 2, 4);
  returnVolume(world, old, empty);
  world.until('rejected', SOON_MS, () => (old.life === null ? null : 'it is running'));
  expect(world.cluster.failure).toMatch(/forgotten node 3/);
  world.cluster.failure = null;
  old.nodeId = 0;
  world.cluster.start(old);
  untilMembers(world, 1, 2, 5);
  expect(world.contents(keys)).toBe(contents);
});

test.each([3, 5])('a shard that lost two volumes of %i nodes waits until one of them returns', (nodes) => {
  const world = new PlainWorld(1, 7, { nodes });
  const keys = world.fill('key', 50);
  const contents = world.contents(keys);
  const lost = world
    .shard(1)
    .replicas.slice(0, 2)
    .map(({ node }) => node);
  const machines = lost.map((node) => world.machineOf(node));
  const empty = machines.map((machine) => loseVolume(world, machine));
  world.run(SOON_MS);
  expect(stateOf(world).shards[0]?.replicas.map(({ node }) => node)).toEqual(expect.arrayContaining(lost));
  expect(members(world)).toEqual(expect.arrayContaining(lost));

  returnVolume(world, must(machines[0], 'machine'), must(empty[0], 'machine'));
  world.until('replaced', 2 * SOON_MS, () =>
    members(world).length === nodes && !members(world).includes(lost[1] ?? 0)
      ? null
      : JSON.stringify(stateOf(world)),
  );
  world.settle(() => true);
  expect(world.contents(keys)).toBe(contents);
});

test('if the lost volumes never return, recovering the shard completes both replacements', () => {
  const world = new PlainWorld(1, 10, { nodes: 5 });
  const keys = world.fill('key', 50);
  const contents = world.contents(keys);
  const [survivor, ...lost] = world.shard(1).replicas;
  for (const { node } of lost) loseVolume(world, world.machineOf(node));
  world.run(20_000);
  const recovery = world.manage({ action: 'recover', group: 1, replica: must(survivor, 'replica').replica });
  expect(recovery).toMatchObject({ plan: { kind: 'recover' } });
  untilMembers(world, ...[1, 2, 3, 4, 5, 6, 7].filter((id) => !lost.some(({ node }) => node === id)));
  expect(world.contents(keys)).toBe(contents);
});

test('with repair.afterMs off, the new node waits for an operator', () => {
  const world = new PlainWorld(1, 8);
  world.set('repair.afterMs', 'off');
  const empty = loseVolume(world, world.machineOf(3));
  world.run(30_000);
  expect(groupOn(stateOf(world), 3)).not.toBeNull();
  expect(world.cluster.status(empty)?.missing.join()).toContain('quorate node remove 3');
});

test("a member that moves to another member's address doesn't replace it", () => {
  const world = new PlainWorld(2, 9, { nodes: 5 });
  const { cluster } = world;
  const [down, moved] = [world.machineOf(1), world.machineOf(5)];
  for (const machine of [down, moved]) cluster.crash(machine, 'kill');
  cluster.readdress(moved, down.settings);
  cluster.start(moved);
  world.run(30_000);
  expect(stateOf(world).plans.filter(({ node }) => node === 1)).toEqual([]);
  expect(cluster.status(moved)?.missing).toEqual([]);
});

/** Starts a member that is down at the given addresses. It must become ready without replacing node 3. */
function expectReadyAt(world: PlainWorld, moved: Machine, { settings }: Machine): void {
  const { cluster } = world;
  cluster.readdress(moved, settings);
  cluster.start(moved);
  world.until('ready', SOON_MS, () => {
    const status = cluster.status(moved);
    return status?.ready === true ? null : JSON.stringify(status?.missing);
  });
  expect(groupOn(stateOf(world), 3)).not.toBeNull();
  expect(replacementsOf(stateOf(world), 3)).toEqual([]);
  expect(cluster.failure).toBeNull();
}

test("a member that moves to a replaced node's address doesn't wait for that node's replicas", () => {
  const world = new PlainWorld(1, 11, { nodes: 5, replicas: 5 });
  const [lost, moved] = [world.machineOf(3), world.machineOf(5)];
  const empty = loseVolume(world, lost);
  world.stepUntil('joined', SOON_MS, () => replacementsOf(stateOf(world), 3).length > 0);
  world.cluster.leaveOut(empty);
  world.cluster.crash(moved, 'kill');
  expectReadyAt(world, moved, lost);
});

test("a replaced node that returns at a failed node's address doesn't wait for that node's replicas", () => {
  const world = new PlainWorld(1, 12, { nodes: 5, replicas: 5 });
  const [lost, moved] = [world.machineOf(3), world.machineOf(5)];
  world.cluster.leaveOut(lost);
  world.cluster.crash(moved, 'kill');
  const empty = world.cluster.add(moved);
  world.stepUntil('joined', SOON_MS, () => replacementsOf(stateOf(world), 5).length > 0);
  world.cluster.leaveOut(empty);
  expectReadyAt(world, moved, lost);
});
