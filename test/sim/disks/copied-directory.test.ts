/**
 * A data directory is copied while its node runs, and the copy is started alongside the node (docs/design/cluster.md#node-identity). The copy
 * exits with a specific error at every start, and neither the node nor its clients are affected.
 */
import { expect, test } from 'vitest';
import { Prng } from '../../../src/foundation/base/index.js';
import type { ReplicaObserver } from '../../../src/foundation/ports/index.js';
import { IncrementingWriter } from '../clients/incrementing-writer.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';
import { PlainWorld } from '../worlds/plain-world.js';
import { SimCluster, type Machine } from '../world/cluster.js';

const SHARDS = 4;
const END_MS_MAX = 10_000;
/** Much shorter than an election. */
const PAUSE_MS_MAX = 200;

/** Ignores the copy's replica events, because the checkers only observe the cluster. */
const IGNORING_OBSERVER: ReplicaObserver = {
  onRole: () => undefined,
  onAppend: () => undefined,
  onCommit: () => undefined,
  onApply: () => undefined,
  onSnapshot: () => undefined,
  onMap: () => undefined,
};

/** Creates a fourth machine with a copy of `original`'s current disk contents. */
function copyOf(
  world: PlainWorld,
  original: Machine,
): { readonly cluster: SimCluster; readonly machine: Machine } {
  const { loop, network } = world;
  const options = { ...world.cluster.options, nodes: 4 };
  const cluster = new SimCluster(loop, network, new Prng(4), nodeUnderTest(null), IGNORING_OBSERVER, options);
  const machine = cluster.machines[3] as Machine;
  original.disk.copyTo(machine.disk);
  return { cluster, machine };
}

test.each([
  ['the leader of group 0', 0],
  ['another node', 1],
])('a copy of %s, taken while it runs, is rejected and does not disrupt the cluster', (_, which) => {
  const world = new PlainWorld(SHARDS, 31 + which);
  const leader = world.leaderOf(0);
  const original = which === 0 ? leader : world.cluster.machines.find((machine) => machine !== leader);
  if (original === undefined) throw new Error('no such node');
  const writers = world.cluster.addresses.map(
    (address, i) => new IncrementingWriter(world, address, `k${i}`),
  );
  world.run(2000);
  const copy = copyOf(world, original);
  world.run(1000);
  for (let start = 1; start <= 2; start++) {
    copy.cluster.failure = null;
    copy.cluster.start(copy.machine);
    world.until('the copy ends', END_MS_MAX, () => (copy.cluster.failure === null ? 'it runs' : null));
    expect(copy.cluster.failure).toContain('was copied from it while it was running');
    world.run(1000);
  }
  expect(world.cluster.failure).toBe(null);
  for (const { errors, worstMs, replies } of writers) {
    expect(errors).toEqual([]);
    expect(worstMs).toBeLessThan(PAUSE_MS_MAX);
    expect(replies).toEqual(replies.map((_reply, i) => i + 1));
  }
  for (const writer of writers) writer.stop();
  world.cluster.crash(original, 'kill');
  world.cluster.start(original);
  world.until('the node is back', END_MS_MAX, () => (world.cluster.ready ? null : 'not ready'));
});
