/** Which values the SDK compresses, and what it does with a malformed one. */
import { expect, it } from 'vitest';
import { expandValue } from '../../../src/client/connections/compression.js';
import { readBytes, readCall } from '../../../src/client/keys/operations.js';
import {
  MalformedMessage,
  PipelineResponseReader,
  type MapMessage,
} from '../../../src/foundation/cache-codec/index.js';
import { ClientWorld } from './client-world.js';

const PAGE = 'page '.repeat(20_000);

async function start(): Promise<{
  publish: (version: number, clusterId: string, fields: Partial<MapMessage>) => Promise<void>;
  areSentCompressed: (keys: string[], value?: string) => Promise<boolean[]>;
}> {
  const world = new ClientWorld();
  const { cluster } = world;
  cluster.map = cluster.mapOf(1, 1, [1]);
  const client = await world.client();
  return {
    publish(version, clusterId, fields) {
      cluster.publish({ ...cluster.mapOf(version, 1, [1], clusterId), ...fields });
      return world.run(50);
    },
    async areSentCompressed(keys, value = PAGE) {
      await Promise.all([...keys.map((key) => client.set(key, value)), world.run(500)]);
      // The fake cluster stores what it receives.
      return keys.map((key) => cluster.store.get(key)?.value !== value);
    },
  };
}

it('compresses only what the current map allows', async () => {
  const { publish, areSentCompressed } = await start();
  const keys = ['page', 'secret:1', 'secret'];
  expect(await areSentCompressed(keys)).toEqual([false, false, false]);
  await publish(2, 'cluster-1', { acceptsCompressed: true });
  expect(await areSentCompressed(keys)).toEqual([true, true, true]);
  await publish(3, 'cluster-1', { acceptsCompressed: true, plainPrefixes: ['secret:'] });
  expect(await areSentCompressed(keys)).toEqual([true, false, true]);
  await publish(1, 'cluster-2', {});
  expect(await areSentCompressed(keys)).toEqual([false, false, false]);
});

it("leaves long values, and those beyond a turn's work, to the node", async () => {
  const { publish, areSentCompressed } = await start();
  await publish(2, 'cluster-1', { acceptsCompressed: true });
  expect(await areSentCompressed(['long'], PAGE.repeat(6))).toEqual([false]);
  expect(await areSentCompressed(['a', 'b', 'c'], PAGE.repeat(4))).toEqual([true, true, false]);
  expect(await areSentCompressed(['c'], PAGE.repeat(4))).toEqual([true]);
});

it('rejects a value whose block holds less than it claims', () => {
  const reader = new PipelineResponseReader();
  reader.showValue(Uint8Array.of(0, 0, 8, 0, 0, 0, 0, 2, 0x10, 65));
  expect(() => expandValue(reader, readCall('k', undefined, readBytes))).toThrow(MalformedMessage);
});
