/** Requests with large arguments on complete nodes: how they are copied, their order, and failovers. */
import { expect, onTestFinished, test, vi } from 'vitest';

import { BUFFER_SLICE_BYTES, LargeBuffers, slotOfKey } from '../../../src/foundation/base/index.js';
import { encodeRequest, RespReplies, type RespReply } from '../clients/resp-replies.js';
import { PlainWorld } from '../worlds/plain-world.js';

const CHUNK_BYTES = 64 * 1024;
const VALUE = `<${'v'.repeat(BUFFER_SLICE_BYTES + 2 * CHUNK_BYTES)}>`;
const SMALLER = `<${'v'.repeat(BUFFER_SLICE_BYTES / 2)}>`;

function textOf(reply: RespReply): string {
  if ('items' in reply) return reply.items.map(textOf).join();
  return String('text' in reply ? reply.text : reply.value);
}

/** Sends a pipeline to a node, and returns a function that waits for the replies. */
function send(world: PlainWorld, node: number, commands: string[][]): () => string[] {
  const decoder = new RespReplies();
  const replies: string[] = [];
  const stream = world.network.connectStream(world.loop.owner(), world.cluster.addresses[node] ?? '', {
    onData: (bytes) => void replies.push(...decoder.push(bytes).map(textOf)),
    onDrain: () => undefined,
    onClose: () => undefined,
  });
  const bytes = Buffer.concat(commands.map(encodeRequest));
  for (let at = 0; at < bytes.length; at += CHUNK_BYTES) stream.write(bytes.subarray(at, at + CHUNK_BYTES));
  return () => {
    world.until('answered', 10_000, () => (replies.length === commands.length ? null : replies.join()));
    return replies;
  };
}

/** Records where a node copies more than a slice into memory that `LargeBuffers` hasn't mapped. */
function recordSlowCopies(): string[] {
  const places: string[] = [];
  const prepare = vi.spyOn(LargeBuffers.prototype, 'prepare');
  const { set } = Object.getPrototypeOf(Uint8Array.prototype) as Uint8Array;
  // A spy would keep the arguments of every small copy.
  Uint8Array.prototype.set = function (this: Uint8Array, source: ArrayLike<number>, at?: number): void {
    set.call(this, source, at);
    if (source.length <= BUFFER_SLICE_BYTES) return;
    if (
      prepare.mock.results.some((each) => each.type === 'return' && each.value.bytes.buffer === this.buffer)
    )
      return;
    const frames = (new Error('copy').stack ?? '').replaceAll('\\', '/').split('\n').slice(2);
    const place = frames.find((frame) => !frame.includes('/src/foundation/base/')) ?? '';
    if (place.includes('/src/')) places.push(place);
  };
  onTestFinished(() => {
    Reflect.deleteProperty(Uint8Array.prototype, 'set');
    prepare.mockRestore();
  });
  return places;
}

const SCRIPT = "redis.call('SET', KEYS[1], 'script') return #ARGV[1]";

test.each<[string, string[][], string[]]>([
  [
    'a command in a pipeline',
    [
      ['SET', 'a', 'old'],
      ['SET', 'a', VALUE],
      ['APPEND', 'a', '!'],
      ['GETRANGE', 'a', '-3', '-1'],
    ],
    ['OK', 'OK', String(VALUE.length + 1), 'v>!'],
  ],
  [
    'a script',
    [
      ['EVAL', SCRIPT, '1', 'a', VALUE],
      ['GET', 'a'],
    ],
    [String(VALUE.length), 'script'],
  ],
  [
    'a command across shards',
    [
      ['MSET', 'a', VALUE, 'b', VALUE],
      ['GETRANGE', 'a', '-2', '-1'],
      ['GETRANGE', 'b', '-2', '-1'],
    ],
    ['OK', 'v>', 'v>'],
  ],
  [
    'a transaction across shards',
    [
      ['MULTI'],
      ['SET', 'b', VALUE],
      ['SET', 'a', SMALLER],
      ['STRLEN', 'a'],
      ['EXEC'],
      ['GETRANGE', 'b', '-2', '-1'],
    ],
    ['OK', 'QUEUED', 'QUEUED', 'QUEUED', `OK,OK,${SMALLER.length}`, 'v>'],
  ],
])(
  '%s is never copied into new memory at once, on the leader or through another node',
  (_name, commands, expected) => {
    expect(['a', 'b'].map((key) => slotOfKey(Buffer.from(key)) >= 8192)).toEqual([true, false]);
    const world = new PlainWorld(2, 62);
    world.settle(() => true);
    const leader = world.cluster.machines.indexOf(world.leaderOf(2));
    const slowCopies = recordSlowCopies();
    for (const node of [leader, (leader + 1) % 3]) expect(send(world, node, commands)()).toEqual(expected);
    expect(slowCopies).toEqual([]);
    expect(world.cluster.failure).toBeNull();
  },
);

test.each([1, 2])('a large write is applied once if its leader dies during copy %i', (copies) => {
  const world = new PlainWorld(1, 62);
  world.settle(() => true);
  const leader = world.leaderOf(1);
  const prepare = vi.spyOn(LargeBuffers.prototype, 'prepare');
  onTestFinished(() => prepare.mockRestore());
  const replies = send(world, (world.cluster.machines.indexOf(leader) + 1) % 3, [
    ['APPEND', 'a', SMALLER],
    ['APPEND', 'a', '!'],
    ['GETRANGE', 'a', '-3', '-1'],
  ]);
  // The first buffer is for encoding. The gateway makes the first copy, and the leader the second.
  while (prepare.mock.calls.length <= copies) world.loop.step(Infinity);
  world.cluster.crash(leader, 'kill');
  expect(replies()).toEqual([String(SMALLER.length), String(SMALLER.length + 1), 'v>!']);
  expect(world.cluster.failure).toBeNull();
});
