/**
 * A command whose work is linear in the stored data never exceeds its budget. The budget here allows less than a step
 * and a byte for each element, so a few thousand elements stand for hundreds of millions.
 */
import { beforeAll, expect, test } from 'vitest';
import { applyTo, chunksOf, cmd, encodeEntry, loadedFrom } from '../kv-driver.js';
import { command, range, TypesDriver } from '../types/types-driver.js';

const COUNT = 3000;
const MOST = COUNT - 1;
const LIMITS = { requestStepsMax: 2500, requestMemoryBytesMax: 1000 };
/** The undo journal's fixed charge for a collection. */
const JOURNAL_BYTES = 8500;
const SMALL_KEYS = range(150, (i) => `small${i}`);

const d = new TypesDriver();
let chunks: ReturnType<typeof chunksOf>;

beforeAll(() => {
  for (const type of ['list', 'hash', 'set', 'zset'] as const) d.fill(type, type, COUNT);
  d.do(
    'rpush dense',
    range(COUNT, (i) => (i % 2 === 0 ? 'x' : 'y')),
  );
  d.do(
    'rpush sparse',
    range(COUNT, (i) => (i % 30 === 0 ? 'x' : 'y')),
  );
  d.do('zadd lex', range(COUNT, (i) => [0, `m${i}`]).flat());
  d.do(
    'sadd long',
    range(10, (i) => `${i}`.repeat(20_000)),
  );
  for (const [i, key] of SMALL_KEYS.entries())
    d.do(
      `sadd ${key} m${i}`,
      range(12, (j) => `other${j}`),
    );
  d.apply(...range(COUNT, (i) => command(`xadd stream ${i + 1} f v`)));
  for (const group of ['g', 'new', 'crowd']) d.do(`xgroup create stream ${group} 0`);
  d.do('xreadgroup group g c streams stream >');
  d.apply(...range(300, (i) => command(`xreadgroup group crowd c${i} count 1 streams stream >`)));
  d.apply(...range(300, (i) => command(`xgroup create stream g${i} 5`)));
  d.do(
    'xdel stream',
    range(COUNT / 3, (i) => 3 * i + 1),
  );
  d.run(cmd.set('text', 'v'.repeat(200_000)));
  chunks = chunksOf(d.kv);
});

function expectToFinish(request: Uint8Array, moreBytes = 0): void {
  const limits = { ...LIMITS, requestMemoryBytesMax: LIMITS.requestMemoryBytesMax + moreBytes };
  const kv = loadedFrom(chunks, { limits, valueBytesMax: 2 ** 20 });
  const results = applyTo(kv, encodeEntry(d.nowMs + 60_000, [request]), d.log.length + 1);
  while (kv.isApplying) kv.continueApply();
  expect(results).toHaveLength(1);
  expect(String(results[0]).slice(0, 80)).not.toMatch(/^-/);
  kv.close();
}

test.each([
  ...['lrange list 0 -1', `lpop list ${MOST}`, `lmpop 1 list right count ${MOST}`, 'ltrim list 5 9'],
  ...['lrem dense 0 x', 'lrem dense -1000 x', 'lrem sparse 0 x', 'lpos dense x count 0', 'lpos list none'],
  ...[`linsert list after m${MOST} x`, 'hgetall hash', 'hkeys hash', 'hvals hash', 'smembers set'],
  ...[`hrandfield hash ${MOST} withvalues`, `srandmember set ${MOST}`, `zrandmember zset ${MOST} withscores`],
  ...['hscan hash', 'sscan set', 'zscan zset'].map((scan) => `${scan} 0 count ${COUNT} match *m*`),
  ...['union', 'inter', 'diff'].flatMap((operation) => [
    `s${operation} set long`,
    `s${operation}store d set set`,
    `z${operation} 2 zset set withscores`,
    `z${operation}store d 2 zset lex`,
  ]),
  ...['sintercard 2 set set', 'zintercard 2 zset lex', `spop set ${MOST}`, `spop set ${COUNT}`],
  ...['zrange zset 0 -1 withscores', 'zrevrangebyscore zset +inf -inf', 'zrangebylex lex - +'],
  ...['zrangestore d zset 0 -1', `zpopmax zset ${MOST}`, `zmpop 1 zset min count ${MOST}`],
  ...['zremrangebyrank zset 1 -1', 'zremrangebyscore zset 0 200', 'zremrangebylex lex [m1 +'],
  ...['xrange stream - +', 'xrevrange stream + -', 'xread streams stream 0', 'xtrim stream minid 2999'],
  ...['xpending stream crowd', `xpending stream g - + ${COUNT} c`, 'xpending stream g idle 999999999 - + 1'],
  ...['xinfo stream stream full count 0', 'xinfo groups stream', 'xinfo consumers stream crowd'],
  ...['xgroup destroy stream g', 'get text', 'getrange text 1 -1', 'bitcount text', 'bitpos text 0'],
  ...['list', 'hash', 'set', 'zset', 'stream', 'text'].map((key) => `dump ${key}`),
  ...['copy zset d', 'rename zset d', 'del list hash set zset stream text'],
])('%s', (text) => expectToFinish(command(text)));

test.each([
  'xreadgroup group new c streams stream >',
  'xreadgroup group g c streams stream 0',
  `xautoclaim stream g other 0 0 count ${COUNT}`,
  'xgroup delconsumer stream g c',
  'xreadgroup group g other claim 0 streams stream >',
])('%s', (text) => expectToFinish(command(text), JOURNAL_BYTES));

test.each(['delref', 'acked'])('xtrim with %s', (policy) =>
  expectToFinish(command(`xtrim stream maxlen 0 ${policy}`), JOURNAL_BYTES + 1000),
);

test.each(['sdiff set', 'sdiff long', 'zdiffstore d 151 zset', 'sunion set', 'sinter set'])(
  '%s with many small sets',
  (text) => expectToFinish(command(text, SMALL_KEYS), 1200 * SMALL_KEYS.length),
);

test.each([
  'sort list alpha store d',
  'sort_ro set by w:* get h:*->f',
  'geosearch zset frommember m0 bybox 9 9 km desc withcoord withdist',
  'georadiusbymember zset m0 9 km storedist d',
])('%s', (text) => expectToFinish(command(text), 40 * COUNT));
