/** The announcements of busy shards and waiting transactions (test/golden/bus-busy-v1.json). */
import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';

import { BusTopic } from '../../../../src/cluster/bus/index.js';
import { BusyAnnouncer, BusyShards } from '../../../../src/server/gateway/busy-shards.js';

const ID = { coordinator: 3, sequence: 9 };

test('a shard is busy from its second poll in a long request until a second after its last', () => {
  const replica = { group: 7, isLeadingLongRequest: true, isInLongFollowerRead: false };
  const sent: Record<string, string> = {};
  const [own, other] = [new BusyShards(), new BusyShards()];
  const waitingTransactions = (): (typeof ID)[] => (own.hasAny ? [ID] : []);
  const deps = { now: () => 250, replicas: () => [replica], waitingTransactions };
  const bus = { listen: () => undefined, linked: () => [2], send: () => undefined };
  const receiver = new BusyAnnouncer({ ...deps, busy: other, bus });
  const send = (_to: number, topic: number, bytes: Uint8Array, start = 0, end = 0): void => {
    sent[topic === BusTopic.shardBusy ? 'shardBusy' : 'transactionWaiting'] = bytes
      .subarray(start, end)
      .toHex();
    receiver.onMessage(1, topic, bytes, start, end);
  };
  const leader = new BusyAnnouncer({ ...deps, busy: own, bus: { ...bus, send } });
  const known = (): boolean[] => [own.has(7), other.has(7), own.isWaiting(ID), other.isWaiting(ID)];

  leader.poll(0);
  expect(known()).toEqual([false, false, false, false]);
  leader.poll(250);
  expect(known()).toEqual([true, true, true, true]);
  expect(sent).toEqual(JSON.parse(readFileSync('test/golden/bus-busy-v1.json', 'utf8')));
  replica.isLeadingLongRequest = false;
  for (const announcer of [leader, receiver]) announcer.poll(1250);
  expect(known()).toEqual([false, false, false, false]);
});
