/**
 * Each participant of a slot migration fails in each step, an abort races the commit, and replicas miss whole slot
 * migrations.
 */
import { describe, expect, test } from 'vitest';
import { must, Prng } from '../../../src/foundation/base/index.js';
import type { AdminRequest } from '../../../src/foundation/ports/index.js';
import { seedsToPlay } from '../../support/runner/run-length.js';
import { whatIsMissing } from '../checks/converge.js';
import { ChainedWriter } from '../clients/chained-writer.js';
import type { Machine } from '../world/cluster.js';
import { PlainWorld } from '../worlds/plain-world.js';
import { merging, movingSlots, splitting } from './requests.js';
import { machinesOf, PARTICIPANTS, STEPS, whatIsLeftOver, type Step } from './steps.js';

/** Long enough for an election. */
const DOWN_MS = 900;

class World extends PlainWorld {
  private readonly writer = new ChainedWriter(this, new Prng(1), 'w');
  private readonly keys: string[];
  private readonly filled: string;

  constructor(seed: number, checkpointEntries = 1000) {
    super(1, seed, { nodes: 4, checkpointEntries });
    this.until('founded', 10_000, () => (this.look() === null ? 'no coordinator' : null));
    this.set('internal.retireAfterMs', '300');
    this.set('shards.copyBytesPerSecondMax', '100kb');
    this.keys = this.fill('k', 100, 100);
    this.ask(
      ['RPUSH', 'list', ...this.keys, ...this.keys],
      ['SELECT', '3'],
      ['SET', 'other', '1', 'EX', '9999'],
    );
    this.filled = this.read();
  }

  writeThrough(machine: Machine): void {
    this.writer.start(machine, 40);
  }

  /** Returns a request for a split, or for the merge that undoes it. */
  nextRequest(): AdminRequest {
    const [, other] = this.cluster.shardIds;
    return other === undefined ? splitting(1, 4000) : merging(1, other);
  }

  /** Waits until nothing is left of any slot migration and the replicas agree, and reads all keys. */
  check(): void {
    this.until('cleaned up', 60_000, () => whatIsLeftOver(this.checkers));
    this.writer.stop();
    this.until('converged', 60_000, () => whatIsMissing(this.cluster));
    expect(this.read()).toBe(this.filled);
    const { keys } = this.writer;
    for (const [i, reply] of this.ask(...keys.map((key) => ['GET', key])).entries())
      this.writer.check(keys[i] ?? '', (JSON.parse(reply) as { text: string | null }).text);
    expect(this.cluster.failure).toBe(null);
  }

  private read(): string {
    const reads = [
      ['MGET', ...this.keys],
      ['LRANGE', 'list', '0', '-1'],
      ['SELECT', '3'],
      ['DBSIZE'],
      ['PEXPIRETIME', 'other'],
    ];
    return this.ask(...reads).join('\n');
  }
}

/** Starts a slot migration that includes this step, and runs until it reaches the step. */
function reach(world: World, step: Step): number {
  const needs = step === 'creating' ? 'split' : step === 'retiring' ? 'merge' : null;
  if (needs !== null && world.nextRequest().action !== needs) {
    world.finish(world.beginSlotMigration(world.nextRequest()));
    world.until('cleaned up', 60_000, () => whatIsLeftOver(world.checkers));
  }
  const plan = world.beginSlotMigration(world.nextRequest());
  if (step === 'aborting') {
    world.stepTo('copying');
    abort(world, plan);
  }
  world.stepTo(step);
  return plan;
}

function abort(world: World, plan: number): void {
  const request = { action: 'abort', plan, dryRun: false, forwarded: false } as const;
  world.cluster.call(world.leaderOf(0), 'manage', request, () => undefined);
}

const SEEDS = Array.from({ length: seedsToPlay(1, 10) }, (_, i) => i + 1);

describe.each(SEEDS)('seed %i', (seed) => {
  // Random runs cover followers and gateways, whose loss causes no election.
  const participants = seed > 1 ? PARTICIPANTS : (['coordinator', 'source', 'target', 'everyone'] as const);

  test.each(participants)(
    'a slot migration finishes without data loss if, at any step, it loses: %s',
    (participant) => {
      const world = new World(seed);
      const { cluster } = world;
      for (const step of STEPS) {
        world.writeThrough(world.machineOf(1 + (STEPS.indexOf(step) % 4)));
        const plan = reach(world, step);
        const victims = machinesOf(participant, cluster, must(world.checkers.truth.state, 'state'));
        expect(victims, step).not.toEqual([]);
        for (const machine of victims) cluster.crash(machine, 'power');
        world.run(DOWN_MS);
        for (const machine of victims) cluster.start(machine);
        expect([step, world.finish(plan).state]).toEqual([step, step === 'aborting' ? 'aborted' : 'done']);
        world.check();
      }
    },
  );

  test.each(seed > 1 ? STEPS : (['creating', 'sealed', 'retiring'] as const))(
    'a node with replicas of the shards is drained in the step %s',
    (step) => {
      const world = new World(seed);
      world.writeThrough(world.machineOf(1));
      const plan = reach(world, step);
      const newShard = () => world.checkers.truth.state?.shards[1];
      if (step === 'creating') world.stepUntil('the new shard', 1000, () => newShard() !== undefined);
      const node = newShard()?.replicas[0]?.node ?? 1;
      const request = { action: 'drain', node, dryRun: false, forwarded: false } as const;
      world.cluster.call(world.leaderOf(0), 'manage', request, () => undefined);
      world.settle(({ nodes }) => nodes.find(({ id }) => id === node)?.state === 'drained');
      expect(world.finish(plan).state).toBe(step === 'aborting' ? 'aborted' : 'done');
      world.check();
    },
  );

  test('an abort that races the commit either undoes the whole slot migration or comes too late', () => {
    const world = new World(seed);
    const outcomes = new Set<string>();
    for (const step of ['sealed', 'sealed', 'prepared', 'prepared', 'committed'] as const) {
      world.writeThrough(world.machineOf(1));
      const before = world.cluster.shardIds;
      const plan = reach(world, step);
      abort(world, plan);
      const { state, slotMigration } = world.finish(plan);
      world.check();
      expect(slotMigration?.isCommitted).toBe(state === 'done');
      expect(world.cluster.shardIds.length === before.length).toBe(state === 'aborted');
      outcomes.add(state);
    }
    expect(outcomes).toEqual(new Set(['done', 'aborted']));
  });

  test.each([
    { by: 'replaying the log', checkpointEntries: 100_000 },
    { by: 'a snapshot', checkpointEntries: 16 },
  ])(
    'a replica that missed splits and merges catches up by $by, and deletes retired shards',
    ({ checkpointEntries }) => {
      const world = new World(seed, checkpointEntries);
      const { cluster } = world;
      const second = world.split(1, 8000);
      const nodesOf = (group: number): number[] => world.shard(group).replicas.map(({ node }) => node);
      const sleeper = world.machineOf(
        must(
          nodesOf(1).find((node) => nodesOf(second).includes(node)),
          'node',
        ),
      );
      cluster.crash(sleeper, 'power');
      world.writeThrough(
        must(
          cluster.machines.find(({ life }) => life !== null),
          'machine',
        ),
      );
      world.run(10_000);
      const third = world.split(1, 3000);
      world.finish(world.beginSlotMigration(movingSlots(8000, 11_999, third)));
      world.merge(third, second);
      world.merge(1, third);
      world.until('retired', 60_000, () => whatIsLeftOver(world.checkers));
      const { snapshots } = world.checkers;
      cluster.start(sleeper);
      world.check();
      expect(world.checkers.snapshots > snapshots).toBe(checkpointEntries === 16);
      expect(cluster.status(sleeper)?.replicas.map(({ group }) => group)).not.toContain(second);

      // Every replica replays its log, from the first entry if it has no checkpoint.
      for (const machine of cluster.machines) cluster.crash(machine, 'kill');
      for (const machine of cluster.machines) cluster.start(machine);
      world.check();
    },
  );
});
