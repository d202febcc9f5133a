/**
 * Replies to a peer whose link is full are held, up to a limit, and sent later. They are never sent over another link.
 */
import { expect, test } from 'vitest';
import { Tag } from '../../../../src/shard/protocol/index.js';
import { getCommand, RecordingSink, setCommand } from '../../../support/loop/commands.js';
import { GatewayWorld } from '../../../support/loop/gateway.js';

const MIB = 1024 * 1024;

/** Only counts the replies that have values, because formatting 64 MiB of them takes half a minute. */
class CountingSink extends RecordingSink {
  replies = 0;
  override onResult(_token: number, bytes: Uint8Array, start: number): void {
    if (bytes[start] === Tag.bytes) this.replies++;
  }
}

/** Node 1 has forwarded `count` commands to node 2, which has passed them to its replica. */
function asked<S extends RecordingSink>(
  count: number,
  sink: S,
  isRead = false,
): { w: GatewayWorld; sink: S } {
  const w = new GatewayWorld(2, { inflightBytesMax: 1 << 30 });
  w.lead(1, 2, 1);
  for (let i = 0; i < count; i++)
    w.node(1).submit(sink, i, isRead ? getCommand('k') : setCommand('k', String(i)), 30_000);
  w.run(10);
  expect(w.node(2).replica(1).handed).toHaveLength(count);
  return { w, sink };
}

test('answers that find the link full reach their commands once it has drained', () => {
  const { w, sink } = asked(6, new RecordingSink());
  w.peers.fill(1);
  // Use several turns, so that more than one frame is held.
  for (let i = 0; i < 3; i++) {
    w.node(2).replica(1).ok();
    w.run(10);
  }
  expect(sink.lines).toEqual([]);
  w.peers.drain(1);
  w.run(10);
  expect(sink.lines).toEqual(['0: ok', '1: ok', '2: ok']);
  for (let i = 0; i < 3; i++) w.node(2).replica(1).ok();
  w.run(10);
  expect(sink.lines).toHaveLength(6);
});

test('held answers are not sent once their link is down', () => {
  const { w, sink } = asked(1, new RecordingSink());
  w.peers.fill(1);
  w.node(2).replica(1).ok();
  w.run(10);
  w.node(2).server.onLinkDown(1);
  const before = w.peers.frames.length;
  w.peers.drain(1);
  w.run(10);
  expect(w.peers.frames.length).toBe(before);
  expect(sink.lines).toEqual([]);
});

// Of 100 results of 1 MiB each, those of reads are held up to 64 MiB. A write's result is the only copy of its data.
test.each([
  { kind: 'reads', heldMin: 60, heldMax: 65 },
  { kind: 'writes', heldMin: 100, heldMax: 100 },
])(
  'a peer that reads no replies to its $kind has its new commands rejected',
  ({ kind, heldMin, heldMax }) => {
    const { w, sink } = asked(200, new CountingSink(), kind === 'reads');
    const { handed } = w.node(2).replica(1);
    w.peers.fill(1);
    // A value, with its length before it (shard/protocol/result.ts).
    const large = new Uint8Array(1 * MIB);
    large[0] = Tag.bytes;
    new DataView(large.buffer).setUint32(1, large.length - 5);
    for (let i = 0; i < 100; i++) {
      const command = handed.shift();
      command?.sink.onResult(command.token, large, 0, large.length);
      w.run(2);
    }
    const late = new RecordingSink();
    w.node(1).submit(late, 1, getCommand('k'), 30_000);
    w.run(10);
    w.peers.drain(1);
    w.run(10);
    expect(late.lines).toEqual(['1: OVERLOADED']);
    expect(sink.replies).toBeGreaterThanOrEqual(heldMin);
    expect(sink.replies).toBeLessThanOrEqual(heldMax);
    // Once the link has drained, the node serves commands again.
    w.node(1).submit(late, 2, getCommand('k'), 30_000);
    w.run(10);
    expect(handed.at(-1)?.text).toBe('get k');
  },
);

test('a node holds 1 GiB of long results for reads, and they leave room for those of writes', () => {
  const { w, sink } = asked(12, new RecordingSink(), true);
  for (let i = 12; i < 16; i++) w.node(1).submit(sink, i, setCommand('other', 'v'), 30_000);
  w.run(10);
  const { sources } = w.node(2).server;
  const { handed } = w.node(2).replica(1);
  expect(handed).toHaveLength(16);
  const large = new Uint8Array(100 * MIB);
  large[0] = Tag.bytes;
  const counts = handed.map((command) => {
    command.sink.onResult(command.token, large, 0, large.length);
    return sources.count;
  });
  expect([counts[11], counts[15]]).toEqual([11, 14]);
  sources.stop();
  expect(sources.heldBytes).toEqual({ read: 0, write: 0 });
});
