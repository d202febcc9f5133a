/**
 * The link between two nodes is broken, but all other nodes can reach both. Their clients still reach every shard
 * through a third node (docs/design/requests.md#relays).
 */
import { expect, test } from 'vitest';
import { PlainWorld } from '../worlds/plain-world.js';
import { sendRedis } from '../clients/resp-call.js';
import { keysOf } from '../clients/shard-keys.js';
import { A, INCREMENT, NEAR_A, PARTICIPANT, TransactionWorld } from '../transactions/transaction-world.js';
import type { Machine } from '../world/cluster.js';

const SHARDS = 6;
/** Covers losing a link with commands in flight, a second to route around it, and the nodes' periodic work. */
const PAUSE_MS_MAX = 2_000;
/**
 * A silently broken connection is closed after this long. Otherwise, in half of the runs with a silent break, its
 * commands would miss their deadlines and correctly end with an unknown outcome.
 */
const NOTICED_MS = 1_000;
/** Writers run at full rate around each change of the link, and pause this long between writes otherwise. */
const REST_MS = 30;

test('clients of two nodes without a link write to each shard, in order, while it is broken and after it is back', () => {
  const world = new PlainWorld(SHARDS, 91, { nodes: 3, network: { idleMs: NOTICED_MS } });
  let restMs = REST_MS;
  for (let shard = 1; shard <= SHARDS; shard++)
    for (const [place, key] of keysOf(shard, SHARDS, 3).entries()) world.writeTo(place, key, () => restMs);
  world.run(2_000);
  const replied = (): number[] => world.writers.map(({ replies }) => replies.length);

  for (const change of [() => world.network.cut(1, 2), () => world.network.heal()]) {
    restMs = 0;
    world.run(100);
    change();
    world.run(PAUSE_MS_MAX);
    restMs = REST_MS;
    const before = replied();
    world.run(5_000);
    const made = replied().map((count, i) => count - (before[i] ?? 0));
    expect(Math.min(...made)).toBeGreaterThan(100);
  }
  world.checkWriters();
  expect(Math.max(...world.writers.map(({ worstMs }) => worstMs))).toBeLessThan(PAUSE_MS_MAX);
});

test("a command that waits for a lock doesn't hold up other clients when the direct link is back", () => {
  const world = new TransactionWorld(2, 5, 5_000);
  const { participantOnly, primaryOnly: lost } = world.separate();
  world.sendUntil(lost[0] as Machine, INCREMENT, 'decided');
  for (const machine of lost) world.cluster.crash(machine, 'kill');
  world.run(3_000);
  const leader = world.leaderOf(PARTICIPANT);
  const via = participantOnly.find((machine) => machine !== leader) as Machine;
  world.network.cut(via.nodeId, leader.nodeId);
  world.run(15_000);
  // The coordinator may have moved the leadership, and the command would then not be relayed.
  expect(world.leaderOf(PARTICIPANT).nodeId).toBe(leader.nodeId);
  const waiting = sendRedis(world, via, [['INCR', A]]);
  world.run(100);
  world.network.heal();
  for (let i = 1; i <= 15; i++) {
    const sentMs = world.loop.now();
    expect(sendRedis(world, via, [['INCR', NEAR_A]])()).toEqual([`${i}`]);
    expect(world.loop.now() - sentMs).toBeLessThan(500);
    world.run(200);
  }
  expect(waiting()[0]).toMatch(/^TRYAGAIN/);
});
