/** What restarts a request's clock, and what doesn't. The timeout is one second. */
import { expect, test } from 'vitest';
import { KvError, Tag } from '../../../../src/shard/protocol/index.js';
import { call, RecordingSink, setCommand } from '../../../support/loop/commands.js';
import { GatewayWorld } from '../../../support/loop/gateway.js';

function setUp(ownDeadlineMs: number, renewalMs = 0) {
  const w = new GatewayWorld(3, { inflightBytesMax: 1 << 30 });
  w.lead(1, 2, 1);
  const node = w.node(1);
  const sink = new RecordingSink();
  sink.ownDeadline = { atMs: node.nowMs() + ownDeadlineMs, renewalMs };
  /** Runs until the first result, and returns the time in whole seconds. */
  const secondsToResult = (each: (ms: number) => void): number => {
    let ms = 0;
    for (; sink.lines.length === 0 && ms < 20_000; ms += 10) {
      each(ms);
      w.run(10);
    }
    return Math.round(ms / 1000);
  };
  return { node, leader: w.node(2).replica(1), sink, secondsToResult };
}

test.each([
  ['no deadline', Infinity, 0, 7],
  ['a deadline', 3000, 0, 3],
  ['a deadline that reports restart', 1000, 1000, 7],
])(
  'a shard that is busy for 6 s and then silent, and a caller with %s',
  (_name, ownMs, renewalMs, seconds) => {
    const { node, sink, secondsToResult } = setUp(ownMs, renewalMs);
    const { busy } = node.dispatcher;
    node.submit(sink, 1, setCommand('b', 'v'), 1000);
    const announce = (ms: number): void =>
      ms < 6000 ? busy.addShard(1, node.nowMs()) : busy.expire(Infinity);
    expect([secondsToResult(announce), sink.lines]).toEqual([seconds, ['1: OUTCOME_UNKNOWN']]);
  },
);

test('the attempts of a write that its shard has no room for are not progress', () => {
  const { node, leader, sink, secondsToResult } = setUp(Infinity);
  node.submit(sink, 1, call('getdel', 'b'), 1000);
  const seconds = secondsToResult(() => {
    if (leader.handed.length > 0) leader.reply(Tag.error, KvError.repliesFull);
  });
  expect([seconds, sink.lines]).toEqual([1, ['1: SESSIONS_FULL']]);
});

test("a write waits for its client's room until shortly before the caller's deadline", () => {
  const { node, sink, secondsToResult } = setUp(5000);
  Object.assign(sink, { window: { hasRoomFor: () => false } });
  node.submit(sink, 1, call('getdel', 'b'), 1000);
  expect([secondsToResult(() => undefined), sink.lines]).toEqual([4, ['1: OVERLOADED']]);
});
