/** What becomes of the stream that one piece of a divided request has returned, while another piece is pending. */
import { expect, test } from 'vitest';

import { JoinedResult } from '../../../src/gateway/fan-out/joined-result.js';
import { resultOf } from '../../../src/gateway/fan-out/results.js';
import { internalClient } from '../../../src/gateway/request.js';
import { Op, putFailed, putStreamHandle, Tag } from '../../../src/kv/index.js';
import type { Timers } from '../../../src/ports/index.js';

const HANDLE = resultOf((w) => putStreamHandle(w, { node: 1, id: 1, wholeBytes: 0 }));
const FAILURE = resultOf((w) => putFailed(w, 'UNAVAILABLE', '', 0));
const PIECE = { slot: 0, request: Uint8Array.of(Op.readTransaction) };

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
  const joined = new JoinedResult({ timers: { after } as Timers, streams }, client, 0, {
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
