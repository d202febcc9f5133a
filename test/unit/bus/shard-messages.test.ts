/** The messages that a follower keeps in case it becomes the leader. */
import { expect, test } from 'vitest';
import {
  ShardMessages,
  type PublishingReplica,
  type ShardMessagesDeps,
} from '../../../src/bus/shard-messages.js';

test('a follower keeps only the newest message beyond its limit, however large the messages are', () => {
  const sentLengths: number[] = [];
  const ignore = (): void => undefined;
  const send = (_node: number, _topic: number, bytes: Uint8Array): number => sentLengths.push(bytes.length);
  const messages = new ShardMessages({
    nodeId: 1,
    bus: { listen: ignore, handle: ignore, send },
    interests: { onChange: ignore, has: () => false, nodesWanting: () => [2] },
    clock: { monoMs: () => 0 },
  } as unknown as ShardMessagesDeps);
  const replicaAs = (role: 'follower' | 'leader'): PublishingReplica => ({
    group: 1,
    appliedIndex: 0,
    raft: { role, term: 1, termAt: () => 1 },
  });
  const large = new Uint8Array(5 * 1024 * 1024);
  for (let index = 1; index <= 11; index++) {
    const published = index <= 8 ? new Uint8Array(1) : large;
    messages.onPublished(replicaAs('follower'), { term: 1, index, ordinal: 0 }, published);
  }
  messages.onRole(replicaAs('leader'));
  expect(sentLengths.map((length) => length > large.length)).toEqual([true]);
});
