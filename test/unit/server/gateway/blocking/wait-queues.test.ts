/**
 * A leader's wait queues and another node's waiters: their messages (test/golden/bus-waiters-v1.json), limits and
 * losses.
 */
import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';

import { ByteWriter } from '../../../../../src/foundation/base/index.js';
import { WAITER_RENEWAL_MS, WaiterBus } from '../../../../../src/server/gateway/blocking/waiter-messages.js';
import { Waiter, Waiters } from '../../../../../src/server/gateway/blocking/waiters.js';
import { BusTopic } from '../../../../../src/cluster/bus/cluster-bus.js';
import { CLAIM_MS, WAITERS_BYTES_MAX } from '../../../../../src/server/gateway/blocking/wait-queues.js';
import { putValue } from '../../../../../src/shard/protocol/index.js';
import { FakeBuses } from '../../api/resp/fake-bus.js';
import { KvGateway } from '../../api/resp/kv-gateway.js';
import { RespHarness } from '../../api/resp/resp-harness.js';

/** The harness is node 3, which leads the only shard. The waiters belong to node 2. */
function setUp() {
  const buses = new FakeBuses();
  const bus = buses.bus(2);
  const leader = new RespHarness({}, new KvGateway(1), buses.bus(3));
  const directory = { leaderOf: () => 3, onChange: () => undefined };
  const hits: string[] = [];
  const metrics = { onLimitHit: (limit: string) => void hits.push(limit) };
  const waiters = new Waiters({
    bus: new WaiterBus(bus, 2, leader.time),
    timers: leader.time,
    directory,
    bootNumber: 1,
    metrics,
  });
  const update: string[] = [];
  const settle = (): void => {
    do leader.settle();
    while (buses.deliver());
  };
  const park = (name: string, key: string, waiter?: Waiter): Waiter => {
    const holder = {
      onWoken: () => update.push(`${name} woken`),
      onWaiterLost: (mayPark: boolean) => {
        update.push(`${name} lost`);
        if (mayPark) waiters.park(waiter as Waiter, w.view());
      },
    };
    const w = new ByteWriter();
    for (const word of [key, 'list', '']) putValue(w, Buffer.from(word));
    waiter ??= new Waiter(holder, 1, 0, 1);
    waiters.park(waiter, w.view());
    settle();
    return waiter;
  };
  const call = (command: string): void => {
    leader.ask(leader.connect(), `${command}\r\n`);
    settle();
  };
  const renew = (): void => {
    leader.time.advance(WAITER_RENEWAL_MS);
    settle();
    leader.waitQueues.poll(leader.time.monoMs());
    settle();
  };
  return { buses, leader, waiters, update, hits, settle, park, call, renew };
}

test('the messages are those of the golden file', () => {
  const { buses, waiters, update, settle, park, call, renew } = setUp();
  const waiter = park('a', 'q');
  renew();
  call('RPUSH q x');
  waiters.leave(waiter);
  buses.bus(3).receive(2, BusTopic.waitersRenew, new Uint8Array(4).fill(1));
  settle();
  const topics: number[] = [
    BusTopic.waiterPark,
    BusTopic.waiterLeave,
    BusTopic.waiterUpdate,
    BusTopic.waitersRenew,
    BusTopic.waitersDiffer,
  ];
  const sent = buses.sent
    .filter(({ topic }) => topics.includes(topic))
    .map(({ topic, bytes }) => [topic, Buffer.from(bytes).toString('hex')]);
  const golden = JSON.parse(
    readFileSync(new URL('../../../../golden/bus-waiters-v1.json', import.meta.url), 'utf8'),
  ) as Record<string, unknown>;
  expect([sent, update]).toEqual([Object.values(golden), ['a woken']]);
});

test('a waiter that was woken but got nothing keeps its place, and an unused wake-up goes to the next waiter', () => {
  const { leader, update, settle, park, call } = setUp();
  const first = park('a', 'q');
  park('b', 'q');
  call('RPUSH q x');
  call('LPOP q');
  park('a', 'q', first);
  call('RPUSH q y');
  expect(update).toEqual(['a woken', 'a woken']);
  leader.time.advance(CLAIM_MS);
  settle();
  expect(update.at(-1)).toBe('b woken');
});

test('one message renews all the waiters of a node, until the node is gone', () => {
  const { buses, leader, update, park, renew } = setUp();
  for (let i = 0; i < 100; i++) park('a', `q${i}`);
  buses.sent.length = 0;
  for (let i = 0; i < 12; i++) renew();
  expect(buses.sent.map(({ topic }) => topic)).toEqual(Array(12).fill(BusTopic.waitersRenew));
  expect([update, leader.waitQueues.waiterCount]).toEqual([[], 100]);
  leader.waitQueues.onLinkDown(2);
  expect(leader.waitQueues.waiterCount).toBe(0);
});

test('BL4 the next renewal recovers a wake-up that was lost without a gap', () => {
  const { buses, leader, update, park, renew } = setUp();
  park('a', 'q');
  leader.ask(leader.connect(), 'RPUSH q x\r\n');
  leader.settle();
  buses.drop();
  expect(update).toEqual([]);
  renew();
  expect(update).toEqual(['a lost', 'a woken']);
});

test('a waiter that its node no longer has expires, and the others stay', () => {
  const { buses, leader, waiters, update, park, renew } = setUp();
  const kept = park('kept', 'q');
  const { rank } = kept;
  waiters.leave(park('gone', 'q'));
  buses.drop();
  for (let i = 0; i < 4; i++) renew();
  expect([leader.waitQueues.waiterCount, kept.isParked, kept.rank]).toEqual([1, true, rank]);
  update.length = 0;
  renew();
  expect(update).toEqual([]);
});

test('a flood of waiters is processed over several turns, and malformed messages are ignored', () => {
  const { buses, leader, park } = setUp();
  park('a', 'q');
  const { bytes } = buses.sent.find(({ topic }) => topic === BusTopic.waiterPark) as { bytes: Uint8Array };
  const receive = (message: Uint8Array): void => buses.bus(3).receive(1, BusTopic.waiterPark, message);
  for (let length = 0; length < bytes.length; length++) receive(bytes.subarray(0, length));
  for (let id = 0; id < 5000; id++) receive(Uint8Array.of(0, 0, id >> 8, id & 0xff, ...bytes.subarray(4)));
  leader.time.runTurn();
  expect(leader.waitQueues.waiterCount).toBeLessThan(2500);
  leader.settle();
  expect(leader.waitQueues.waiterCount).toBe(5001);
});

test('a leader with too many waiters rejects new ones until others have left', () => {
  const { leader, waiters, update, hits, park } = setUp();
  const key = 'k'.repeat(65_000);
  const first = park('first', key);
  let rejected = first;
  while (update.length === 0) rejected = park('next', key);
  park('next', key, rejected);
  expect([update, hits]).toEqual([['next lost', 'next lost'], ['waiters']]);
  expect(leader.waitQueues.waiterCount).toBeLessThan(WAITERS_BYTES_MAX / key.length);
  waiters.leave(first);
  expect(park('last', key).isParked).toBe(true);
});
