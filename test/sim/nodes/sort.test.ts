/** SORT with keys in several shards, on real nodes in simulated time (docs/design/data.md#commands). */
import { expect, test } from 'vitest';

import { describePlaced } from '../../../src/foundation/base/index.js';
import { EMPTY_META, placementsOf } from '../../../src/cluster/meta/index.js';
import { sendRedis } from '../clients/resp-call.js';
import { BackupWorld } from '../worlds/backup-world.js';

function start() {
  const world = new BackupWorld(4, 3, undefined, { nodes: 1 });
  const machine = world.machineOf(1);
  const send = (text: string) =>
    sendRedis(
      world,
      machine,
      text.split('; ').map((command) => command.split(' ')),
    );
  world.ask(['RPUSH', 'ids', '1', '2', '3', '4']);
  send('MSET w1 4 w2 3 w3 2 w4 1 name:1 ann name:2 bob name:3 cy name:4 dee')();
  const placed = () => placementsOf(world.checkers.truth.state ?? EMPTY_META).list.map(describePlaced);
  return { world, send, placed, ask: (text: string) => send(text)().join() };
}

const SORT = 'ids BY w* GET name:*';
const SORTED = /dee.*cy.*bob.*ann/;

test.each([
  `SORT_RO ${SORT}`,
  `SORT ${SORT} STORE {a}; SORT ${SORT} STORE {b}; LRANGE {b} 0 -1`,
  `MULTI; INCR {a}; INCR {b}; SORT ${SORT}; EXEC`,
  `EVAL return(redis.call(unpack(ARGV))) 1 ids SORT ${SORT}`,
])('%s waits for its keys, and stays in order', (text) => {
  const { ask, placed } = start();
  expect(ask(`${text}; SET w1 0; SET w2 0`)).toMatch(SORTED);
  expect(placed()).toEqual(expect.arrayContaining(['prefix w', 'prefix name:']));
});

test('a pattern needs permission to read all keys, and places only keys that the user may write', () => {
  const { ask, placed } = start();
  const askAs = (rules: string): string =>
    ask(`ACL SETUSER u reset on >a-long-password +@all ${rules}; AUTH u a-long-password; SORT_RO ${SORT}`);
  expect(askAs('~ids ~w* ~name:*')).toContain('BY option of SORT denied');
  expect(askAs('%R~*')).toMatch(/keys that SORT reads.*not done automatically/);
  expect(placed()).toEqual([]);
  expect(askAs('%R~* ~ids* ~w* ~name:*')).toMatch(SORTED);
});

test('STORE wakes a blocked client in any shard, without a placement', () => {
  const { world, send, ask, placed } = start();
  for (const key of ['{a}', '{b}', '{c}', '{d}']) {
    const blocked = send(`BLPOP ${key} 2`);
    world.run(100);
    ask(`SORT ids DESC STORE ${key}`);
    expect(blocked().join()).toContain('4');
  }
  expect(placed()).toEqual([]);
});

test('a pattern never sees half of a cross-shard transaction', () => {
  const { send, ask } = start();
  ask('RPUSH {b}ids 1; MSET {a}1 0 {b}1 0');
  const repeated = (text: string) => send(Array<string>(20).fill(text).join('; '));
  const writes = repeated('MULTI; INCR {a}1; INCR {b}1; EXEC');
  const readers = ['SORT', 'SORT_RO'].map((name) =>
    repeated(`GET {a}1; PING; DBSIZE; ${name} {b}ids GET {b}*`),
  );
  for (const replies of readers.map((reader) => reader())) {
    const numberAt = (at: number): number => Number(/^\W*(\d+)\W*$/.exec(replies[at] ?? '')?.[1]);
    for (let at = 0; at < 80; at += 4)
      expect(numberAt(at + 3), replies[at + 3]).toBeGreaterThanOrEqual(numberAt(at));
  }
  expect(writes().at(-1)).toContain('20');
});

test('a pattern skips expired fields', () => {
  const { ask } = start();
  ask('RPUSH {a}ids 1 2 3; HSET {a}1 f ann g x; HSET {a}2 f bob; HSETEX {a}3 EX 100 FIELDS 1 f cy');
  ask('HPEXPIRE {a}1 1 FIELDS 1 f; HPEXPIRE {a}2 1 FIELDS 1 f');
  expect(ask('SORT_RO {a}ids GET {a}*->f; SORT {a}ids GET {a}*->f GET {a}*->g')).toBe(
    '[(nil) (nil) cy],[(nil) x (nil) (nil) cy (nil)]',
  );
});

test.each([
  ['~ids +sort|ids', 'SORT ids GET #', '[1 2 3 4]'],
  ['~ids +sort|ids', 'SORT ids GET name:*', 'GET option of SORT denied'],
  ['~ids +sort (~* +get)', 'SORT ids BY w*', 'BY option of SORT denied'],
  ['~ids %W~* +sort', 'SORT ids BY w*', 'BY option of SORT denied'],
  ['~ids %R~* +sort', 'SORT ids STORE ids STORE w1', 'NOPERM'],
  [
    '~ids +sort +eval',
    'EVAL return(redis.call(unpack(ARGV))) 1 ids SORT ids BY w*',
    'No permissions to access a key',
  ],
])('with the rules %s, %s replies %s', (rules, text, reply) => {
  expect(
    start().ask(`ACL SETUSER u on >a-long-password ${rules}; AUTH u a-long-password; ${text}`),
  ).toContain(reply);
});
