/** A shard's streamed results, as the node that reads them sees them (docs/design/requests.md#long-replies). */
import { expect, test, vi } from 'vitest';

import {
  ByteReader,
  ByteWriter,
  ClientMemory,
  InputBudget,
  WRITE_GRACE_MS,
} from '../../../../src/foundation/base/index.js';
import { ResultSources } from '../../../../src/server/gateway/streams/result-sources.js';
import { ResultStreams } from '../../../../src/server/gateway/streams/result-streams.js';
import { batchKindOf } from '../../../../src/server/gateway/transactions/batches.js';
import {
  allowSlices,
  allowStreams,
  appendCommand,
  beginReadPart,
  KvError,
  markAsBatch,
  putOk,
  ResultWalk,
  skipHead,
  SLICED_RESULT_BYTES_MAX,
  Tag,
} from '../../../../src/shard/protocol/index.js';
import type { KvOptions } from '../../../../src/shard/kv/index.js';
import { RUNS_MAX } from '../../../../src/shard/kv/result-streamer.js';
import type { Timers } from '../../../../src/foundation/ports/index.js';
import { CountingStore } from '../../shard/kv/cold/counting-store.js';
import { call, cmd, showResult, type Shown } from '../../shard/kv/kv-driver.js';
import { encoded, RuleDriver } from '../../shard/kv/rules/rule-driver.js';
import { liveBlocks } from '../../shard/kv/types/types-driver.js';

const never = (): void => undefined;
const SLICE_BYTES = 1024;
const members = Array.from({ length: 200 }, (_, i) => `m${i}`.padEnd(100, '.'));

function node(options: Partial<KvOptions> = {}, clientBytesMax = Infinity) {
  const turns: (() => void)[] = [];
  const timers = { soon: (run: () => void) => void turns.push(run) } as Timers;
  const checks: (() => void)[] = [];
  const memory = new ClientMemory(clientBytesMax, new InputBudget(Infinity, never), (_, run) =>
    checks.push(run),
  );
  const shared = { nodeId: 1, now: () => 0, timers };
  const sources = new ResultSources({ ...shared, bootNumber: 1, memory, outputBytesMax: 64 * SLICE_BYTES });
  const streams = new ResultStreams({ ...shared, sources, limits: { requestTimeoutMs: 5000 }, send: never });
  const shard = new RuleDriver({}, { ...options, streams: sources });
  shard.run(call('rpush', 'list', ...members));
  const out = new ByteWriter();

  /** Begins a read that may be streamed. */
  const start = (request: Uint8Array, nowMs = shard.nowMs): string => {
    allowSlices(request, 0);
    allowStreams(request);
    out.reset();
    return shard.kv.read(request, 0, request.length, nowMs, out);
  };
  /** Returns the result in `out`. Each slice must end between two elements. */
  const fetch = (): Uint8Array => {
    const [stream, walk, w] = [
      streams.open(out.buffer, 0, out.length, never),
      new ResultWalk(),
      new ByteWriter(),
    ];
    const { reader } = stream;
    while (!walk.isDone) {
      while (!stream.fill()) (turns.shift() ?? expect.unreachable())();
      const { buffer, position } = reader;
      walk.step(buffer[position] as number, skipHead(reader));
      w.bytes(buffer, position, reader.position);
    }
    return w.view();
  };
  const show = (): Shown => showResult(new ByteReader(fetch()));
  return { shard, memory, checks, sources, out, start, fetch, show };
}

const transaction = (...commands: Uint8Array[]): Uint8Array => cmd.transaction(commands, [], true);
const LRANGE = call('lrange', 'list', 0, -1);

test('a long string travels in slices, and is put together for a reader of whole elements', () => {
  const { shard, sources, out, start, show } = node();
  const long = members.join('');
  shard.run(cmd.set('long', long));
  start(transaction(cmd.get('long'), cmd.get('long'), LRANGE, cmd.get('long')));
  expect(out.buffer[0]).toBe(Tag.stream);
  const id = new ByteReader(out.buffer, 5).u64();
  for (let position = 0, last = -1; position > last;) {
    const slice = new ByteWriter();
    [last, position] = [position, sources.read(id, position, slice)];
    expect(slice.length).toBeLessThan(SLICE_BYTES + 200);
  }
  expect(show()).toEqual([`$${long}`, `$${long}`, members.map((each) => `$${each}`), `$${long}`]);
});

test('a string that is too long to be put together becomes an error, at any position', () => {
  const { sources, out, fetch } = node();
  const [farPosition, length] = [2 ** 33, SLICED_RESULT_BYTES_MAX + 1];
  const read = (position: number, _bytesEnough: number, w: ByteWriter): number => {
    if (position === farPosition + 5 + length) putOk(w);
    else {
      w.u8(position === 0 ? Tag.array : Tag.bytes);
      w.u32(position === 0 ? 2 : length);
    }
    return position === 0 ? farPosition : position + 5;
  };
  sources.open({ forests: [], heldBytes: 0, bufferBytes: 0, read, close: never }, out);
  expect([...fetch()]).toEqual([Tag.array, 0, 0, 0, 2, Tag.error, KvError.tooLarge, Tag.ok]);
});

test('a read that has to wait for the time, or is canceled, keeps no version', () => {
  const { shard, sources, start } = node({ sliceSteps: 2000 });
  shard.run(cmd.set('due', 'value', { px: 100 }));
  const blocks = liveBlocks();
  let status = start(transaction(LRANGE, cmd.get('due')), shard.nowMs + 100);
  while (status === 'paused') status = shard.kv.continueRead();
  expect([status, sources.count]).toEqual(['needs_time', 0]);
  expect(start(transaction(LRANGE, ...Array.from({ length: 20 }, () => call('lpos', 'list', 'none'))))).toBe(
    'paused',
  );
  shard.kv.cancelRead();
  shard.run(call('del', 'list'));
  expect(liveBlocks()).toBeLessThan(blocks);
});

test('a streamed result whose written part has no room fails with a retryable error', () => {
  const { shard, memory, sources, start, show } = node({}, 100_000);
  shard.run(cmd.set('long', members.join('')));
  memory.account({ readProgress: 0, graceMs: Infinity, evict: never }).set(45_000);
  memory.account({ readProgress: 0, graceMs: Infinity, evict: never }).set(45_000);
  start(transaction(cmd.get('long'), LRANGE));
  expect([show(), sources.count]).toEqual(['!OVERLOADED 0', 0]);
});

test('a stream that nobody reads keeps its written part for ten seconds, and then makes room for a retry', () => {
  const { shard, sources, checks, start, show } = node({}, 50_000);
  const long = members.join('');
  shard.run(cmd.set('long', long));
  const read = (): string => start(transaction(cmd.get('long'), LRANGE));
  read();
  read();
  let waitedMs = 0;
  for (; sources.count === 2; waitedMs += 50) {
    read();
    expect(show()).toBe('!OVERLOADED 0');
    (checks.shift() ?? expect.unreachable())();
  }
  expect(waitedMs).toBeGreaterThanOrEqual(WRITE_GRACE_MS);
  read();
  expect(show()).toEqual([`$${long}`, members.map((each) => `$${each}`)]);
});

test('a request that names a collection very often keeps a limited number of its versions', () => {
  const { shard, sources, start } = node();
  const open = vi.spyOn(sources, 'open');
  const range = call('lrange', 'list', 0, 19);
  let status = start(cmd.transaction(new Array<Uint8Array>(RUNS_MAX + 100).fill(range), [], true));
  while (status === 'paused') status = shard.kv.continueRead();
  expect(open.mock.calls.map(([{ forests }]) => forests.length)).toEqual([RUNS_MAX]);
  sources.stop();
});

test('a transaction that may be streamed can share a batch', () => {
  const request = transaction(LRANGE);
  allowStreams(request);
  expect(batchKindOf(request, { pieces: [{ slot: 0, request }], join: () => request })).toBe('read');
});

test('a transaction that exceeds the limit in a batch fails the batch, so that it is repeated alone', () => {
  const { shard } = node({ limits: { replyBytesMax: 1000 } });
  shard.run(cmd.set('long', members.join('')));
  for (const command of [LRANGE, cmd.get('long')]) {
    const batch = encoded((w) => {
      const request = transaction(command);
      beginReadPart(w);
      appendCommand(w, request, 0, request.length);
    });
    markAsBatch(batch);
    expect(shard.read(batch)).toBe('-tooLarge');
  }
});

test('a streamed MGET of cold keys earns the steps that it needs', () => {
  const limits = { requestStepsMax: 50_000, replyBytesMax: 1000, slicedReplyBytesMax: 1000 };
  const { shard, start, show } = node({ limits, cold: { store: new CountingStore() } });
  shard.setRules({ 'k:': { bytesMax: 1000, diskBytesMax: 1_000_000 } });
  const keys = Array.from({ length: 400 }, (_, i) => `k:${i}`);
  for (const key of keys) {
    shard.run(cmd.set(key, key));
    shard.settle();
  }
  start(call('mget', ...keys));
  expect(show()).toEqual(keys.map((key) => `$${key}`));
});
