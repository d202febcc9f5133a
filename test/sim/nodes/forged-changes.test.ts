/**
 * An attacker who impersonates a node forges the `changes` command and its results. No node crashes, and watches
 * continue afterward.
 */
import { expect, test } from 'vitest';
import { ByteWriter, encodeUtf8, must, type Prng } from '../../../src/foundation/base/index.js';
import { ForwardRequestWriter, ForwardResponseWriter } from '../../../src/replication/codec/index.js';
import { ForwardKind } from '../../../src/replication/codec/peer/forward-frame.js';
import { encodeChanges } from '../../../src/shard/kv/index.js';
import { Tag } from '../../../src/shard/protocol/index.js';
import { playing, type CacheWorld } from '../worlds/cache-world.js';

const SHARDS = 4;
const OPTIONS = { shards: SHARDS, feed: { bytesMax: 4096, eventsMax: 8 } };
/** Offset of the first id in a request frame, after the version, kind, map version and count. */
const FIRST_ID_AT = 14;

/** Delivers the frame to each node from each other node. */
function sendToAll({ cluster, network }: CacheWorld, frame: Uint8Array): void {
  for (const to of cluster.machines) {
    const peers = must(
      network.peerWorld.all.find(({ owner }) => owner === to.life?.owner),
      'peers',
    );
    for (const from of cluster.machines)
      if (from !== to) peers.deliverForged(from.nodeId, 'forward', frame.slice());
  }
}

/** Uses positions in and around the feed's window, and sometimes garbage or too few bytes after the op. */
function forgedCommand(prng: Prng): Uint8Array {
  const number = (max: number): number => (prng.chance(0.1) ? Number.MAX_SAFE_INTEGER : prng.below(max));
  const position = { index: number(40), term: number(4), version: number(30) };
  const keys = (): Uint8Array[] =>
    Array.from({ length: prng.pick([0, 1, 1, 40]) }, () => encodeUtf8(prng.pick(['', 'k', 'k1'])));
  const w = new ByteWriter(256);
  encodeChanges(w, prng.pick([position, position, 'oldest', 'newest'] as const), {
    prefixes: keys(),
    keys: keys(),
    withValues: prng.chance(0.5),
  });
  const bytes = w.take();
  if (prng.chance(0.5))
    bytes[prng.chance(0.5) ? prng.between(1, 3) : prng.between(1, bytes.length - 1)] = prng.below(256);
  return prng.chance(0.1) ? bytes.slice(0, prng.between(1, bytes.length)) : bytes;
}

test(
  'forged commands get a response or are rejected',
  playing(async (cache, world) => {
    const { prng, network } = world;
    const keys = Array.from({ length: 80 }, (_, i) => `k${i}`);
    await cache.setMany(keys.map((key) => [key, key]));
    let replies = 0;
    network.peerWorld.onSent = (channel, frame) =>
      void (replies += Number(channel === 'forward' && frame[1] === ForwardKind.response));
    for (let round = 0; round < 50; round++) {
      const frame = new ForwardRequestWriter();
      frame.begin(1);
      for (let i = 0; i < 20; i++) {
        const command = forgedCommand(prng);
        frame.add(1_000_000 + 20 * round + i, prng.below(SHARDS + 2), 0, 1000, command, 0, command.length);
      }
      sendToAll(world, frame.finish());
      await world.sleep(10);
    }
    expect(replies).toBeGreaterThan(50);
    expect(await cache.getMany(keys, { as: 'string' })).toEqual(keys);
  }, OPTIONS),
);

test(
  'a truncated result counts as a failed read, and the watch continues',
  playing(async (cache, world) => {
    const { prng, network } = world;
    let forged = 0;
    network.peerWorld.onSent = (channel, frame) => {
      if (channel !== 'forward' || frame[1] !== ForwardKind.request || forged === 10) return;
      forged++;
      const result = new ByteWriter(64);
      const length = prng.below(20);
      result.u8(Tag.bytes);
      result.u32(length);
      result.bytes(new Uint8Array(length));
      const response = new ForwardResponseWriter();
      response.begin(1);
      response.add(new DataView(frame.slice().buffer).getUint32(FIRST_ID_AT), result.take());
      // Arrives before the real result, which takes a round trip.
      void world.sleep(0).then(() => sendToAll(world, response.finish()));
    };
    const watch = cache.watch({ prefix: 'k' });
    while (forged < 10) await watch.ready();
    await cache.set('k', 'v');
    expect((await watch[Symbol.asyncIterator]().next()).value).toMatchObject({ type: 'set', key: 'k' });
  }, OPTIONS),
);
