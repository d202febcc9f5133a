/** What becomes of the stream that one piece of a divided request has returned, while another piece is pending. */
import { expect, test } from 'vitest';

import { ClientMemory, type InputBudget } from '../../../src/base/index.js';
import { JoinedResult } from '../../../src/gateway/fan-out/joined-result.js';
import { NO_MEMORY, resultOf } from '../../../src/gateway/fan-out/results.js';
import { internalClient } from '../../../src/gateway/request.js';
import { allowStreams, Op, putFailed, putStreamHandle, Tag } from '../../../src/protocol/index.js';
import type { Timers } from '../../../src/ports/index.js';

const HANDLE = resultOf((w) => putStreamHandle(w, { node: 1, id: 1, wholeBytes: 0 }));
const FAILURE = resultOf((w) => putFailed(w, 'UNAVAILABLE', '', 0));
const PIECE = { slot: 0, request: Uint8Array.of(Op.readTransaction, 0, 0, 0) };
allowStreams(PIECE.request);
const newMemory = (): ClientMemory =>
  new ClientMemory(500_000, { bytesWithinLimit: 0 } as InputBudget, () => undefined);

test.each([
  ['another piece fails', true],
  ['its client is forgotten', false],
])('E392 a stream is renewed until %s, and is then closed', (_name, fails) => {
  const events: string[] = [];
  const due: (() => void)[] = [];
  const after: Timers['after'] = (_ms, run) => {
    due.push(run);
    return () => void due.pop();
  };
  const record = (event: string) => (result: Uint8Array) => {
    if (result[0] === Tag.stream) events.push(event);
  };
  const join = (): never => expect.unreachable();
  const streams = { sliceBytes: 100, join, renew: record('renew'), discard: record('close') };
  const client = internalClient();
  const joined = new JoinedResult({ timers: { after } as Timers, streams, memory: newMemory() }, client, 0, {
    pieces: [PIECE, PIECE],
    join,
  });
  client.queue.newestIndex = 0;
  joined.onResult(1, HANDLE, 0, HANDLE.length);
  due.pop()?.();
  due.pop()?.();
  if (fails) joined.onResult(0, FAILURE, 0, FAILURE.length);
  else client.queue.newestIndex = -1;
  due.pop()?.();
  expect([events, due]).toEqual([['renew', 'renew', 'close'], []]);
});

test('E392 transactions share the memory for clients, and one that finds no room makes way for the others', () => {
  const memory = newMemory();
  const due = new Set<() => void>();
  const after: Timers['after'] = (_ms, run) => {
    due.add(run);
    return () => void due.delete(run);
  };
  const streams = { sliceBytes: 100, join: () => HANDLE, renew: () => undefined, discard: () => undefined };
  const part = new Uint8Array(80_000).fill(Tag.array);
  const ok = Uint8Array.of(Tag.ok);
  const results: Uint8Array[] = [];
  const requests = [0, 1, 2].map((token) => {
    const client = {
      ...internalClient(),
      onResult: (_token: number, bytes: Uint8Array) => void results.push(bytes),
    };
    return new JoinedResult({ timers: { after } as Timers, streams, memory }, client, token, {
      pieces: [PIECE, PIECE, PIECE],
      join: () => ok,
    });
  });
  for (const each of requests) each.onResult(0, part, 0, part.length);
  expect(memory.bytes).toBe(6 * part.length);
  for (const piece of [1, 2])
    for (const each of requests.slice(0, 2)) each.onResult(piece, part, 0, part.length);
  expect(results).toEqual([NO_MEMORY, ok]);
  // The third client has been forgotten.
  for (const run of due) run();
  expect(memory.bytes).toBe(0);
});
