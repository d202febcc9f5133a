/** Measuring the old versions that streamed reads hold. */
import { expect, test } from 'vitest';
import { ByteWriter, type ClientMemory } from '../../../../src/foundation/base/index.js';
import { ResultSources } from '../../../../src/server/gateway/streams/result-sources.js';
import { readStreamHandle } from '../../../../src/shard/protocol/result.js';
import { Forest, Tree } from '../../../../src/shard/store/table/tree.js';
import type { Timers } from '../../../../src/foundation/ports/index.js';
import { liveBlocks } from '../../shard/kv/types/types-driver.js';

test('an old version is measured over several turns, and stays in memory until the end', () => {
  const turns: (() => void)[] = [];
  const ignore = (): void => undefined;
  const sources = new ResultSources({
    nodeId: 1,
    bootNumber: 1,
    memory: { account: () => ({ set: ignore, close: ignore }), lend: ignore } as unknown as ClientMemory,
    outputBytesMax: Infinity,
    now: () => 0,
    timers: { soon: (run: () => void) => void turns.push(run) } as Timers,
  });
  const blocksBefore = liveBlocks();
  const [tree, record, handle] = [new Tree(false), new Uint8Array(200), new ByteWriter()];
  for (let i = 0; i < 25_000; i++) tree.insert(i, record, 0, record.length);
  const forest = new Forest([tree]);
  sources.open(
    { forests: [forest], heldBytes: 0, bufferBytes: 0, read: () => 0, close: () => forest.release() },
    handle,
  );

  sources.poll(0, 0);
  expect(sources.oldVersionBytes).toBe(0);
  sources.close(readStreamHandle(handle.buffer, 0).id);
  expect(liveBlocks()).toBeGreaterThan(blocksBefore);
  // A result that is built meanwhile must keep the memory that it was lent.
  const builtBytes = 1e9;
  sources.open(
    { forests: [new Forest([])], heldBytes: 0, bufferBytes: 0, read: () => 0, close: ignore },
    handle,
    builtBytes,
  );
  while (turns.length > 0) turns.shift()?.();
  expect(sources.oldVersionBytes).toBeGreaterThan(builtBytes + 25_000 * record.length);
  expect(liveBlocks()).toBe(blocksBefore);
});
