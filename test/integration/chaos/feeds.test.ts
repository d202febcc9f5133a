/** Tests the change feed readers of chaos runs, on a real node and on a deliberately incorrect feed. */
import net from 'node:net';
import { afterEach, beforeEach, expect, it } from 'vitest';

import { Prng } from '../../../src/foundation/base/index.js';
import { feedSocketPath, type FeedResponse } from '../../../chaos/feeds/feed-calls.js';
import { makeFeedBuild } from '../../../chaos/feeds/feed-build.js';
import { FeedReaderOfShard, FeedReaders } from '../../../chaos/feeds/feed-readers.js';
import {
  createNodes,
  Sandbox,
  type ServerNode,
  untilReady,
} from '../../../chaos/processes/process-cluster.js';
import { RespClient } from '../../../chaos/clients/resp-client.js';

const WRITES = 200;

let sandbox: Sandbox;
beforeEach(() => {
  sandbox = new Sandbox();
});
afterEach(() => sandbox.close());

it('follow a node through a kill, and end up with the same data as the node', async () => {
  const [node] = (await createNodes(sandbox, 1, ['--single', '--shards', '2'])) as [ServerNode];
  node.program = makeFeedBuild(sandbox.path('feed-build'));
  node.start();
  await untilReady(node, 'the node is ready');
  const readers = new FeedReaders(
    () => [1, 2],
    () => [node.directory],
    new Prng(1),
  );
  let isOver = false;
  const reading = readers.run(() => isOver);
  for (let life = 0; life < 2; life++) {
    const client = await RespClient.connect(node.resp);
    for (let i = 0; i < WRITES; i++) await client.call(i % 5 === 4 ? 'DEL' : 'INCR', `k${i % 20}`);
    client.close();
    if (life > 0) break;
    await node.kill();
    node.start();
    await untilReady(node, 'the node is ready again');
  }
  isOver = true;
  await reading;
  const found = await readers.compare([1, 2]);
  expect(found).toMatchObject({ violations: [], compared: 2 });
  expect(found.events).toBeGreaterThan(WRITES);
});

it('reject a feed that skips an event', async () => {
  const directory = sandbox.path('liar');
  // Kind, name, database, version and hash, without a key: event 2 flushed everything.
  const events = Buffer.alloc(17);
  events.writeUInt8(6);
  events.writeUInt8(2, 10);
  const there = { index: 5, term: 1, version: 2 };
  const response: FeedResponse = {
    kind: 'events',
    reply: { kind: 'changes', next: there, isWhole: true, newest: there },
    events: events.toString('base64'),
    items: [],
  };
  const server = net.createServer((socket) => {
    socket.once('data', () => socket.write(`${JSON.stringify(response)}\n`));
  });
  await new Promise<void>((resolve) => server.listen(feedSocketPath(directory), resolve));
  const reader = new FeedReaderOfShard(1, () => [directory], new Prng(1));
  await reader.run(() => false);
  server.close();
  expect(reader.violation).toBe('at event 0: event 2 followed event 0');
});
