/** The memory budget for clients holds, and never leaves a client waiting for itself (docs/design/guarantees.md, B16). */
import { afterEach, expect, test, vi } from 'vitest';

import { ClientMemory } from '../../../src/foundation/base/index.js';
import type { Command } from '../../support/drain-workload.js';
import { sendRedis } from '../clients/resp-call.js';
import { encodeRequest } from '../clients/resp-replies.js';
import { TinyWorld } from './run.js';

const LIMIT_BYTES = 400_000;
const VALUE_BYTES = 100_000;
const GETS: Command[] = Array.from({ length: 3 }, () => ['GET', 'b']);

afterEach(() => void vi.restoreAllMocks());

class FullNode {
  readonly world = new TinyWorld(2, 1, 32 * 1024 * 1024);
  readonly via = this.world.leaderOf(1);
  private readonly budgets = new Set<ClientMemory>();

  constructor() {
    const { budgets } = this;
    vi.spyOn(ClientMemory.prototype, 'lend').mockImplementation(function (this: ClientMemory) {
      budgets.add(this);
      this.limitBytes = LIMIT_BYTES;
    });
    sendRedis(this.world, this.via, [
      ['SET', 'b', 'x'.repeat(VALUE_BYTES)],
      ['RPUSH', 'a', '1', '2', '3', '4'],
    ])();
    this.world.run(1000);
  }

  get heldBytes(): number {
    return Math.max(...[...this.budgets].map(({ bytes }) => bytes));
  }

  /** Sends the commands, and reads no replies until `resume` is called. */
  send(commands: readonly Command[]): { receivedBytes: number; resume(): void } {
    const { network, loop } = this.world;
    const client = { receivedBytes: 0, resume: () => stream.resume() };
    const stream = network.connectStream(loop.owner(), this.via.settings.resp[0]?.address ?? '', {
      onData: ({ length }) => void (client.receivedBytes += length),
      onDrain: () => undefined,
      onClose: () => undefined,
    });
    stream.pause();
    stream.write(Buffer.concat(commands.map(encodeRequest)));
    return client;
  }
}

test("a pop doesn't wait for the memory of the replies behind it", () => {
  const node = new FullNode();
  const stalled = [1, 2].map(() => node.send([...GETS, ['SET', '{b}x', '1']]));
  node.world.run(300);
  expect(node.heldBytes).toBeGreaterThan(LIMIT_BYTES);
  // Each of these replies is too short to be dropped.
  const reads = Array.from({ length: 8 }, (): Command => ['GETRANGE', 'b', '0', '49999']);
  const poppers = [1, 2, 3].map(() => node.send([['LPOP', 'a'], ...reads]));
  node.world.run(300);
  for (const client of [...stalled, ...poppers]) client.resume();
  node.world.run(5000);
  for (const { receivedBytes } of poppers) expect(receivedBytes).toBeGreaterThan(8 * 50_000);
  expect(node.heldBytes).toBe(0);
});

test.each<[string, Command[]]>([
  ['before a write', [...GETS, ['SET', 'k', '1']]],
  ['in a transaction', [['MULTI'], ...GETS, ['EXEC']]],
])('reads %s wait while the memory is full', (_, commands) => {
  const node = new FullNode();
  const clients = [];
  for (let i = 0; i < 20; i++) {
    clients.push(node.send(commands));
    node.world.run(40);
    expect(node.heldBytes).toBeLessThan(3 * LIMIT_BYTES);
  }
  for (const client of clients) client.resume();
  node.world.run(20_000);
  for (const { receivedBytes } of clients) expect(receivedBytes).toBeGreaterThan(3 * VALUE_BYTES);
});

test('an HTTP read waits while the memory is full', async () => {
  const node = new FullNode();
  const { world, via } = node;
  const stalled = [1, 2, 3].map(() => node.send([...GETS, ['SET', '{b}x', '1']]));
  world.run(300);
  const body = await world.play(async () => {
    const pending = world.post(via, ['GET', 'b']);
    expect(await Promise.race([pending, world.sleep(500).then(() => 'waiting')])).toBe('waiting');
    for (const client of stalled) client.resume();
    return pending;
  });
  expect(body.length).toBeGreaterThan(VALUE_BYTES);
});

test('blocked readers of a large stream entry take turns', () => {
  const node = new FullNode();
  const readers = Array.from({ length: 20 }, () => node.send([['XREAD', 'BLOCK', '0', 'STREAMS', 's', '$']]));
  node.world.run(500);
  node.send([['XADD', 's', '*', 'f', 'x'.repeat(3 * VALUE_BYTES)]]);
  node.world.run(500);
  expect(node.heldBytes).toBeGreaterThan(0);
  expect(node.heldBytes).toBeLessThan(3 * LIMIT_BYTES);
  for (const reader of readers) reader.resume();
  node.world.run(20_000);
  for (const { receivedBytes } of readers) expect(receivedBytes).toBeGreaterThan(3 * VALUE_BYTES);
});
