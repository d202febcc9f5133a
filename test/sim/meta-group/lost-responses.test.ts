/**
 * Setting changes sent to a node that doesn't lead the meta group. Either the leader is killed while the request is in
 * flight, or the network drops requests and responses. A change that was applied must never be reported as definitely
 * not applied.
 */
import { expect, test } from 'vitest';
import { ERROR_REASONS, type ErrorReason } from '../../../src/foundation/base/index.js';
import { PlainWorld } from '../worlds/plain-world.js';
import type { Machine } from '../world/cluster.js';

/** Delays between the request and the kill: before it arrives, while it commits, and before the response returns. */
const KILLED_AFTER_MS = [0, 1, 2, 3, 4, 5, 6, 8, 10, 12];

class Administrator {
  constructor(private readonly world: PlainWorld) {}

  /** The current value, read through the meta group. */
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

  /** Returns the error code, or null if the change succeeded. `meanwhile` runs once the request is in flight. */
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

/** Returns a node that doesn't lead the meta group. */
function follower(world: PlainWorld): Machine {
  const leader = world.leaderOf(0);
  return world.cluster.machines.find((machine) => machine !== leader) as Machine;
}

test('a change whose response was lost with the meta group leader is never reported as definitely not applied', () => {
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
  // Confirms that the kill times hit the window under test.
  expect(codes).toContain('OUTCOME_UNKNOWN');
  expect(world.cluster.failure).toBeNull();
});

test('a change whose response was lost in the network is never reported as definitely not applied', () => {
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
  // All three cases occurred: the response arrived, the request was lost, and the response was lost.
  for (const outcome of ['null true', 'OUTCOME_UNKNOWN false', 'OUTCOME_UNKNOWN true'])
    expect(outcomes).toContain(outcome);
  expect(world.cluster.failure).toBeNull();
});
