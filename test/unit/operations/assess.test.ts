/** The checks of `quorate assess` that would need large data or long scripts on a real server. */
import { expect, it } from 'vitest';

import { SUPPORT } from '../../../src/server/api/index.js';
import { SCRIPT_BYTES_MAX } from '../../../src/shard/lua/index.js';
import { sizingOf } from '../../../src/operations/assess.js';
import { assessCommands } from '../../../src/operations/assessment/commands.js';
import { Concerns } from '../../../src/operations/assessment/concerns.js';
import { checkKey } from '../../../src/operations/assessment/keys.js';
import { LineChecker } from '../../../src/operations/assessment/traffic.js';
import type { RedisConnection } from '../../../src/operations/copies/redis/redis-connection.js';

const GIB = 2 ** 30;

function summaryOf(concerns: Concerns): string {
  expect(JSON.stringify(concerns.list())).not.toContain('sesame');
  return concerns
    .list()
    .map(({ severity, limit }) => `${severity} ${limit}`)
    .join();
}

it.each([
  ['string', 100, 100, ''],
  ['string', 1e8, 1e8, 'blocker grown_value_bytes'],
  ['list', 1e8, 4 * GIB, 'blocker shard_bytes'],
  ['list', 1, 2e7, 'warning value_bytes'],
  ['zset', 1e6, 1e8, 'warning reply_bytes'],
  ['ReJSON-RL', NaN, 100, 'blocker null'],
])('a %s of length %d with %d bytes gives "%s"', (type, length, bytes, expected) => {
  const concerns = new Concerns(SUPPORT);
  checkKey({ database: 0, key: Buffer.from('k'), type, length, bytes }, concerns);
  expect(summaryOf(concerns)).toBe(expected);
});

it.each([
  ['', '[::1]:1] "SET" "k" "sesame"'],
  ['', 'lua] "GET" "k"'],
  ['', 'a:1] "sesame" "GET" "dir"'],
  ['blocker null', 'lua] "SWAPDB" "0" "1"'],
  ['blocker key_bytes', `a:1] "GET" "${'sesame'.repeat(12_000)}"`],
  ['blocker bit_offset', 'a:1] "SETBIT" "k" "4000000000" "1"'],
  ['blocker command_keys', `a:1] "DEL"${' "k"'.repeat(140_000)}`],
  ['blocker script_bytes', `a:1] "SCRIPT" "LOAD" "--sesame${' '.repeat(SCRIPT_BYTES_MAX)}"`],
])('monitored command %# gives "%s"', (expected, line) => {
  const concerns = new Concerns(SUPPORT);
  new LineChecker(concerns).check(Buffer.from(`+1.5 [0 ${line}\r`));
  expect(summaryOf(concerns)).toBe(expected);
});

it.each([
  [
    { cmdstat_eval: 'calls=1', cmdstat_psync: 'calls=1', 'cmdstat_json.get': 'calls=0' },
    'warning work_steps',
  ],
  [{}, 'unchecked null'],
])('the statistics %j and a slow script give "%s"', async (statistics, expected) => {
  const concerns = new Concerns(SUPPORT);
  const server = {
    info: () => Promise.resolve(new Map(Object.entries(statistics))),
    callIfAllowed: () => Promise.resolve([[1, 1, 900_000, ['EVAL', 'sesame', '0']]]),
  };
  await assessCommands(server as unknown as RedisConnection, concerns);
  expect(summaryOf(concerns)).toBe(expected);
});

it('machines grow before nodes are added', () => {
  const sizes = [0, 4, 100].map((data) => sizingOf(data * GIB, 32 * GIB));
  expect(sizes.map(({ nodes, machineBytes }) => `${nodes} x ${machineBytes / GIB}`)).toEqual([
    '3 x 1',
    '3 x 9',
    '22 x 31',
  ]);
});
