/**
 * Nodes shut down gracefully while clients write (docs/design/cluster.md#shutdown). Clients of other nodes are unaffected. Clients of the
 * stopping node are disconnected, with no write left in doubt.
 */
import { expect, test } from 'vitest';
import { IncrementingWriter } from '../clients/incrementing-writer.js';
import { PlainWorld } from '../worlds/plain-world.js';
import { SdkIncrementingWriter } from '../clients/sdk-incrementing-writer.js';
import type { Machine } from '../world/cluster.js';

const SHARDS = 4;
const STOP_MS_MAX = 30_000;
/** Ten times the longest observed pause, but shorter than an election. */
const PAUSE_MS_MAX = 200;
const WRITERS = 3;

/** Returns how long the shutdown took, in simulated milliseconds. */
function stop(world: PlainWorld, machines: readonly Machine[]): number {
  let running = machines.length;
  for (const machine of machines) {
    world.cluster.stop(machine, () => running--);
    expect(world.cluster.status(machine)?.missing).toEqual(['the node is shutting down']);
  }
  return world.until('stopped', STOP_MS_MAX, () => (running === 0 ? null : `${running} nodes run`));
}

function addressOf(machine: Machine | undefined): string {
  return machine?.settings.resp[0]?.address ?? '';
}

function counted(replies: readonly number[]): void {
  expect(replies).toEqual(replies.map((_, i) => i + 1));
  expect(replies.length).toBeGreaterThan(20);
}

test('a rolling restart causes no client errors, unknown outcomes or long pauses', () => {
  const world = new PlainWorld(SHARDS, 21);
  const { machines } = world.cluster;
  const endpoints = machines.map(({ settings }) => settings.grpc);
  const sdk = Array.from(
    { length: WRITERS },
    (_, i) => new SdkIncrementingWriter(world, endpoints, `sdk-${i}`),
  );
  for (const [i, machine] of machines.entries()) {
    const elsewhere = Array.from(
      { length: WRITERS },
      (_, j) => new IncrementingWriter(world, addressOf(machines[(i + 1 + (j % 2)) % 3]), `there-${i}-${j}`),
    );
    const here = Array.from(
      { length: WRITERS },
      (_, j) => new IncrementingWriter(world, addressOf(machine), `here-${i}-${j}`),
    );
    world.run(200);
    expect(stop(world, [machine])).toBeLessThan(PAUSE_MS_MAX);
    world.run(1000);
    for (const writer of elsewhere) {
      expect(writer.errors).toEqual([]);
      expect(writer.worstMs).toBeLessThan(PAUSE_MS_MAX);
      counted(writer.replies);
      writer.stop();
    }
    for (const [j, writer] of here.entries()) {
      expect(writer.errors).toEqual(['closed']);
      counted(writer.replies);
      // Commands in flight when the connection closed weren't executed.
      const after = new IncrementingWriter(world, addressOf(machines[(i + 1) % 3]), `here-${i}-${j}`);
      world.run(50);
      expect(after.replies[0]).toBe(writer.replies.length + 1);
      after.stop();
    }
    world.cluster.start(machine);
    world.until('ready again', STOP_MS_MAX, () => (world.cluster.ready ? null : 'not ready'));
  }
  for (const writer of sdk) {
    expect(writer.errors).toEqual([]);
    expect(writer.worstMs).toBeLessThan(PAUSE_MS_MAX);
    counted(writer.replies);
  }
});

test('nodes that stop together do not wait for each other', () => {
  const world = new PlainWorld(SHARDS, 22);
  const { machines } = world.cluster;
  const writers = machines.map((machine, i) => new IncrementingWriter(world, addressOf(machine), `key-${i}`));
  world.run(200);
  expect(stop(world, machines)).toBeLessThan(1000);
  for (const machine of machines) world.cluster.start(machine);
  world.until('ready again', STOP_MS_MAX, () => (world.cluster.ready ? null : 'not ready'));
  for (const [i, { replies }] of writers.entries()) {
    counted(replies);
    const after = new IncrementingWriter(world, addressOf(machines[0]), `key-${i}`);
    world.run(50);
    // The client may not have received the reply to its last write.
    expect([1, 2]).toContain((after.replies[0] ?? 0) - replies.length);
    after.stop();
  }
});
