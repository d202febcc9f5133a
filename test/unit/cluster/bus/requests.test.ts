import { expect, it } from 'vitest';
import type { NodeId } from '../../../../src/foundation/base/index.js';
import { BusTopic } from '../../../../src/cluster/bus/cluster-bus.js';
import { BusWorld } from '../../../support/loop/bus.js';

const TOPIC = BusTopic.databasesQuery;
const TIMEOUT_MS = 100;

/** Nodes 2 and 3 reply with their ID plus the request's byte, once the test calls their entry in `replies`. */
function threeNodes() {
  const w = new BusWorld();
  const replies = new Map<NodeId, () => void>();
  for (const id of [2, 3]) {
    w.bus(id).handle(TOPIC, (r, reply) => {
      const sum = id + r.u8();
      replies.set(id, () => reply((fields) => fields.u8(sum)));
    });
  }
  const seen: string[] = [];
  const request = (nodes: NodeId[], endsOnLoss = false, bus = w.bus(1)): void =>
    bus.request(nodes, TOPIC, (fields) => fields.u8(10), {
      timeoutMs: TIMEOUT_MS,
      endsOnLoss,
      onReply: (r, from) => seen.push(`${from}: ${r.u8()}`),
      done: (silent) => seen.push(`done without [${silent.join()}]`),
    });
  const replyFrom = (id: NodeId): void => {
    w.run(5);
    replies.get(id)?.();
    w.run(5);
  };
  return { w, replies, seen, request, replyFrom };
}

it('takes one reply from each node, and ends once', () => {
  const { w, seen, request, replyFrom } = threeNodes();
  request([2, 3]);
  for (const id of [3, 3, 2]) replyFrom(id);
  expect(seen).toEqual(['3: 13', '2: 12', 'done without []']);
  w.run(TIMEOUT_MS);
  expect(seen).toHaveLength(3);
});

it('names the nodes that did not reply in time, and ignores their late replies', () => {
  const { w, seen, request, replyFrom } = threeNodes();
  request([2, 3]);
  replyFrom(2);
  w.run(TIMEOUT_MS);
  replyFrom(3);
  expect(seen).toEqual(['2: 12', 'done without [3]']);
});

it('stops waiting for a node whose link breaks', () => {
  const { w, seen, request, replyFrom } = threeNodes();
  request([2, 3]);
  replyFrom(2);
  w.bus(1).onLinkDown(3);
  w.run(5);
  expect(seen).toEqual(['2: 12', 'done without [3]']);
});

it.each([
  [true, ['done without [2]']],
  [false, ['2: 12', 'done without []']],
])('after a lost frame, with endsOnLoss %s', (endsOnLoss, expected) => {
  const { w, seen, request, replyFrom } = threeNodes();
  request([2], endsOnLoss);
  w.bus(1).onFrame(2, 12345);
  expect(seen).toEqual([]);
  replyFrom(2);
  expect(seen).toEqual(expected);
});

it('ends a request to no nodes after the call has returned', () => {
  const { w, seen, request } = threeNodes();
  request([]);
  expect(seen).toEqual([]);
  w.run(5);
  expect(seen).toEqual(['done without []']);
});

it("ignores a reply to a request of the node's previous process", () => {
  const { w, replies, seen, request, replyFrom } = threeNodes();
  request([2]);
  w.run(5);
  const replyToFormer = replies.get(2);
  request([2], false, w.start(1, 2));
  replyToFormer?.();
  w.run(5);
  expect(seen).toEqual([]);
  replyFrom(2);
  expect(seen).toEqual(['2: 12', 'done without []']);
});
