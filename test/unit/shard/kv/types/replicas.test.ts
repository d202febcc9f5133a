/**
 * Replicas must agree on every result and on the state hash, however much their local state differs. One replica pauses
 * constantly, has frozen views open, restarts from snapshots, and has its pages moved while it is paused.
 */
import { expect, test } from 'vitest';

import { ByteReader, Prng } from '../../../../../src/foundation/base/index.js';
import { createKv, type Kv, type KvOptions } from '../../../../../src/shard/kv/index.js';
import { Tree } from '../../../../../src/shard/store/table/tree.js';
import type { SnapshotSource } from '../../../../../src/foundation/ports/index.js';
import { checkRuleUsage } from '../../../../sim/checks/rule-usage.js';
import { evalCommand, scriptRunner } from '../../../../support/script-engine.js';
import {
  chunksOf,
  cmd,
  DEFAULTS,
  encodeEntry,
  loadedFrom,
  restOf,
  showResult,
  type Shown,
} from '../kv-driver.js';
import type { Rules } from '../rules/rule-driver.js';
import { command, isCorrupt, liveBlocks, range, TypesDriver } from './types-driver.js';

/** L, H, S, Z and X are keys of each type, and K any key. m is a member, n a number, and `*` repeats the words after it. */
const TEMPLATES = `
  rpush L * m; lpush L * m; lpop L; rpop L n; lmove L L left right; rpoplpush L L; ltrim L 2 -3; lrem L 0 m; lset L n m
  linsert L before m m; lrange L 0 -1; lpos L m count 0; hset H * m m; hdel H * m; hincrby H m n; hgetall H; hscan H 0 match *1
  sadd S * m; srem S m m; spop S; spop S n; smove S S m; sunionstore S S S; sinterstore S S S; sdiff S S; srandmember S n
  zadd Z * n m; zincrby Z n m; zrem Z * m; zpopmin Z; zpopmax Z n; zremrangebyscore Z n n; zunionstore Z 2 Z S; zinter 2 Z Z
  zrangestore Z Z 1 -2; zrange Z 0 -1 withscores; rpush L * m; sadd S * m; zadd Z * n m; hset H * m m
  xnack X g fail ids 2 1-3 1-0 force; xreadgroup group g m count n claim n streams X >; xackdel X g acked ids 2 1-0 1-2
  xdelex X delref ids 1 1-3; xtrim X maxlen 2 acked; xidmprecord X m m 1-0; xcfgset X idmp-maxsize n; increx K ubound n px 9
  geoadd Z * n 5 m; geopos Z m; geohash Z m; geodist Z m m; georadius Z n 0 5000 km desc storedist Z; georadius_ro Z n 5 n mi
  geosearch Z bypolygon 3 0 0 n 9 99 0 withdist; geosearchstore Z Z fromlonlat n 5 bybox 9000 n km count n
  georadiusbymember Z m 900 km withcoord; georadiusbymember_ro Z m n km; sort K alpha store L; sort_ro K by k:H*->1 get k:S* get #
  pfadd k:p * m; pfcount k:p k:q; pfmerge k:q k:p; pfdebug todense k:q
  xadd X 1-* m m; xadd X maxlen n 1-* m m; xgroup create X g 0 mkstream; xreadgroup group g m count n streams X X > >
  xadd X 1-* * m m; xack X g 1-2 1-5; xautoclaim X g m 5 0; xdel X 1-1 1-4; xgroup delconsumer X g m; xinfo stream X full
  hsetex H px n fields 2 m m m m; hsetex H ex 1 fields 1 1 m; hpexpire H n fields 3 m m m; hexpire H 1 lt fields 2 m m
  hgetex H px n fields 2 m 1; hgetdel H fields 2 m m; hpersist H fields 2 m 1; hpttl H fields 2 m 1
  copy L L replace; rename Z Z; move S 1; del K; pexpire K 300; persist K; set K m`
  .trim()
  .split(/\s*[;\n]\s*/);

function randomWords(random: Prng): string[] {
  const template = (TEMPLATES[random.below(TEMPLATES.length)] as string).split(' ');
  const star = template.indexOf('*');
  const repeated =
    star < 0
      ? []
      : range(random.chance(0.3) ? random.between(1, 200) : 1, () => template.slice(star + 1)).flat();
  return [...(star < 0 ? template : template.slice(0, star)), ...repeated].map((word) => {
    if (/^[LHSZXK]$/.test(word))
      return `k:${word === 'K' ? 'LHSZX'.charAt(random.below(5)) : word}${random.below(2)}`;
    if (word === 'n') return String(random.below(120));
    if (word !== 'm') return word;
    const member = random.below(400);
    return String(member).padEnd(member % 50 === 0 ? 400 : 0, '.');
  });
}

const SCRIPT = `
  for line in string.gmatch(ARGV[1], '[^;]+') do
    local words = {}
    for word in string.gmatch(line, '%S+') do words[#words + 1] = word end
    redis.pcall(unpack(words))
  end
  if ARGV[2] == 'fail' then error('failed') end`;

function randomRequest(random: Prng, isNested = false): Uint8Array {
  const kind = random.unit();
  if (kind < 0.08) {
    const lines = range(random.between(1, 6), () => randomWords(random).join(' '));
    return evalCommand(SCRIPT, ['k:L0'], [lines.join(';'), random.chance(0.5) ? 'fail' : '']);
  }
  if (kind < 0.16 && !isNested) return cmd.transaction(range(4, () => randomRequest(random, true)));
  if (kind > 0.995) return command(random.chance(0.5) ? 'flushdb' : 'swapdb 0 1');
  const words = randomWords(random);
  // Reads use a random number generator that isn't replicated.
  return command(words[0] === 'srandmember' ? 'dbsize' : words.join(' '));
}

/** Frees blocks of the sizes that collections use, which causes other blocks to move. */
function movePages(decoys: Tree[]): void {
  const tree = new Tree(false);
  tree.insert(0, new Uint8Array(410), 0, 410);
  decoys.push(tree);
  if (decoys.length > 20) decoys.shift()?.release();
  liveBlocks();
}

function applyInSlices(kv: Kv, index: number, entry: Uint8Array, decoys: Tree[]): Shown[] {
  const results: Shown[] = [];
  kv.apply(index, 1, entry, {
    onResult: (_at, bytes, start, end) => void results.push(showResult(new ByteReader(bytes, start, end))),
  });
  for (; kv.isApplying; kv.continueApply()) movePages(decoys);
  return results;
}

test.each<[string, Rules, number]>([
  ['no rules', {}, 1],
  ['no rules', {}, 2],
  ['an ordered rule', { '': { ordered: true } }, 3],
  ['a memory limit', { 'k:': { bytesMax: 60_000, eviction: 'never' } }, 3],
  ['a cold tier', { 'k:': { bytesMax: 30_000, diskBytesMax: 100_000, ttlMs: 900 } }, 4],
])(
  'a replica that pauses, freezes and loads snapshots agrees with one that does not, with %s',
  (_name, rules, seed) => {
    const blocks = liveBlocks();
    const random = new Prng(seed);
    const limits = { requestStepsMax: 120_000, stepsPerElement: 20, freeSteps: 1000 };
    const plain = new TypesDriver(rules, { limits });
    const options: Partial<KvOptions> = {
      valueBytesMax: 1 << 20,
      scripts: scriptRunner,
      limits,
      sliceSteps: 150,
    };
    let other = createKv({ ...DEFAULTS, ...options });
    let applied = 0;
    const decoys: Tree[] = [];
    const views: { source: SnapshotSource; chunks: Uint8Array[]; hash: string }[] = [];
    const finishView = ({ source, chunks, hash }: (typeof views)[number]): void => {
      const loaded = loadedFrom([...chunks, ...restOf(source, 2000)]);
      expect(loaded.stateHash()).toBe(hash);
      loaded.close();
    };
    for (let step = 0; step < 1200; step++) {
      plain.nowMs += 2;
      plain.settle();
      if (step % 50 === 0) plain.reap();
      const expected = plain.applyEntry(encodeEntry(plain.nowMs, [randomRequest(random)]));
      let results: Shown[] = [];
      while (applied < plain.log.length)
        results = applyInSlices(other, applied + 1, plain.log[applied++] as Uint8Array, decoys);
      expect([String(results), other.stateHash(), other.charge]).toEqual([
        String(expected),
        plain.kv.stateHash(),
        plain.kv.charge,
      ]);
      if (random.chance(0.05)) views.push({ source: other.snapshot(), chunks: [], hash: other.stateHash() });
      for (const { source, chunks } of views) chunks.push(...[source.next(300)?.slice() ?? []].flat());
      if (views.length > 2) views.splice(0, 1).forEach(finishView);
      if (step % 200 !== 199) continue;
      views.splice(0).forEach(finishView);
      expect([isCorrupt(other), other.pinnedBytes]).toEqual([false, 0]);
      checkRuleUsage(other);
      const restarted = loadedFrom(chunksOf(other), options);
      other.close();
      other = restarted;
    }
    for (const each of [plain.kv, other]) each.close();
    for (const tree of decoys) tree.release();
    expect(liveBlocks()).toBe(blocks);
  },
);
