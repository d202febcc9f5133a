/** Rolling back changes to large collections, which are made in place (docs/design/data.md#collections). */
import { expect, test } from 'vitest';

import { Prng } from '../../../../src/foundation/base/index.js';
import type { Kv } from '../../../../src/shard/kv/index.js';
import { ForestHistory } from '../../../../src/shard/store/table/forest-history.js';
import { emptyRecordView } from '../../../../src/shard/store/table/pages.js';
import { Forest, ForestWalk, Tree } from '../../../../src/shard/store/table/tree.js';
import { evalCommand, scriptRunner } from '../../../support/script-engine.js';
import {
  chunksOf,
  cmd,
  encodeEntry,
  latin1Between,
  loadedFrom,
  restOf,
} from '../../../unit/shard/kv/kv-driver.js';
import {
  command,
  isCorrupt,
  liveBlocks,
  range,
  stateOf,
  TypesDriver,
} from '../../../unit/shard/kv/types/types-driver.js';

function contentOf(forest: Forest): string {
  let text = forest.trees.map(({ count, charge, sumA, sumB }) => [count, charge, sumA, sumB]).join();
  const record = emptyRecordView();
  for (const walk = new ForestWalk(forest); walk.next(record);)
    text += ` ${latin1Between(record.bytes, record.start, record.end)}`;
  return text;
}

function edit(random: Prng, tree: Tree): void {
  const length = random.chance(0.05) ? random.below(1500) : 70;
  const record = Buffer.from(String(random.below(1000)).padEnd(length, '.'));
  const rank = random.pick([0, tree.count, random.below(tree.count + 1)]);
  if (random.chance(0.001)) tree.release();
  else if (rank === tree.count || random.chance(0.3)) tree.insert(rank, record, 0, record.length);
  else if (random.chance(0.4)) tree.replace(rank, record, 0, record.length);
  else tree.remove(rank, Math.min(tree.count, rank + (random.chance(0.85) ? 1 : random.below(12))));
}

test('a history restores every saved version, and leaves clones unchanged', () => {
  const blocks = liveBlocks();
  const random = new Prng(1);
  const forest = new Forest([new Tree(false), new Tree(true)]);
  for (let round = 0; round < 150; round++) {
    const versions = range(random.between(1, 4), () => {
      const history = ForestHistory.of(forest);
      const clone = random.chance(0.2) ? forest.clone() : null;
      const version = { history, editCount: history.editCount, clone, content: contentOf(forest) };
      for (let left = random.below(30); left > 0; left--) edit(random, random.pick(forest.trees));
      liveBlocks();
      return version;
    });
    for (const { history, editCount, clone, content } of random.chance(0.5) ? versions : versions.reverse()) {
      for (const each of [history.restore(editCount), ...(clone === null ? [] : [clone])]) {
        expect(contentOf(each)).toBe(content);
        each.release();
      }
      history.release();
    }
  }
  forest.release();
  expect(liveBlocks()).toBe(blocks);
});

/** `#` is a small number, and `?` chooses one of two keys. */
const CALLS = `
  rpush list? # #; lpop list?; rpop list? #; lmove list? list? left right; lset list? # x; lrem list? 0 m#; ltrim list? 1 -2
  hset hash? m# # new# #; hdel hash? m# m#; hincrby hash? m# #; sadd set? #; smove set? set? m#; srem set? m#
  zadd zset? # m# ## new#; zpopmin zset?; zpopmax zset? #; zremrangebyrank zset? 1 1#; zremrangebyrank zset1 0 -1
  xadd stream maxlen # 1-* f #; xreadgroup group g c count 2 streams stream >; xack stream g 1-#; ltrim list1 1 0
  copy zset0 zset1 replace; copy list0 list1 replace; pexpire list? 9999#; rename hash? hash?; del set1; copy set0 set1`
  .trim()
  .split(/\s*[;\n]\s*/);

const SCRIPT = `
  for i = 2, #ARGV do redis.pcall(unpack(cjson.decode(ARGV[i]))) end
  if ARGV[1] == 'true' then error('failed') end`;

function drawCall(random: Prng): string {
  return random.pick(CALLS).replace(/[#?]/g, (mark) => String(random.below(mark === '?' ? 2 : 14)));
}

/** A digest of all keys, values, versions and expiries. */
function dataOf(kv: Kv): number[] {
  const { table, charge, lastVersion } = stateOf(kv);
  return [table.sumA, table.sumB, charge, lastVersion];
}

test.each([1, 2])('failed scripts leave no trace, and cost the same on every replica, seed %i', (seed) => {
  const blocks = liveBlocks();
  const random = new Prng(seed);
  // The model runs only the commands of scripts that succeed, and runs them outside a script.
  const model = new TypesDriver();
  for (const type of ['list', 'hash', 'set', 'zset'] as const)
    for (const i of [0, 1]) model.fill(type, type + i, 700 - 195 * i);
  model.do('xgroup create stream g 0 mkstream');
  const plain = new TypesDriver();
  for (const entry of model.log.slice(plain.log.length)) plain.applyEntry(entry);
  // Loading gives this replica another layout of pages.
  const other = loadedFrom(chunksOf(model.kv), { scripts: scriptRunner, sliceSteps: 150 });
  let stoppedCount = 0;
  for (let round = 0; round < 200; round++) {
    const scripts = range(random.between(1, 3), () => ({
      fails: random.chance(0.5),
      calls: range(random.between(1, 8), () => drawCall(random)),
    }));
    const requests = scripts.map(({ fails, calls }) =>
      evalCommand(
        SCRIPT,
        ['list0'],
        [String(fails), ...calls.map((call) => JSON.stringify(call.split(' ')))],
      ),
    );
    const requestStepsMax = random.chance(0.4) ? random.between(2000, 20_000) : 1_000_000;
    for (const state of [plain.kv, other].map(stateOf))
      state.workLimits = { ...state.workLimits, requestStepsMax, stepsPerElement: 0 };
    const view = random.chance(0.1) ? { source: other.snapshot(), data: dataOf(other) } : null;
    const entry = encodeEntry(plain.nowMs, [cmd.transaction(requests)]);
    const isStopped = plain.applyEntry(entry)[0] === '-tooMuchWork';
    for (other.apply(plain.log.length, 1, entry, null); other.isApplying; other.continueApply()) liveBlocks();
    if (isStopped) stoppedCount++;
    else
      for (const { fails, calls } of scripts) if (!fails) model.apply(...calls.map((call) => command(call)));
    expect([dataOf(plain.kv), dataOf(other)]).toEqual([dataOf(model.kv), dataOf(model.kv)]);
    const [first, second] = [plain.kv, other]
      .map(stateOf)
      .map(({ work }) => [work.usedSteps, isStopped || work.usedBytes]);
    expect(second).toEqual(first);
    if (view === null) continue;
    const loaded = loadedFrom(restOf(view.source, 65_536));
    expect(dataOf(loaded)).toEqual(view.data);
    loaded.close();
  }
  expect(stoppedCount).toBeGreaterThan(10);
  expect([isCorrupt(plain.kv), isCorrupt(other), plain.eventsAfter(0)]).toEqual([
    false,
    false,
    model.eventsAfter(0),
  ]);
  for (const kv of [model.kv, plain.kv, other]) kv.close();
  expect(liveBlocks()).toBe(blocks);
});
