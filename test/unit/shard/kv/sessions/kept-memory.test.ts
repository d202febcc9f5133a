/** Sessions, stored replies and markers stay within the shard's budget (docs/design/memory.md#admission). */
import { expect, test } from 'vitest';

import { NODE_SESSION_WINDOW } from '../../../../../src/shard/kv/index.js';
import { SessionState, type Session } from '../../../../../src/shard/kv/sessions/session.js';
import { MarkerAction, SessionKind } from '../../../../../src/shard/protocol/index.js';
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

test('closed sessions take at most half of the free budget', () => {
  const state = stateOf(shardWithBudget(2 * MIB).kv);
  let granted = 0;
  const open = (): Session | number =>
    state.sessions.open(SessionKind.client, { session: ++granted, grantedMs: granted, owner: 1 });
  for (let i = 0; i < 10_000; i++) state.sessions.close(open() as Session, SessionState.closed);
  expect(state.keptBytes / MIB).toBeCloseTo(1.5, 1);
});

test('a new client can drain a full shard in which its user has many sessions', () => {
  const d = shardWithBudget(1);
  const { sessions } = stateOf(d.kv);
  for (let session = 100; session < 10_000; session++)
    sessions.add(SessionKind.client, { session, grantedMs: 1_000_000, owner: 5 });
  expect(d.run(cmd.inSession(command('getdel k'), { sequence: 1 }))).toMatch(/^\$v/);
});

test("a full shard has room for a node's whole window of replies", () => {
  const { sessions } = stateOf(shardWithBudget(1).kv);
  const session = sessions.add(SessionKind.node, { session: 1, grantedMs: 1, owner: 1 });
  const reply = new Uint8Array(200);
  for (let sequence = 1; sequence < NODE_SESSION_WINDOW; sequence++)
    sessions.store(session, sequence, reply, 0, reply.length, true);
  expect(sessions.roomError(session, NODE_SESSION_WINDOW, true)).toBeNull();
});
