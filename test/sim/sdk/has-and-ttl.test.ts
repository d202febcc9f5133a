/** `has` and `ttl` don't transfer the value. */
import { expect, test } from 'vitest';
import type { ClientTransport } from '../../../src/foundation/ports/index.js';
import { playing } from '../worlds/cache-world.js';

const LARGE = 'x'.repeat(200_000);

test(
  'has and ttl receive a few bytes for a large value, and still know which keys count as missing',
  playing(async (cache, world) => {
    let receivedBytes = 0;
    const inner = world.network.cacheTransport(world.loop.owner(), (address) =>
      world.cluster.resolve(address),
    );
    const transport: ClientTransport = {
      openPipeline: (address, handler) =>
        inner.openPipeline(address, {
          onOpen: () => handler.onOpen(),
          onDrain: () => handler.onDrain(),
          onEnd: (failure) => handler.onEnd(failure),
          onMessage(bytes) {
            receivedBytes += bytes.length;
            handler.onMessage(bytes);
          },
        }),
      openWatch: (address, handler) => inner.openWatch(address, handler),
      watchShardMap: (address, handler) => inner.watchShardMap(address, handler),
      close: () => inner.close(),
    };
    const reader = await world.connect({}, { transport });
    const tagged = cache.namespace('tagged', { ttl: '1h' });
    await cache.set('bare', LARGE, { ttl: '1h' });
    await cache.set('enveloped', { text: LARGE }, { ttl: '1h' });
    await tagged.set('live', LARGE, { tags: ['kept'] });
    await tagged.set('gone', LARGE, { tags: ['dropped'] });
    await cache.invalidateTag('dropped');

    for (const key of ['bare', 'enveloped', 'tagged:live']) {
      expect(await reader.has(key)).toBe(true);
      expect(await reader.ttl(key)).toBeGreaterThan(1_800_000);
    }
    expect([await reader.has('tagged:gone'), await reader.ttl('tagged:gone')]).toEqual([false, undefined]);
    expect(receivedBytes).toBeLessThan(2000);

    // The longest envelope that the SDK can write.
    const tags = Array.from({ length: 16 }, (_, i) => String.fromCharCode(0x4e00 + i).repeat(256));
    await tagged.set('long', LARGE, { tags });
    expect(await reader.has('tagged:long')).toBe(true);
    await cache.invalidateTag(tags[15] as string);
    expect(await reader.has('tagged:long')).toBe(false);

    await reader.get('bare');
    expect(receivedBytes).toBeGreaterThan(LARGE.length);
  }),
);
