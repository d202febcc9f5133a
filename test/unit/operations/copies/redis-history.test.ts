/** Which Redis servers a copy may continue from. */
import { expect, test } from 'vitest';

import { RedisHistory, serverStateOf } from '../../../../src/operations/copies/redis/redis-history.js';

type Info = Record<string, string | number>;

const PRIMARY = {
  run_id: 'one',
  role: 'master',
  master_replid: 'a',
  master_repl_offset: 100,
  master_replid2: '0'.repeat(40),
  second_repl_offset: -1,
};
const REPLICA = { role: 'slave' };
const NEW = { run_id: 'two', master_replid: 'b' };
const HIDDEN = { run_id: '', master_replid: '' };

function stateOf(info: Info, connection = 'first') {
  const fields = Object.entries({ ...PRIMARY, ...info }).map(
    ([name, value]) => [name, String(value)] as const,
  );
  return serverStateOf(new Map(fields), connection);
}

function storedHistoryOf(servers: readonly Info[]): RedisHistory {
  const history = new RedisHistory();
  history.advance(servers.map((info) => stateOf(info)));
  expect(history.text?.length).toBeLessThanOrEqual(1000);
  return new RedisHistory(history.text);
}

test.each<[string, Info, Info, boolean]>([
  ['more writes', {}, { master_repl_offset: 200 }, true],
  ['a new backlog', {}, { master_replid: 'b' }, true],
  ['a failover to a current replica', {}, { ...NEW, master_replid2: 'a', second_repl_offset: 101 }, true],
  ['a restart of a replica', REPLICA, { ...REPLICA, run_id: 'two' }, true],
  ['a failover to a replica that lags', {}, { ...NEW, master_replid2: 'a', second_repl_offset: 100 }, false],
  ['a swap for a replica that lags', {}, { ...REPLICA, run_id: 'two', master_repl_offset: 99 }, false],
  ['an empty restart', {}, NEW, false],
  ['a restart of the primary of a replica', REPLICA, { ...REPLICA, master_replid: 'b' }, false],
  ['REPLICAOF', {}, { ...REPLICA, master_replid: 'b' }, false],
  [
    'REPLICAOF and a promotion',
    {},
    { master_replid: 'c', master_replid2: 'b', second_repl_offset: 900 },
    false,
  ],
  ['a new connection to a server without IDs', HIDDEN, HIDDEN, false],
])('I7 %s', (_name, before, after, continues) => {
  const history = storedHistoryOf([before]);
  const { text } = history;
  expect(history.advance([stateOf(after, 'second')])).toBe(continues);
  if (!continues) expect(history.text).toBe(text);
});

test.each<[string, Info, Info, boolean]>([
  ['a server without IDs', HIDDEN, HIDDEN, true],
  ['a replica whose primary has restarted', REPLICA, { ...REPLICA, master_replid: 'b' }, false],
])('I7 on the same connection, %s', (_name, before, after, continues) => {
  expect(storedHistoryOf([before]).advance([stateOf(after)])).toBe(continues);
});

test.each([3, 100])('I7 each of %i primaries must continue', (length) => {
  const servers = Array.from({ length }, (_, i) => ({ run_id: `run ${i}`, master_replid: `id ${i}` }));
  const history = storedHistoryOf(servers);
  const states = servers.map((info) => stateOf(info));
  expect(history.advance(states.with(1, stateOf(NEW)))).toBe(false);
  expect(history.advance(states.slice(1))).toBe(false);
  expect(history.advance(states)).toBe(true);
});
