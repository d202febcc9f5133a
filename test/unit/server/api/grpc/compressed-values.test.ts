/** A client's compressed values on a node that may not store them, and the limits that count their plain bytes. */
import { expect, it } from 'vitest';
import { ByteWriter } from '../../../../../src/foundation/base/index.js';
import { compress } from '../../../../../src/foundation/base/compression/index.js';
import {
  CacheExpiryKind,
  type PipelineRequestWriter,
} from '../../../../../src/foundation/cache-codec/index.js';
import { OPEN_DEFAULT_USER } from '../../../../../src/server/access/user-table.js';
import { batch, GrpcHarness, readResponses, utf8, type ReadResult } from './grpc-harness.js';

const PAGE = 'page '.repeat(20_000);
const KEY = utf8('k');
const compressed = new ByteWriter(0);
Array.from(compress(compressed, utf8(PAGE)));

const set = (w: PipelineRequestWriter): void =>
  w.set(1, KEY, compressed.view(), CacheExpiryKind.none, 0, 0, false, 'compressed');
const get = (w: PipelineRequestWriter): void => w.get(1, KEY, true, false, false, false, true);

function run(harness: GrpcHarness, operation: typeof set): ReadResult | undefined {
  const stream = harness.open();
  stream.handler?.onMessage(batch(operation));
  harness.settle();
  return readResponses(stream.writes).results[0];
}

function compressingHarness(): GrpcHarness {
  const harness = new GrpcHarness();
  harness.commands.mayCompressKey = () => true;
  return harness;
}

it('expands a value that the node may not store compressed', () => {
  const harness = new GrpcHarness();
  run(harness, set);
  expect(run(harness, get)?.value).toBe(PAGE);
});

it('asks no shard for stored bytes before cluster version 8', () => {
  const harness = compressingHarness();
  run(harness, set);
  expect(run(harness, get)?.value).toHaveLength(compressed.length);
  harness.clusterVersion = 7;
  expect(run(harness, get)?.value).toBe(PAGE);
});

it('applies the value limit to the plain bytes', () => {
  expect(run(new GrpcHarness({ valueBytesMax: PAGE.length - 1 }), set)?.error).toBe('TOO_LARGE');
  expect(run(new GrpcHarness({ valueBytesMax: PAGE.length }), set)?.applied).toBe(true);
});

it.each([set, get])('charges the quota for the plain bytes (%#)', (operation) => {
  const harness = compressingHarness();
  run(harness, set);
  harness.access.setTable({
    users: [{ ...OPEN_DEFAULT_USER, bytesPerSecondMax: PAGE.length / 2 }],
    roles: [],
  });
  expect([run(harness, operation)?.error, run(harness, operation)?.error]).toEqual([
    undefined,
    'QUOTA_EXCEEDED',
  ]);
});
