/**
 * The SDK's methods for lists, hashes, sets, sorted sets and streams, and how its other methods treat keys of those
 * types.
 */
import { expect, test } from 'vitest';
import { entriesOf } from '../../../src/roots/stores/prefixed-keys.js';
import { all, playing } from '../worlds/cache-world.js';

const codeOf = (call: Promise<unknown>): Promise<unknown> =>
  call.then(
    () => 'resolved',
    (error: { code: string }) => error.code,
  );
const names = (count: number): string[] => Array.from({ length: count }, (_, i) => `m${i}`);

test(
  'a list keeps its elements in order, in every form',
  playing(async (cache) => {
    const list = cache.list('{l}a');
    expect([await list.popLeft(), await list.popRight({ count: 2 }), await list.range()]).toEqual([
      undefined,
      [],
      [],
    ]);
    expect([await list.pushRight(['c', 'd', 'c', 'e', 'f']), await list.pushLeft(['b', 'a'])]).toEqual([
      5, 7,
    ]);
    await list.set(1, 'é');
    expect([await list.get(1), await list.get(9), await list.remove('c', { count: -1 })]).toEqual([
      'é',
      undefined,
      1,
    ]);
    await list.trim(0, -2);
    expect([await list.range(1), await list.size()]).toEqual([['é', 'c', 'd', 'e'], 5]);
    expect([await list.popLeft(), await list.popRight({ count: 2 })]).toEqual(['a', ['e', 'd']]);
    const [moved, other] = await Promise.all([
      list.move('{l}b', { from: 'right' }),
      cache.list('{l}b').range(),
    ]);
    expect([moved, other]).toEqual(['c', ['c']]);

    const jobs = cache.list<{ id: number } | string>('jobs', { as: 'json' });
    await jobs.pushRight([{ id: 1 }, '2']);
    expect(await jobs.range()).toEqual([{ id: 1 }, '2']);
    const bytes = cache.list('bytes', { as: 'bytes' });
    await bytes.pushRight([Uint8Array.of(255, 0)]);
    expect(await bytes.popLeft()).toEqual(Uint8Array.of(255, 0));
  }),
);

test(
  'hash fields have their own TTLs',
  playing(async (cache) => {
    const hash = cache.hash('h');
    await hash.setWithTtl({ a: '1', b: '2' }, '1h');
    expect([await hash.expire(['a', 'z'], '100s'), await hash.persist(['b', 'z'])]).toEqual([1, 1]);
    expect(await hash.ttl('a')).toBeCloseTo(100_000, -4);
    expect([await hash.ttl('b'), await hash.ttl('z')]).toEqual([Infinity, undefined]);
    expect([await hash.take(['a', 'z']), await hash.getAll()]).toEqual([['1', undefined], { b: '2' }]);
  }),
);

test(
  'hashes and sets can be read all at once or page by page',
  playing(async (cache) => {
    const hash = cache.hash('h');
    expect([await hash.getAll(), await hash.set({ a: '1', ['__proto__']: 'p' })]).toEqual([{}, 2]);
    expect([await hash.setIfAbsent('a', '2'), await hash.increment('a', 2n ** 60n)]).toEqual([
      false,
      2n ** 60n + 1n,
    ]);
    expect([await hash.getMany(['__proto__', 'b']), await hash.has('a'), await hash.get('b')]).toEqual([
      ['p', undefined],
      true,
      undefined,
    ]);
    expect([await hash.remove(['a', 'b']), Object.entries(await hash.getAll())]).toEqual([
      1,
      [['__proto__', 'p']],
    ]);
    await hash.set(Object.fromEntries(names(1200).map((name) => [name, name])));
    expect((await all(hash.scan({ match: 'm*' }))).sort()).toEqual(
      names(1200)
        .map((name) => [name, name])
        .sort(),
    );
    expect(await hash.size()).toBe(1201);

    const set = cache.unorderedSet('s');
    expect([await set.add(['a', 'b', 'a']), await set.remove(['b']), await set.has('a')]).toEqual([
      2,
      1,
      true,
    ]);
    expect([await set.members(), await set.pop(), await set.pop(), await set.size()]).toEqual([
      ['a'],
      'a',
      undefined,
      0,
    ]);
    await set.add(names(1200));
    expect((await all(set.scan())).sort()).toEqual(names(1200).sort());
  }),
);

test(
  'a sorted set is read by rank and by score',
  playing(async (cache) => {
    const scores = cache.sortedSet('z');
    const [a, b, c] = [
      { member: 'a', score: -Infinity },
      { member: 'b', score: 1.5 },
      { member: 'c', score: 3 },
    ];
    expect(await scores.add([c, a, { ...b, score: 1 }])).toBe(3);
    await scores.add([{ ...c, score: 2 }], { only: 'greater' });
    expect([await scores.increment('b', 0.5), await scores.score('c'), await scores.score('x')]).toEqual([
      1.5,
      3,
      undefined,
    ]);
    expect([
      await scores.rank('c'),
      await scores.rank('c', { reverse: true }),
      await scores.rank('x'),
    ]).toEqual([2, 0, undefined]);
    expect([await scores.range(), await all(scores.scan())]).toEqual([
      [a, b, c],
      [a, b, c],
    ]);
    expect(await scores.range(0, 0, { reverse: true })).toEqual([c]);
    expect(await scores.rangeByScore(-Infinity, '(3')).toEqual([a, b]);
    expect(await scores.rangeByScore(-Infinity, 3, { reverse: true, offset: 1, limit: 1 })).toEqual([b]);
    expect([await scores.countByScore(0, Infinity), await scores.size()]).toEqual([2, 3]);
    expect([await scores.popMin(), await scores.popMax({ count: 1 })]).toEqual([a, [c]]);
    expect([await scores.remove(['x']), await scores.removeByScore(1, 2), await scores.popMin()]).toEqual([
      0,
      1,
      undefined,
    ]);
  }),
);

test(
  'a stream delivers each entry to one consumer of a group, until it is acknowledged',
  playing(async (cache, world) => {
    const stream = cache.stream<number>('x', { as: 'json' });
    // These names are also XREADGROUP keywords.
    const [group, consumer] = ['STREAMS', 'streams'];
    expect([await stream.createGroup(group), await stream.createGroup(group)]).toEqual([true, false]);
    expect([await stream.readGroup(group, consumer), await stream.size()]).toEqual([[], 0]);
    const [a, b, c] = [1, 2, 3].map((n) => ({ id: `${n}-0`, fields: { n } }));
    const [, , , taken] = await Promise.all([
      ...[1, 2, 3].map((n) => stream.add({ n }, { id: `${n}-0` })),
      stream.readGroup(group, consumer, { limit: 2 }),
    ]);
    expect([taken, await stream.readGroup(group, 'other')]).toEqual([[a, b], [c]]);
    expect(await stream.range({ start: '(1-0' })).toEqual([b, c]);
    expect(await stream.range({ end: '2', reverse: true, limit: 1 })).toEqual([b]);
    expect([await stream.acknowledge(group, ['1-0']), await stream.remove(['2-0'])]).toEqual([1, 1]);
    expect(await stream.readGroup(group, consumer, { pendingAfter: '0' })).toEqual([
      { id: '2-0', fields: {} },
    ]);
    await world.sleep(2000);
    expect(await stream.claim(group, consumer, '1h')).toEqual({ entries: [], cursor: null });
    expect(await stream.claim(group, consumer, '1s')).toEqual({ entries: [c], cursor: null });
    const id = await stream.add({ n: 4 }, { maxLength: 2 });
    expect([await stream.trim({ minId: id }), await stream.trim({ maxLength: 0 })]).toEqual([1, 1]);
    expect([await stream.deleteGroup(group), await codeOf(stream.readGroup(group, consumer))]).toEqual([
      true,
      'INVALID_ARGUMENT',
    ]);
  }),
);

test(
  'invalid arguments are rejected before anything is written',
  playing(async (cache) => {
    const list = cache.list('k');
    const calls = [
      list.pushLeft([]),
      list.pushLeft('ab' as never),
      list.pushLeft(['a'], { consistency: 'stale' } as never),
      list.range(0.5),
      list.move(7 as never),
      cache.hash('k').set(new Map([['a', 'b']]) as never),
      cache.sortedSet('k').add([{ member: 'a', score: NaN }]),
      cache.stream('k').add({ a: 'b' }, { id: 'NOMKSTREAM' }),
      cache.stream('k').trim({} as never),
    ];
    expect(await Promise.all(calls.map(codeOf))).toEqual(calls.map(() => 'INVALID_ARGUMENT'));
    expect(await cache.has('k')).toBe(false);
    expect(() => cache.list('k', { as: 'text' } as never)).toThrow(/^as: /);
  }),
);

test(
  'a popped element that is not valid JSON is included in the error',
  playing(async (cache) => {
    await cache.list('l').pushRight(['{oops']);
    const list = cache.list('l', { as: 'json' });
    expect(await codeOf(list.range())).toBe('WRONG_TYPE');
    await expect(list.popLeft()).rejects.toMatchObject({
      code: 'INCOMPLETE',
      details: { reply: '"{oops"' },
    });
  }),
);

test(
  'a read that times out has no effect, and a stale read needs no leader',
  playing(async (cache, world) => {
    const list = cache.list('l');
    await list.pushRight(['a']);
    await world.sleep(500);
    for (const machine of world.cluster.machines) world.cluster.pause(machine);
    const calls = [list.pushRight(['b'], { deadline: 100 }), list.size({ deadline: 100 })];
    expect(await Promise.all(calls.map(codeOf))).toEqual(['OUTCOME_UNKNOWN', 'DEADLINE_EXCEEDED']);
    for (const machine of world.cluster.machines) world.cluster.resume(machine);
    world.killAllBut(1);
    await world.sleep(3000);
    expect(await list.get(0, { consistency: 'stale', maxStaleness: 'any' })).toBe('a');
  }),
);

test(
  'each element is pushed and popped once, and reads succeed, while leaders die',
  playing(async (cache, world) => {
    const list = cache.list('jobs');
    const options = { deadline: 60_000 };
    for (let round = 0; round < 6; round++) {
      const jobs = names(5).map((name) => `${round} ${name}`.padEnd(1000));
      const done = (async () => {
        expect(await list.pushRight(jobs, options)).toBe(5);
        for (const [i, job] of jobs.entries())
          expect([await list.size(options), await list.popLeft(options)]).toEqual([5 - i, job]);
      })();
      await world.sleep(1 + world.prng.below(15));
      const leader = world.leaderOf(world.shardOfKey('jobs'));
      world.cluster.crash(leader, 'kill');
      await done;
      world.cluster.start(leader);
      await world.sleep(2000);
    }
  }),
);

test(
  'methods for strings reject a collection of either form, and methods for keys work on it',
  playing(async (cache) => {
    const rows = cache.namespace('rows', { near: true, maxStale: '1h' });
    for (const count of [1, 200]) {
      const key = `rows:${count}`;
      expect(await rows.get(count)).toBeUndefined();
      await cache.list(key).pushRight(names(count));
      const calls = [
        rows.get(count),
        rows.getOrLoad(count, () => 1),
        cache.get(key),
        cache.getEntry(key),
        cache.increment(key),
        cache.increment(key, 1, { ttl: '1m' }),
        cache.rateLimit(key, { limit: 1, window: '1m' }),
        cache.tryLock(key),
        cache.idempotent(key, () => 1),
        cache.update(key, () => 1),
        cache.transaction((transaction) => transaction.get(key)),
        cache.hash(key).size(),
      ];
      expect(await Promise.all(calls.map(codeOf))).toEqual(calls.map(() => 'WRONG_TYPE'));
      await expect(cache.getMany([key, 'absent'])).rejects.toMatchObject({
        results: [{ error: { code: 'WRONG_TYPE' } }, { value: undefined }],
      });
      expect([await cache.has(key), await cache.ttl(key), await cache.touch(key, '1h')]).toEqual([
        true,
        Infinity,
        true,
      ]);
      expect([await cache.persist(key), (await cache.setIfAbsent(key, 'v')).applied]).toEqual([true, false]);
      expect(await cache.list(key).size()).toBe(count);
    }
    await cache.set('rows:text', 'v');
    expect(await all(entriesOf(cache, 'rows:'))).toEqual([['text', 'v']]);
    const lock = await cache.lock('lock');
    await cache.clear();
    expect(await all(cache.scan())).toEqual(['lock']);
    await cache.delete('lock');
    await cache.list('lock').pushRight(['a']);
    expect(await lock.release()).toBe(false);
  }),
);

test(
  'a watch reports collection events by name, without a value',
  playing(async (cache) => {
    const watch = cache.watch({ prefix: '{w}', as: 'bytes' });
    await watch.ready();
    await cache.list('{w}list').pushLeft(['a']);
    await cache.list('{w}list').popRight();
    await cache.unorderedSet('{w}large').add(names(200));
    await cache.touch('{w}large', '1h');
    await cache.hash('{w}hash').set({ a: 'b' });
    await cache.call('RENAME', '{w}hash', '{w}other');
    const stream = cache.stream('{w}stream');
    await stream.createGroup('g');
    await stream.acknowledge('g', [
      await stream.add({ a: 'b' }),
      ...(await stream.readGroup('g', 'c')).map(({ id }) => id),
    ]);
    await cache.set('{w}text', Uint8Array.of(1));
    const events = [];
    for await (const event of watch) {
      if (!('key' in event)) continue;
      events.push([event.type, event.name, event.key.slice(3), event.value]);
      if (event.key === '{w}text') break;
    }
    expect(events).toEqual([
      ['set', 'lpush', 'list', undefined],
      ['deleted', 'rpop', 'list', undefined],
      ['set', 'sadd', 'large', undefined],
      ['touched', undefined, 'large', undefined],
      ['set', 'hset', 'hash', undefined],
      ['set', 'rename_to', 'other', undefined],
      ['deleted', 'rename_from', 'hash', undefined],
      ['set', 'xgroup-create', 'stream', undefined],
      ['set', 'xadd', 'stream', undefined],
      ['set', 'xgroup-createconsumer', 'stream', undefined],
      ['set', 'xgroup-update', 'stream', undefined],
      ['set', undefined, 'text', Uint8Array.of(1)],
    ]);
  }),
);
