/** The long replies of a cross-shard read must fit into the node's memory for clients. */
import { expect, test } from 'vitest';

import { ClientMemory, InputBudget } from '../../../../src/foundation/base/index.js';
import { reasonOf, resultOf } from '../../../../src/server/gateway/fan-out/results.js';
import type { ResultStream } from '../../../../src/server/gateway/streams/result-streams.js';
import { StepRunner, type Steps } from '../../../../src/server/gateway/transactions/step-runner.js';
import { putStreamHandle } from '../../../../src/shard/protocol/result.js';
import { beginReadPart, putArray, putNil, putString, Tag } from '../../../../src/shard/protocol/index.js';
import type { Clock, Timers } from '../../../../src/foundation/ports/index.js';

const REPLY_BYTES = 100_000;
const DEADLINE_MS = 1000;
const REPLY = resultOf((w) => {
  putArray(w, 2);
  putString(w, 'x'.repeat(REPLY_BYTES));
  putNil(w);
});
const REPLY_WITH_HANDLE = resultOf((w) => {
  putArray(w, 3);
  putString(w, 'x'.repeat(REPLY_BYTES));
  putNil(w);
  putStreamHandle(w, { node: 1, id: 1, wholeBytes: 0 });
});

function* readTwoShards(): Steps<{ kind: string }> {
  const replies = yield [1, 2].map((shard) => ({ shard, request: resultOf(beginReadPart), flags: 0 }));
  const failure = replies.find(([tag]) => tag === Tag.failed);
  return { kind: failure === undefined ? 'done' : reasonOf(failure) };
}

test.each([
  ['is repeated when another read has finished', 0, 'done', REPLY],
  ['is repeated even if it has handles, and closes them', 0, 'done', REPLY_WITH_HANDLE],
  ['fails at its deadline', DEADLINE_MS, 'OVERLOADED', REPLY],
])('a read without memory for its reply %s', (_name, laterMs, kind, result) => {
  let closedCount = 0;
  const stream = { close: () => void closedCount++, detach: () => undefined } as unknown as ResultStream;
  const timers: (() => void)[] = [];
  const after = (_ms: number, run: () => void): void => void timers.push(run);
  const memory = new ClientMemory(2.4 * REPLY_BYTES, new InputBudget(Infinity, after), after);
  const holders = new Set<object>();
  let nowMs = 0;
  const sent: (() => void)[] = [];
  const outcomes: string[] = [];
  for (let i = 0; i < 2; i++)
    new StepRunner(
      {
        clock: { monoMs: () => nowMs } as Clock,
        timers: {} as Timers,
        memory,
        holders,
        streams: { isLong: (bytes) => bytes === result, openHandle: () => stream },
        submit: (client, { token }) => sent.push(() => client.onResult(token, result, 0, result.length)),
      },
      readTwoShards(),
      { isBatch: false, isSliced: false, deadline: () => DEADLINE_MS },
      Infinity,
      () => undefined,
      (outcome) => outcomes.push(outcome.kind),
    ).advance();
  const [first, second, ...others] = sent.splice(0);
  for (const reply of [first, ...others]) reply?.();
  expect([memory.bytes, outcomes]).toEqual([2 * result.length, []]);
  expect(closedCount).toBe(result === REPLY ? 0 : 2);
  second?.();
  nowMs = laterMs;
  for (const run of timers.splice(0)) run();
  for (const reply of sent.splice(0)) reply();
  for (const run of timers.splice(0)) run();
  for (const reply of sent.splice(0)) reply();
  expect([memory.bytes, outcomes]).toEqual([0, ['done', kind]]);
});
