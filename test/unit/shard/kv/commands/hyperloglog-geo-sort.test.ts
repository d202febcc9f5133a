/** What the recorded replies of these commands don't show. */
import { expect, test } from 'vitest';
import { hashBytes, Prng } from '../../../../../src/foundation/base/index.js';
import { passesHyperLogLogTest } from '../../../../../src/shard/store/index.js';
import { Footprint } from '../../../../../src/shard/kv/transactions/footprint.js';
import { boxAround, circleAround, pointOf, scoreOf } from '../../../../../src/shard/store/types/geometry.js';
import { command, range, TypesDriver } from '../types/types-driver.js';

test('a HyperLogLog becomes dense as it grows, and keeps its expiry', () => {
  const d = new TypesDriver();
  d.do('pfadd k', range(1000, String));
  d.do('expire k 100');
  expect(d.do('strlen k')).toBeLessThan(3000);
  d.do('pfadd k', range(5000, String));
  // The count is the one that Redis returns.
  expect([d.do('strlen k'), d.do('pfcount k'), d.do('ttl k')]).toEqual([12_304n, 4985n, 100n]);
  expect(passesHyperLogLogTest()).toBe(true);
});

test('any bytes after the header are either counted or rejected', () => {
  const d = new TypesDriver();
  const set = (encoding: number, body: number[]) =>
    d.do('set k', [Uint8Array.from([...Buffer.from('HYLL'), encoding, ...range(11, () => 128), ...body])]);
  for (const body of [[], [0x7f], [0x7f, 0xfe], [0x7f, 0xfe, 0x83], range(9000, () => 0x7f)]) {
    set(1, body);
    for (const text of ['pfadd k a', 'pfcount k', 'pfmerge d k', 'pfdebug decode k'])
      expect(d.do(text)).toMatch(/^-INVALIDOBJ/);
  }
  set(
    0,
    range(12_288, () => 255),
  );
  expect(d.do('pfcount k')).toBe(2n ** 63n - 1n);
});

test('a search finds every member of its area, also near the poles and the 180th meridian', () => {
  const d = new TypesDriver();
  const prng = new Prng(1);
  const near = (max: number): number =>
    prng.pick([-max, max]) * (1 - prng.below(prng.pick([1, 100, 10_000])) / 10_000);
  const draw = () => ({ longitude: near(180), latitude: near(85.05112878) });
  const points = range(200, draw);
  d.do(
    'geoadd g',
    points.flatMap(({ longitude, latitude }, i) => [longitude, latitude, i].map(String)),
  );
  for (let i = 0; i < 200; i++) {
    const center = draw();
    const meters = prng.below(prng.pick([1e3, 1e5, 2e6, 3e7]));
    const area = i % 2 === 0 ? circleAround(center, meters) : boxAround(center, meters, 1e6);
    const shape = i % 2 === 0 ? `byradius ${meters}` : `bybox ${meters} 1e6`;
    const text = `geosearch g fromlonlat ${center.longitude} ${center.latitude} ${shape} m`;
    expect(d.do(text), text).toHaveLength(
      points.filter((point) => area.metersTo(pointOf(scoreOf(point))) >= 0).length,
    );
  }
});

test('writes have the same events as in Redis', () => {
  const d = new TypesDriver();
  const commands = `pfadd h a; pfadd h a; pfcount h; pfmerge m h; geoadd g 1 2 a; georadius g 1 2 9 m store d;
    geosearchstore d g frommember a byradius 1 m; sort g alpha store d`;
  for (const text of commands.split(/;\s+/)) d.do(text);
  expect(d.eventsAfter(0).join()).toBe(
    'pfadd h,pfadd m,zadd g,georadiusstore d,geosearchstore d,sortstore d',
  );
});

test.each([
  ['sort k by w*', true],
  ['sort_ro k limit 0 1 get *->f', true],
  ['sort k by nosort get # store *', false],
])('%s may need the locks of other keys: %s', (text, isUncertain) => {
  const request = command(text);
  expect(new Footprint().read({ hash: hashBytes }, request, 0, request.length).isUncertain).toBe(isUncertain);
});
