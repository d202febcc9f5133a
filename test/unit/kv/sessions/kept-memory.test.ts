/** Sessions, stored replies and markers stay within the shard's budget (decision 0011). */
import { expect, test } from 'vitest';

import { SessionState, type Session } from '../../../../src/kv/sessions/session.js';
import { MarkerAction, SessionKind } from '../../../../src/protocol/index.js';
import { call, chunksOf, cmd, loadedFrom } from '../kv-driver.js';
import { command, stateOf, TypesDriver } from '../types/types-driver.js';

const MIB = 1024 * 1024;

function shardWithBudget(bytesMax: number): TypesDriver {
  const d = new TypesDriver();
  d.do('set k', ['v'.repeat(100_000)]);
  d.setBudget(bytesMax);
  return d;
}

/** Repeats a command with a long reply, without acknowledging any. Returns how many have run. */
function fillReplies(d: TypesDriver): number {
  let sequence = 1;
  while (d.run(cmd.inSession(command('getex k'), { sequence })) !== '-repliesFull') sequence++;
  return sequence - 1;
}

test('a stalled client gets a part of the free budget, and a small share of a full one', () => {
  const [roomy, full] = [shardWithBudget(16 * MIB), shardWithBudget(1)];
  expect([fillReplies(roomy), fillReplies(full)]).toEqual([63, 6]);
  expect(roomy.kv.charge).toBeGreaterThan(5 * MIB);
  expect(loadedFrom(chunksOf(roomy.kv)).charge).toBe(roomy.kv.charge);
  // Acknowledging the replies makes room again.
  expect(full.run(cmd.inSession(command('getex k'), { sequence: 8, lowestPending: 8 }))).toMatch(/^\$v/);
});

test('markers take at most half of the free budget', () => {
  const d = shardWithBudget(8 * MIB);
  let id = 1;
  while (d.run(call('watch-marker', 'k'.repeat(60_000), MarkerAction.create, id, 7)) !== '-markersFull') id++;
  expect(Math.round(stateOf(d.kv).keptBytes / MIB)).toBe(5);
});

test('open sessions may take all of the free budget, and closed ones half of it', () => {
  const state = stateOf(shardWithBudget(2 * MIB).kv);
  let granted = 0;
  const open = (): Session | number =>
    state.sessions.open(SessionKind.client, { session: ++granted, grantedMs: granted, owner: 1 });
  for (let i = 0; i < 10_000; i++) state.sessions.close(open() as Session, SessionState.closed);
  expect(state.keptBytes / MIB).toBeCloseTo(1.5, 1);
  while (typeof open() !== 'number');
  expect(state.keptBytes / MIB).toBeCloseTo(3, 1);
});
