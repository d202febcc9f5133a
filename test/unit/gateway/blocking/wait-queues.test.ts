/**
 * A leader's wait queues and another node's waiters: their messages (test/golden/bus-waiters-v1.json), limits and
 * losses.
 */
import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';

import { ByteWriter } from '../../../../src/base/index.js';
import { WaiterBus } from '../../../../src/gateway/blocking/waiter-messages.js';
import { Waiter, Waiters } from '../../../../src/gateway/blocking/waiters.js';
import { BusTopic } from '../../../../src/bus/cluster-bus.js';
import { CLAIM_MS, WAITERS_BYTES_MAX } from '../../../../src/gateway/blocking/wait-queues.js';
import { putValue } from '../../../../src/protocol/index.js';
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
  const waiters = new Waiters({ bus: new WaiterBus(bus, 2, leader.time), directory, bootNumber: 1, metrics });
  const update: string[] = [];
  const settle = (): void => {
    do leader.settle();
    while (buses.deliver());
  };
  const park = (name: string, key: string, waiter?: Waiter): Waiter => {
    const holder = {
      onWoken: () => update.push(`${name} woken`),
      onWaiterLost: () => update.push(`${name} lost`),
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
  return { buses, leader, waiters, update, hits, settle, park, call };
}

test('the messages are those of the golden file', () => {
  const { buses, waiters, update, park, call } = setUp();
  const waiter = park('a', 'q');
  call('RPUSH q x');
  waiters.leave(waiter);
  const sent = buses.sent
    .filter(({ topic }) => topic >= BusTopic.waiterPark && topic <= BusTopic.waiterUpdate)
    .map(({ topic, bytes }) => [topic, Buffer.from(bytes).toString('hex')]);
  const golden = JSON.parse(
    readFileSync(new URL('../../../golden/bus-waiters-v1.json', import.meta.url), 'utf8'),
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

test('waiters are dropped when they are not renewed, or their node is gone', () => {
  const { leader, update, settle, park } = setUp();
  const renewed = park('a', 'q');
  park('b', 'q');
  leader.time.advance(10_000);
  park('a', 'q', renewed);
  leader.time.advance(10_000);
  leader.waitQueues.poll(leader.time.monoMs());
  settle();
  expect([update, leader.waitQueues.waiterCount]).toEqual([['b lost'], 1]);
  leader.waitQueues.onLinkDown(2);
  expect(leader.waitQueues.waiterCount).toBe(0);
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
