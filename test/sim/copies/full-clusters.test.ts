/** The export of a full cluster is imported into the same cluster, which keeps all of its keys. */
import { Readable } from 'node:stream';
import { expect, test } from 'vitest';

import { FollowingWorld } from '../worlds/following-world.js';
import { fillerOf } from '../../support/filler.js';

test.for([
  'config set eviction.policy none',
  'config set eviction.policy lfu',
  'rules set page:* --evict lfu',
])('%s', (setUp) => {
  const world = new FollowingWorld(1, 1, { shards: 4 });
  const quorate = async (line: string, text = ''): Promise<string> => {
    const { code, out, err } = await world.start(line, { input: () => Readable.from([Buffer.from(text)]) })
      .ended;
    expect(code, err).toBe(0);
    return out;
  };
  return world.play(async (_source, cache) => {
    const keys = async (): Promise<string[]> => Object.keys(await world.keysOf(cache)).sort();
    for (const line of ['config set memory.max 16mb', setUp]) await quorate(`${line} --yes`);
    await world.target.sleep(5000);
    const value = fillerOf(220_000);
    await Promise.allSettled(
      Array.from({ length: 8 }, async (_, writer) => {
        for (let i = 0; i < 14; i++) await cache.set(`page:${writer}:${i}`, value);
      }),
    );
    await Promise.allSettled(Array.from({ length: 200 }, (_, i) => cache.set(`page:${i}`, fillerOf(2000))));
    await world.target.sleep(5000);
    const before = await keys();
    expect(before.length).toBeLessThan(8 * 14 + 200);
    await quorate('import - --replace --yes', await quorate('export --scan'));
    await world.target.sleep(20_000);
    expect(await keys()).toEqual(before);
    if (setUp.endsWith('none')) return;
    // An import of some keys still makes room for them.
    const lines = Array.from({ length: 20 }, (_, i) => JSON.stringify({ key: `page:new:${i}`, value }));
    const input = () => Readable.from([Buffer.from(lines.join('\n'))]);
    const { out } = await world.start('import - --replace --yes --prefix page:new:', { input }).ended;
    expect(out).toContain('imported 20 keys');
  });
});
