/** Redis commands on placed keys, over 16 shards. Nothing is placed automatically. */
import { expect, test } from 'vitest';

import { KeyPlacements, NO_PLACEMENTS, type KeyPlacement } from '../../../../../src/foundation/base/index.js';
import type { RespRouting } from '../../../../../src/foundation/settings/index.js';
import { KvGateway } from './kv-gateway.js';
import { multibulk, RespHarness } from './resp-harness.js';

const BULL = { prefix: 'bull:', slot: 5000, isQueue: false };
const database = (number: number, slot: number): KeyPlacement => ({
  database: number,
  prefix: '',
  slot,
  isQueue: false,
});

function placed(list: readonly KeyPlacement[], routing: RespRouting = 'forward', shards = 16) {
  const gateway = new KvGateway(shards);
  gateway.placements = new KeyPlacements(list);
  gateway.placeInShards(gateway.placements);
  const harness = new RespHarness({}, gateway);
  for (let shard = 1; shard <= shards; shard++)
    harness.directory.leaders.set(shard, harness.directory.nodeId);
  const client = harness.connect(true, routing);
  /** Commands are separated by `;`, and arguments by a space. */
  const ask = (text: string): string =>
    harness
      .ask(
        client,
        text
          .split('; ')
          .map((command) => multibulk(...command.split(' ')))
          .join(''),
      )
      .replaceAll('\r\n', '|');
  return { gateway, harness, ask };
}

const USE_OTHER_KEY = "return(redis.call('INCR',ARGV[1]))";
const SCAN = "return(redis.call('SCAN',0,'MATCH',ARGV[1],'COUNT',100)[2])";

/** Runs the `quorate place` commands in an error. Placements get different slots unless `--shard` is given. */
function placementsIn(error: string): KeyPlacement[] {
  const commands = [...error.matchAll(/quorate place (prefix|database) ([^\s|;]+)( --shard ID)?/g)];
  return commands.map(([, kind, value = '', shard], i) => {
    const slot = 5000 + (shard === undefined ? 4000 * i : 0);
    return kind === 'prefix' ? { prefix: value, slot, isQueue: false } : database(Number(value), slot);
  });
}

const USE_FIXED_KEY = "return(redis.call('INCR','app:b'))";
const USE_DATABASE_3 = "redis.call('SELECT',3)return(redis.call('INCR','b'))";
const MANY_KEYS = Array.from({ length: 5000 }, (_, i) => `app:{a}${i}`).join(' ');

test.each(
  Object.entries({
    'a script whose first key is empty': `EVAL ${USE_FIXED_KEY} 2  query:1`,
    'a script whose keys are all empty': `EVAL ${USE_FIXED_KEY} 1  app:a`,
    'a script whose keys have two prefixes': `EVAL ${USE_FIXED_KEY} 2 app:{a} other:{a}`,
    'a script without keys': `EVAL ${USE_FIXED_KEY} 0`,
    'a script without keys, with another argument': `EVAL ${USE_FIXED_KEY} 0 other:a`,
    'a script without keys that scans': `EVAL ${SCAN} 0 app:*`,
    'a script that counts keys': "EVAL return(redis.call('DBSIZE')) 1 app:a",
    'a script that selects a database': `EVAL ${USE_DATABASE_3} 1 a`,
  }),
)('the advice makes %s work', (_name, request) => {
  const error = placed([]).ask(request);
  expect(error).toMatch(/quorate place/);
  expect(placed(placementsIn(error)).ask(request)).not.toMatch(/(^|\|)-/);
});

test.each(
  Object.entries({
    'a command on the empty key': 'SUNION  app:a',
    'a command with many keys': `SUNION ${MANY_KEYS} other`,
    'a copy': 'COPY app:a app:b DB 0',
    'a script': 'EVAL return 2 app:a app:b',
    'a transaction': 'WATCH app:a; MULTI; SET app:a 1; SET app:b 1; EXEC',
    'a transaction with many keys': `MULTI; DEL ${MANY_KEYS}; DEL other; EXEC`,
  }),
)('on a listener that redirects, the advice makes %s work', (_name, request) => {
  const error = placed([], 'moved').ask(request);
  expect(error).toMatch(/-CROSSSLOT .*quorate place/);
  expect(placed(placementsIn(error), 'moved').ask(request)).not.toMatch(/(^|\|)-/);
});

test.each([
  `EVAL ${USE_FIXED_KEY} 2 app:a app:c`,
  `EVAL ${USE_FIXED_KEY} 2 app:a other:c`,
  "EVAL return(redis.call('DBSIZE')) 2 app:a app:c",
])('the advice makes a script across shards work: %s', (request) => {
  const error = placed([]).ask(request);
  expect(error).toMatch(/^-ERR a script whose keys are in several shards/);
  expect(placed(placementsIn(error)).ask(request)).toMatch(/^:\d/);
});

test.each(['moved', 'forward'] as const)('EXEC after a placement has separated its keys (%s)', (routing) => {
  const { ask, gateway, harness } = placed([], routing);
  const transaction = 'MULTI; SET {a} 1; SET bull:{a} 1; EXEC';
  ask('WATCH {a}');
  gateway.placements = new KeyPlacements([BULL]);
  gateway.placeInShards(gateway.placements, 2);
  harness.directory.routingVersion++;
  expect(ask(transaction)).toBe('+OK|+QUEUED|+QUEUED|*2|+OK|+OK|');
  if (routing === 'forward') return;
  expect(ask(`WATCH {a}; ${transaction}`)).toMatch(/-CROSSSLOT .*quorate place database 0/);
});

test('without a placement, each error names the command that adds one', () => {
  const { ask } = placed([], 'moved');
  expect(ask('RENAME bull:a bull:b')).toMatch(/^-CROSSSLOT .*: quorate place bullmq\|$/);
  expect(ask('EVAL return 2 rq:a rq:b')).toMatch(/^-CROSSSLOT .*: quorate place rq\|$/);
  expect(ask(`EVAL ${USE_OTHER_KEY} 1 bq:a bq:b`)).toMatch(
    /^-ERR Script attempted to access a non local key.*: quorate place bee-queue/,
  );
  expect(ask(`EVAL ${SCAN} 1 bull:a bull:*`)).toMatch(/^-ERR 'scan' in a script.*: quorate place bullmq/);
  expect(ask('MULTI; SET app:a 1; SET app:b 1; EXEC')).toMatch(/-CROSSSLOT .*: quorate place prefix app:\|$/);
});

test('the keys of a placed prefix work together, in commands, transactions and scripts', () => {
  const { harness, ask, gateway } = placed([BULL]);
  expect(ask('WATCH bull:w; MULTI; SET bull:a 1; RENAME bull:a bull:{b}; EXEC')).toMatch(
    /\*2\|\+OK\|\+OK\|$/,
  );
  expect(ask(`EVAL ${USE_OTHER_KEY} 2  bull:a bull:{b}`)).toBe(':2|');
  expect(ask(`EVAL ${USE_OTHER_KEY} 0 bull:{b}`)).toBe(':3|');
  expect(ask(`EVAL ${SCAN} 1 bull:a bull:*`)).toBe('*1|$8|bull:{b}|');
  expect(ask(`EVAL ${SCAN} 1 bull:a bul*`)).toMatch(/^-ERR 'scan' in a script/);
  expect(gateway.atomicCount).toBe(0);
  expect(ask('MSET x 1 bull:c 2; MGET bull:c x; DBSIZE')).toBe('+OK|*2|$1|2|$1|1|:3|');
  const slots = 'CLUSTER KEYSLOT bull:c\r\nCLUSTER COUNTKEYSINSLOT 5000\r\n';
  expect(harness.ask(harness.connect(true, 'moved'), slots)).toBe(':5000\r\n:2\r\n');
});

test('a placed database is like one Redis, and the others stay spread', () => {
  const { ask, gateway } = placed([database(1, 9000)]);
  expect(ask('MULTI; SELECT 1; SET a 1; SET b 1; EXEC')).toMatch(/\*3\|\+OK\|\+OK\|\+OK\|$/);
  expect(ask("EVAL return(redis.call('DBSIZE')) 0")).toBe(':2|');
  expect(ask('WATCH a b; MULTI; RENAME a c; EXEC')).toMatch(/\*1\|\+OK\|$/);
  expect(gateway.atomicCount).toBe(0);
  expect(ask('SELECT 0; MSET a 1 b 1; RENAME a b')).toBe('+OK|+OK|+OK|');
  expect(gateway.atomicCount).toBe(2);
});

test('a cluster client is not redirected for a placed key, and its write lands in the primary shard', () => {
  const { ask, harness, gateway } = placed([BULL], 'moved');
  for (let shard = 1; shard <= 16; shard++) harness.directory.leaders.set(shard, 2);
  expect(ask('SET a 1')).toMatch(/^-MOVED/);
  expect(ask('SPUBLISH bull:channel 1')).toMatch(/^-MOVED/);
  const version = gateway.lastVersion(gateway.shardOf(5000));
  expect(ask('MSET bull:a 1 bull:b 2')).toBe('+OK|');
  expect(gateway.lastVersion(gateway.shardOf(5000))).toBe(version + 2);
  expect(ask('MGET bull:{a} {a}')).toMatch(/^-CROSSSLOT/);
});

test('a node with an old map writes no placed key into another shard', () => {
  const { ask, gateway } = placed([BULL]);
  const { placements } = gateway;
  gateway.placements = NO_PLACEMENTS;
  for (const command of ['SET bull:a 1', 'GET bull:a', 'EVAL return 1 bull:a', 'MULTI; SET bull:a 1; EXEC'])
    expect(ask(command)).toMatch(/-CLUSTERDOWN the shard map has changed; nothing was applied/);
  gateway.placements = placements;
  expect(ask('DBSIZE; SET bull:a 1')).toBe(':0|+OK|');
});

test('SWAPDB, MOVE and COPY strand no key between databases with different placements', () => {
  const { ask } = placed([BULL, database(1, 0), database(2, 0), database(3, 9000)]);
  ask('MSET a 0 b 0 bull:a 0; SELECT 1; MSET a 1 b 1');
  for (const command of ['SWAPDB 0 1', 'SWAPDB 3 1'])
    expect(ask(command)).toMatch(/^-CROSSSLOT .*(: |; )quorate place database 1 --shard ID/);
  expect(ask('MOVE a 0; COPY a b DB 3; MOVE a 3; SELECT 3; EXISTS a b; MOVE a 1')).toBe(
    ':0|:1|:1|+OK|:2|:1|',
  );
  expect(ask('SWAPDB 1 2; SELECT 2; MOVE a 1; COPY b c DB 1; SELECT 1; EXISTS a c')).toBe(
    '+OK|+OK|:1|:1|+OK|:2|',
  );
  expect(ask('SWAPDB 0 4; SELECT 4; MOVE bull:a 5; EXISTS a b')).toBe('+OK|+OK|:1|:2|');
  expect(placed([database(1, 0)], 'forward', 1).ask('SWAPDB 0 1')).toBe('+OK|');
});

test('an XREAD across shards reports the error of its first invalid stream, as Redis does', () => {
  const { ask } = placed([]);
  for (const [list, other] of ['ab', 'ba']) {
    ask(`DEL a b; RPUSH ${list} x`);
    expect(ask(`XREAD STREAMS ${list} ${other} 0 x`)).toMatch(/^-WRONGTYPE/);
    expect(ask(`XREAD STREAMS ${other} ${list} x 0`)).toMatch(/^-ERR Invalid stream ID/);
  }
});

test('MOVE and COPY take a key to the shard that it has in the other database', () => {
  const { ask } = placed([database(1, 0), database(3, 9000)]);
  ask('MSET a 0 b 0 c 0');
  expect(ask('MOVE a 1; COPY b b DB 3; MOVE c 3; EXISTS a b c')).toBe(':1|:1|:1|:1|');
  // The target is in the source's shard, but only in the other database.
  expect(ask('SET {06S} 1; COPY {06S} d DB 1')).toBe('+OK|:1|');
  expect(ask('SELECT 1; MOVE a 3; SELECT 3; EXISTS a b c; MOVE a 16')).toBe(
    '+OK|:1|+OK|:3|-ERR DB index is out of range|',
  );
});

const inTransaction = (command: string): string => `MULTI; INCR n; ${command}; EXEC`;
const inScript = (command: string): string =>
  `EVAL redis.call('INCR',KEYS[1])return(redis.pcall(unpack(ARGV))) 1 {a}n ${command}`;

test.each([
  inTransaction('SWAPDB 0 1'),
  inTransaction('SWAPDB 2 3'),
  inTransaction('MOVE a 1'),
  inTransaction('COPY a {a}b DB 1'),
  inTransaction('DBSIZE; MOVE a 1'),
  inScript('MOVE a 1'),
  inScript('COPY a {a}b DB 1'),
])('%s works in one shard, and applies nothing between shards', (request) => {
  const [one, many] = [placed([database(1, 0)], 'forward', 1), placed([database(1, 0)])];
  for (const { ask } of [one, many]) ask('SET a 1');
  expect(one.ask(request)).not.toMatch(/(^|\|)-/);
  expect(many.ask(request)).toMatch(
    /(^|QUEUED\|)-CROSSSLOT .*othing was applied\. Run th\w+ command outside/,
  );
  expect(many.ask('KEYS *; SELECT 1; DBSIZE')).toBe('*1|$1|a|+OK|:0|');
});

test('a cross-shard transaction can have a MOVE or COPY that stays in its shard', () => {
  const { ask } = placed([]);
  ask('MSET a 1 b 2');
  expect(ask('MULTI; MOVE a 1; COPY b {b}c DB 1; DBSIZE; EXEC')).toMatch(/\*3\|:1\|:1\|:1\|$/);
  expect(ask('SELECT 1; MULTI; RENAME a d; MOVE d 0; EXEC')).toMatch(/\*2\|\+OK\|:1\|$/);
  expect(ask("EVAL return(redis.call('MOVE',KEYS[1],0)) 1 {b}c; SELECT 0; EXISTS b {b}c d")).toBe(
    ':1|+OK|:3|',
  );
});
