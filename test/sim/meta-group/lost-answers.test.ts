/**
 * Changes of settings that are asked for at a node that does not lead the meta group. Either the leader is killed at some moment on
 * the way, or requests and answers get lost in the network. In no case may a failure that says "certainly not applied" be the
 * answer to a change that was applied.
 */
import { expect, test } from 'vitest';
import { ERROR_REASONS, type ErrorReason } from '../../../src/base/index.js';
import { PlainWorld } from '../worlds/plain-world.js';
import type { Machine } from '../world/cluster.js';

/** Between the request and the kill: before it arrives, while it is committed, and before the answer is back. */
const KILLED_AFTER_MS = [0, 1, 2, 3, 4, 5, 6, 8, 10, 12];

class Administrator {
  constructor(private readonly world: PlainWorld) {}

  /** The value in force, read through the meta group. */
  get(machine: Machine, name: string): string {
    let value: string | null = null;
    this.world.until('the setting is told', 30_000, () => {
      this.world.cluster.call(machine, 'config', { action: 'get', name, value: '' }, (_, response) => {
        value ??= response?.settings[0]?.value ?? null;
      });
      return value === null ? 'no answer' : null;
    });
    return value ?? '';
  }

  /** Returns the code of the failure, null when the change was made. `meanwhile` runs once the request is on its way. */
  set(asked: Machine, value: string, meanwhile: () => void): ErrorReason | null {
    const { cluster } = this.world;
    const outcomes: (ErrorReason | null)[] = [];
    const request = { action: 'set', name: 'repair.afterMs', value } as const;
    cluster.call(asked, 'config', request, (failure) => outcomes.push(failure?.code ?? null));
    meanwhile();
    this.world.until('an outcome', 30_000, () => (outcomes.length === 0 ? 'none yet' : null));
    return outcomes[0] ?? null;
  }
}

/** Node that does not lead the meta group. */
function follower(world: PlainWorld): Machine {
  const leader = world.leaderOf(0);
  return world.cluster.machines.find((machine) => machine !== leader) as Machine;
}

test('E129 a change whose answer was lost with the leader of the meta group is never told as certainly not applied', () => {
  const world = new PlainWorld(1, 150);
  const administrator = new Administrator(world);
  const codes = new Set<ErrorReason | null>();
  for (const [round, killedAfterMs] of KILLED_AFTER_MS.entries()) {
    const leader = world.leaderOf(0);
    const asked = follower(world);
    const value = `${400 + round}s`;
    const code = administrator.set(asked, value, () => {
      world.run(killedAfterMs);
      world.cluster.crash(leader, 'kill');
    });
    codes.add(code);
    const isApplied = administrator.get(asked, 'repair.afterMs') === String((400 + round) * 1000);
    const isDenied = code !== null && ERROR_REASONS[code].definite;
    expect([killedAfterMs, code, isDenied && isApplied]).toEqual([killedAfterMs, code, false]);
    if (code === null) expect(isApplied).toBe(true);
    world.cluster.start(leader);
    world.until('all are back', 30_000, () => (world.cluster.ready ? null : 'not ready'));
  }
  // The moments were those that this is about.
  expect(codes).toContain('OUTCOME_UNKNOWN');
  expect(world.cluster.failure).toBeNull();
});

test('E129 a change whose answer was lost in the network is never told as certainly not applied', () => {
  const world = new PlainWorld(1, 151, { network: { controlLossChance: 0.2 } });
  const administrator = new Administrator(world);
  const outcomes = new Set<string>();
  for (let round = 0; round < 40; round++) {
    const asked = follower(world);
    const code = administrator.set(asked, `${400 + round}s`, () => undefined);
    const isApplied = administrator.get(asked, 'repair.afterMs') === String((400 + round) * 1000);
    outcomes.add(`${code} ${isApplied}`);
    if (isApplied && code !== null) expect(ERROR_REASONS[code].definite).toBe(false);
    if (code === null) expect(isApplied).toBe(true);
  }
  // All of these happened: the answer came, the request was lost, and the answer was lost.
  for (const outcome of ['null true', 'OUTCOME_UNKNOWN false', 'OUTCOME_UNKNOWN true'])
    expect(outcomes).toContain(outcome);
  expect(world.cluster.failure).toBeNull();
});
