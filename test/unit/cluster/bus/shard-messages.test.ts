/** The messages that a follower keeps in case it becomes the leader, and the delivery of large batches. */
import { expect, test } from 'vitest';
import {
  ShardMessages,
  type PublishingReplica,
  type ShardMessagesDeps,
} from '../../../../src/cluster/bus/shard-messages.js';
import { ClientSubscriptions, Subscriptions } from '../../../../src/server/api/resp/pubsub/subscriptions.js';
import type { Timers } from '../../../../src/foundation/ports/index.js';

test('a follower keeps only the newest message beyond its limit, however large the messages are', () => {
  const sentLengths: number[] = [];
  const ignore = (): void => undefined;
  const send = (_node: number, _topic: number, bytes: Uint8Array): number => sentLengths.push(bytes.length);
  const messages = new ShardMessages({
    nodeId: 1,
    bus: { listen: ignore, handle: ignore, request: ignore, send },
    interests: { onChange: ignore, has: () => false, nodesWanting: () => [2] },
    contacts: { audience: () => [2] },
    replicas: () => [],
    clock: { monoMs: () => 0 },
  } as unknown as ShardMessagesDeps);
  const replicaAs = (role: 'follower' | 'leader', appliedIndex: number): PublishingReplica => ({
    group: 1,
    appliedIndex,
    kv: { publishedBatches: 0 },
    raft: { role, term: 1, termAt: () => 1 },
  });
  const large = new Uint8Array(5 * 1024 * 1024);
  for (let index = 1; index <= 11; index++) {
    const published = index <= 8 ? new Uint8Array(1) : large;
    messages.onPublished(replicaAs('follower', index - 1), index, published);
  }
  messages.poll(0);
  messages.onShardRole(replicaAs('leader', 11));
  expect(sentLengths.map((length) => length > large.length)).toEqual([true]);
});

test('a batch is delivered completely, over many turns, and before a later message', () => {
  const turns: (() => void)[] = [];
  const timers = { soon: (run: () => void) => void turns.push(run) } as Timers;
  const subscriptions = new Subscriptions(timers);
  const received: number[] = [];
  const push = (bytes: Uint8Array, end: number): void => void received.push(bytes[end - 3] as number);
  subscriptions.add(new ClientSubscriptions({ push }), 'channel', 'c');
  const message = Uint8Array.of(0, 0, 0, 0, 1, 99, 0, 0, 0, 1, 1);
  const batch = Buffer.alloc(20_000 * message.length, message);
  subscriptions.deliverBatch(batch, () => undefined);
  batch.fill(0);
  subscriptions.deliver('channel', Uint8Array.of(99), Uint8Array.of(2));
  for (let before = 0; turns.length > 0; turns.shift()?.()) {
    expect(received.length - before).toBeLessThan(4000);
    before = received.length;
  }
  expect(received.indexOf(2)).toBe(20_000);
});
