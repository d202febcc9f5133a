/** Sessions keep whole replies in a bounded store, which can't stay full (docs/design/sessions.md#limits). */
import { expect, test } from 'vitest';
import { Prng } from '../../../../../src/foundation/base/index.js';
import { encodeAcknowledge } from '../../../../../src/shard/kv/index.js';
import { LONG_REPLY_STORED_MS } from '../../../../../src/shard/kv/sessions/sessions.js';
import { evalCommand } from '../../../../support/script-engine.js';
import { call, chunksOf, cmd, KvDriver, loadedFrom } from '../kv-driver.js';
import { encoded, RuleDriver } from '../rules/rule-driver.js';
import { ofNode, RESOLVE, resultOf } from './node-requests.js';

const TEXT = 'v'.repeat(1000);
const MIB = 1024 * 1024;

test.each([
  ['GETDEL', cmd.getDel('k')],
  ['SET with GET', cmd.set('k', 'new', { flags: 'get' })],
  ['a transaction', cmd.transaction([cmd.get('k'), call('del', 'k')])],
  ['a script', evalCommand("return redis.call('GETDEL', KEYS[1])", ['k'])],
])('the whole reply of %s is kept, also in a checkpoint', (_what, command) => {
  const d = new RuleDriver();
  d.run(cmd.set('k', TEXT));
  const reply = d.run(ofNode(command, 1));
  expect(String(reply)).toContain(TEXT);
  const hash = d.kv.stateHash();
  d.kv = loadedFrom(chunksOf(d.kv));
  expect(d.kv.stateHash()).toBe(hash);
  expect(d.run(ofNode(RESOLVE, 1))).toEqual(reply);
});

test('a reply of several megabytes is kept beside shorter ones, and is checkpointed in pieces', () => {
  const d = new RuleDriver();
  const sizes = [1000, 3.5 * MIB, 2000, 1.5 * MIB, 3000];
  const replies = sizes.map((bytes, i) => {
    d.run(call('setrange', 'k', String(bytes), String(i)));
    return d.run(ofNode(cmd.getDel('k'), i + 1));
  });
  const hash = d.kv.stateHash();
  const chunks = chunksOf(d.kv);
  expect(Math.max(...chunks.map(({ length }) => length))).toBeLessThan(1.1 * MIB);
  d.kv = loadedFrom(chunks);
  expect(d.kv.stateHash()).toBe(hash);
  for (const i of [1, 3, 1, 0, 2, 3, 4]) expect(d.run(ofNode(RESOLVE, i + 1)) === replies[i]).toBe(true);
  expect(d.run(ofNode(RESOLVE, 5, { lowestPending: 5 })) === replies[4]).toBe(true);
  expect(d.kv.heldBytes - d.kv.memoryBytes).toBeLessThan(4000);
});

test("a duplicate of a script that hit a limit doesn't run, even if it would now succeed", () => {
  const d = new RuleDriver();
  const script = evalCommand("return redis.call('SETRANGE', 'k', redis.call('GET', 'offset'), 'x')", ['k']);
  d.run(cmd.set('offset', '100000000'));
  const reply = d.run(ofNode(script, 1));
  d.run(cmd.set('offset', '0'));
  expect(d.run(ofNode(script, 1))).toEqual(reply);
  expect(d.read(cmd.get('k'))).toBeNull();
});

test('a write that was resolved as not applied never runs', () => {
  const d = new RuleDriver();
  expect(d.run(ofNode(RESOLVE, 1))).toBe('-notApplied');
  expect(d.run(ofNode(cmd.set('k', 'late'), 1))).toBe('-notApplied');
  expect(d.read(cmd.get('k'))).toBeNull();
});

test('long and short replies stay intact while they are added out of order, released and moved', () => {
  const d = new RuleDriver();
  const prng = new Prng(1);
  const kept = new Map<number, unknown>();
  let lowestPending = 1;
  for (let round = 0; round < 200; round++) {
    for (const sequence of prng.shuffle([1, 2, 3].map((i) => 3 * round + i))) {
      d.run(cmd.set('k', String(sequence).repeat(prng.pick([1, 20, 300]))));
      kept.set(sequence, d.run(ofNode(cmd.getDel('k'), sequence, { lowestPending })));
    }
    lowestPending = Math.min(3 * round + 3, lowestPending + prng.below(7));
    if (round % 50 === 49) d.kv = loadedFrom(chunksOf(d.kv));
    const asked = prng.between(lowestPending, 3 * round + 3);
    expect(d.run(ofNode(RESOLVE, asked, { lowestPending }))).toBe(kept.get(asked));
  }
});

const SMALL = { valueBytesMax: MIB, limits: { longReplyBytesMax: MIB / 4 } };

/** A shard in which the node's session 77 holds too much, and the key `k` has a value. */
function filled(): KvDriver {
  const d = new KvDriver(SMALL);
  d.run(call('setrange', 'big', MIB / 2, 'x'));
  resultOf(d, ofNode(cmd.getDel('big'), 1));
  d.run(cmd.set('k', TEXT));
  return d;
}

test('while the store is full, pops are rejected and remove nothing, until replies are released', () => {
  const d = filled();
  const replace = cmd.set('k', TEXT, { flags: 'get' });
  for (const command of [
    cmd.getDel('k'),
    replace,
    cmd.transaction([cmd.getDel('k')]),
    evalCommand('return 1', ['k']),
  ])
    expect(d.run(ofNode(command, 2))).toBe('-repliesFull');
  // Other writes still run, but a long reply isn't stored.
  const long = ofNode(cmd.incrByFloat('long', '1e200'), 3);
  expect([d.run(long), d.run(long)]).toEqual([`$1${'0'.repeat(200)}`, '-replyDropped']);
  const add = ofNode(cmd.incrByFloat('n', '1e40'), 4);
  expect(d.run(add)).toHaveLength(42);
  expect(d.run(add)).toHaveLength(42);
  d.run(encoded((w) => encodeAcknowledge(w, 77, 2, [])));
  expect(d.run(ofNode(cmd.getDel('k'), 5, { lowestPending: 5 }))).toBe(`$${TEXT}`);
});

test('a silent session that fills the store blocks no other owner, and loses its replies after a minute', () => {
  const d = filled();
  expect(d.run(ofNode(cmd.getDel('k'), 1, { session: 78, owner: 78 }))).toBe(`$${TEXT}`);
  for (const stepMs of [LONG_REPLY_STORED_MS / 2, LONG_REPLY_STORED_MS / 2]) {
    d.nowMs += stepMs;
    expect(resultOf(d, ofNode(RESOLVE, 1)).length).toBeGreaterThan(MIB / 2);
  }
  d.nowMs += 5000;
  expect(d.run(ofNode(RESOLVE, 1))).toBe('-replyDropped');
  expect(d.run(ofNode(RESOLVE, 1, { session: 78, owner: 78 }))).toBe(`$${TEXT}`);
  expect(loadedFrom(chunksOf(d.kv)).stateHash()).toBe(d.kv.stateHash());
});

test("a client's oldest pending pop doesn't wait for the replies that it keeps from being released", () => {
  const d = new KvDriver(SMALL);
  const pop = (key: string, sequence: number): Uint8Array =>
    cmd.inSession(cmd.getDel(key), { sequence, lowestPending: 1 });
  d.run(call('setrange', 'big', MIB / 2, 'x'));
  d.run(cmd.set('k', TEXT));
  resultOf(d, pop('big', 3));
  expect([d.run(pop('k', 2)), d.run(pop('k', 1)), d.run(pop('k', 1))]).toEqual([
    '-repliesFull',
    `$${TEXT}`,
    `$${TEXT}`,
  ]);
});

test("a node's pops that were sent before it saw a rejection are rejected too, even if there is room again", () => {
  const d = filled();
  const pop = cmd.getDel('k');
  expect(d.run(ofNode(pop, 2))).toBe('-repliesFull');
  d.kv = loadedFrom(chunksOf(d.kv), SMALL);
  expect(d.run(ofNode(pop, 3, { lowestPending: 2 }))).toBe('-repliesFull');
  expect(d.run(ofNode(RESOLVE, 2, { lowestPending: 2 }))).toBe('-repliesFull');
  expect(d.run(ofNode(pop, 4, { lowestPending: 4 }))).toBe(`$${TEXT}`);
});
