/** gRPC calls and streams share the work allowance of a turn. */
import { expect, it } from 'vitest';
import { OPEN_DEFAULT_USER } from '../../../../../src/server/access/user-table.js';
import { TURN_WORK_MS } from '../../../../../src/server/api/stream-flow-control.js';
import { UNARY_REQUESTS } from '../../../../../src/foundation/cache-codec/index.js';
import { batch, GrpcHarness, readResponses, utf8 } from './grpc-harness.js';

/** Two of these requests use up a turn's allowance. */
const LARGE = UNARY_REQUESTS.BatchGet.encode({
  keys: Array.from({ length: 10 }, () => utf8('k'.repeat(60_000))),
});

it('large batches wait for later turns, in order, and one that is canceled meanwhile never runs', () => {
  const harness = new GrpcHarness();
  const replied: number[] = [];
  const cancels = [0, 1, 2, 3, 4, 5].map((i) =>
    harness.handler.unary(
      'BatchGet',
      LARGE,
      Infinity,
      (failure) => void replied.push(failure === null ? i : -1),
    ),
  );
  expect(harness.gateway.submitted).toBe(2);
  cancels[3]?.();
  harness.time.runTurn();
  expect(harness.gateway.submitted).toBe(4);
  harness.settle();
  expect(replied).toEqual([0, 1, 2, 4, 5]);
});

it('many streams together start a bounded number of operations in one turn', () => {
  const harness = new GrpcHarness();
  const message = batch((w) => {
    for (let id = 0; id < 5000; id++) w.get(id, utf8('k'), false);
  });
  const streams = Array.from({ length: 5 }, () => harness.open());
  for (const stream of streams) stream.handler?.onMessage(message);
  expect(harness.gateway.submitted).toBeLessThan(20_000);
  harness.settle();
  for (const stream of streams) expect(readResponses(stream.writes).results).toHaveLength(5000);
});

it('the ACL checks of a batch share one budget, and the next call has a new one', () => {
  const harness = new GrpcHarness();
  const rules = ['+get', `~*${'k'.repeat(240)}x*`, '~k*'];
  harness.access.setTable({ users: [{ ...OPEN_DEFAULT_USER, rules }], roles: [] });
  for (let i = 0; i < 2; i++) {
    const { results } = readResponses([harness.call('BatchGet', LARGE).response]);
    expect([results[0]?.error ?? 'ok', results.at(-1)?.error]).toEqual(['ok', 'TOO_LARGE']);
  }
});

it.each([
  ['small operations are timed together', 'k', [], 32],
  ['large operations are timed one by one', 'k'.repeat(5000), [], 1],
  ['operations with ACL checks are timed one by one', 'k', ['+get', '~k*'], 1],
])("a stream stops reading when the turn's time is used up: %s", (_name, key, rules, submitted) => {
  const harness = new GrpcHarness();
  if (rules.length > 0) harness.access.setTable({ users: [{ ...OPEN_DEFAULT_USER, rules }], roles: [] });
  const stream = harness.open();
  const monoMs = harness.time.monoMs.bind(harness.time);
  harness.time.monoMs = () => monoMs() + (harness.gateway.submitted > 0 ? TURN_WORK_MS : 0);
  stream.handler?.onMessage(
    batch((w) => {
      for (let id = 0; id < 100; id++) w.get(id, utf8(key), false);
    }),
  );
  expect(harness.gateway.submitted).toBe(submitted);
  harness.settle();
  expect(readResponses(stream.writes).results).toHaveLength(100);
});
