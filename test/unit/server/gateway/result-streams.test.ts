/** Slices of long results travel between nodes in frames that may be lost (docs/design/requests.md#long-replies). */
import { expect, test } from 'vitest';

import { ByteWriter, ClientMemory, InputBudget } from '../../../../src/foundation/base/index.js';
import { STREAM_FRAME_HEAD_BYTES } from '../../../../src/replication/codec/index.js';
import { ResultSources } from '../../../../src/server/gateway/streams/result-sources.js';
import { ResultStreams } from '../../../../src/server/gateway/streams/result-streams.js';
import type { Timers } from '../../../../src/foundation/ports/index.js';

const never = (): void => undefined;

test('a lost slice is requested again while another stream from the same node advances', () => {
  let nowMs = 0;
  const now = (): number => nowMs;
  const frames: { from: number; frame: Uint8Array }[] = [];
  const nodeOf = (nodeId: number): { sources: ResultSources; streams: ResultStreams } => {
    const memory = new ClientMemory(Infinity, new InputBudget(Infinity, never), never);
    const sources = new ResultSources({
      nodeId,
      bootNumber: 1,
      memory,
      outputBytesMax: 6400,
      now,
      timers: {} as Timers,
    });
    const send = (_to: number, frame: Uint8Array): void => void frames.push({ from: nodeId, frame });
    const streams = new ResultStreams({
      nodeId,
      sources,
      timers: {} as Timers,
      now,
      limits: { requestTimeoutMs: 5000 },
      send,
    });
    return { sources, streams };
  };
  const [leader, reader] = [nodeOf(1), nodeOf(2)];
  const streams = [1, 2].map(() => {
    const w = new ByteWriter();
    leader.sources.openWhole(new Uint8Array(100_000), 'read', w);
    return reader.streams.open(w.buffer, 0, w.length, never);
  });
  let sliceCount = 0;
  for (; nowMs < 2000; nowMs += 100) {
    for (const stream of streams) {
      stream.reader.skip(stream.reader.remaining);
      stream.fill();
    }
    for (let next = frames.shift(); next !== undefined; next = frames.shift()) {
      const { from, frame } = next;
      if (from === 1 && ++sliceCount === 1) continue;
      (from === 1 ? reader : leader).streams.onFrame(from, frame, STREAM_FRAME_HEAD_BYTES, frame.length);
    }
    reader.streams.poll(nowMs);
  }
  expect(streams.map(({ position }) => position)).toEqual([1400, 2000]);
});
