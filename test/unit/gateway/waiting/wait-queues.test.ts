/** A leader's wait queues and another node's tickets: their messages (test/golden/bus-tickets-v1.json), limits and losses. */
import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';

import { ByteWriter, encodeUtf8 } from '../../../../src/base/index.js';
import { BusTopic, Ticket, TicketBus, Tickets } from '../../../../src/gateway/index.js';
import { CLAIM_MS, TICKETS_BYTES_MAX } from '../../../../src/gateway/waiting/wait-queues.js';
import { putValue } from '../../../../src/kv/index.js';
import { FakeBuses } from '../../api/resp/fake-bus.js';
import { KvGateway } from '../../api/resp/kv-gateway.js';
import { RespHarness } from '../../api/resp/resp-harness.js';

/** The harness is node 3, which leads the only shard. The tickets belong to node 2. */
function setUp() {
  const buses = new FakeBuses();
  const bus = buses.bus(2);
  const leader = new RespHarness({}, new KvGateway(1), buses.bus(3));
  const directory = { leaderOf: () => 3, onChange: () => undefined };
  const tickets = new Tickets({ bus: new TicketBus(bus, 2, leader.time), directory, bootNumber: 1 });
  const update: string[] = [];
  const settle = (): void => {
    do leader.settle();
    while (buses.deliver());
  };
  const park = (name: string, key: string, ticket?: Ticket): Ticket => {
    const holder = {
      onWoken: () => update.push(`${name} woken`),
      onTicketLost: () => update.push(`${name} lost`),
    };
    const w = new ByteWriter();
    for (const word of [key, 'list', '']) putValue(w, encodeUtf8(word));
    ticket ??= new Ticket(holder, 1, 0, 1);
    tickets.park(ticket, w.view());
    settle();
    return ticket;
  };
  const call = (command: string): void => {
    leader.ask(leader.connect(), `${command}\r\n`);
    settle();
  };
  return { buses, leader, tickets, update, settle, park, call };
}

test('the messages are those of the golden file', () => {
  const { buses, tickets, update, park, call } = setUp();
  const ticket = park('a', 'q');
  call('RPUSH q x');
  tickets.leave(ticket);
  const sent = buses.sent
    .filter(({ topic }) => topic >= BusTopic.ticketPark && topic <= BusTopic.ticketUpdate)
    .map(({ topic, bytes }) => [topic, Buffer.from(bytes).toString('hex')]);
  const golden = JSON.parse(
    readFileSync(new URL('../../../golden/bus-tickets-v1.json', import.meta.url), 'utf8'),
  ) as Record<string, unknown>;
  expect([sent, update]).toEqual([Object.values(golden), ['a woken']]);
});

test('a ticket that was woken but got nothing keeps its place, and an unused wake-up goes to the next ticket', () => {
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

test('tickets are dropped when they are not renewed, or their node is gone', () => {
  const { leader, update, settle, park } = setUp();
  const renewed = park('a', 'q');
  park('b', 'q');
  leader.time.advance(10_000);
  park('a', 'q', renewed);
  leader.time.advance(10_000);
  leader.waitQueues.poll(leader.time.monoMs());
  settle();
  expect([update, leader.waitQueues.ticketCount]).toEqual([['b lost'], 1]);
  leader.waitQueues.onLinkDown(2);
  expect(leader.waitQueues.ticketCount).toBe(0);
});

test('a flood of tickets is processed over several turns, and malformed messages are ignored', () => {
  const { buses, leader, park } = setUp();
  park('a', 'q');
  const { bytes } = buses.sent.find(({ topic }) => topic === BusTopic.ticketPark) as { bytes: Uint8Array };
  const receive = (message: Uint8Array): void => buses.bus(3).receive(1, BusTopic.ticketPark, message);
  for (let length = 0; length < bytes.length; length++) receive(bytes.subarray(0, length));
  for (let id = 0; id < 5000; id++) receive(Uint8Array.of(0, 0, id >> 8, id & 0xff, ...bytes.subarray(4)));
  leader.time.runTurn();
  expect(leader.waitQueues.ticketCount).toBeLessThan(2500);
  leader.settle();
  expect(leader.waitQueues.ticketCount).toBe(5001);
});

test('a leader with too many tickets rejects new ones until others have left', () => {
  const { leader, tickets, update, park } = setUp();
  const key = 'k'.repeat(65_000);
  const first = park('first', key);
  while (update.length === 0) park('next', key);
  expect(leader.waitQueues.ticketCount).toBeLessThan(TICKETS_BYTES_MAX / key.length);
  tickets.leave(first);
  expect(park('last', key).isParked).toBe(true);
});
