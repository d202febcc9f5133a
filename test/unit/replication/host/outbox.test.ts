import { expect, test } from 'vitest';
import { Counter } from '../../../../src/foundation/base/index.js';
import { decodeRaftFrame } from '../../../../src/replication/codec/index.js';
import { Outbox } from '../../../../src/replication/host/raft-messages.js';
import { NO_TRACE } from '../../../../src/foundation/ports/index.js';
import { EntryKind, type Message } from '../../../../src/replication/raft/index.js';
import { joinBytes } from '../../../support/pieces.js';
import { makeMessage } from '../../../support/raft/builders.js';
import { raftHeader } from '../../../support/raft/header.js';

interface Frame {
  to: number;
  node: number;
  messages: string[];
}

function recording(): { outbox: Outbox; frames: Frame[]; headers: () => number; large: Frame[] } {
  const frames: Frame[] = [];
  /** The queue of large frames, which a test empties. */
  const large: Frame[] = [];
  let headers = 0;
  const record = (into: Frame[], to: number, bytes: Uint8Array): boolean => {
    const frame: Frame = { to, node: 0, messages: [] };
    decodeRaftFrame(bytes, {
      onHeader: (header) => (frame.node = header.node),
      onMessage: (group, message) => frame.messages.push(`${group} ${message.type} ${message.to}`),
    });
    into.push(frame);
    return true;
  };
  const outbox = new Outbox({
    header: () => {
      headers++;
      return raftHeader({ node: 1, bootNumber: 4, wallMs: 1000, mapVersion: 9 });
    },
    peers: {
      send: (to, _channel, bytes) => record(frames, to, bytes),
      sendLarge: (to, head, body) => record(large, to, joinBytes([head, body])),
      largeFramesQueued: () => large.length,
    },
    sent: new Counter(),
    trace: NO_TRACE,
    onDropped: () => undefined,
  });
  return { outbox, frames, headers: () => headers, large };
}

function appendOf(bytes: number): Message {
  const entry = { index: 1, term: 1, kind: EntryKind.normal, data: new Uint8Array(bytes) };
  return makeMessage('append', { to: 2, entries: [entry] });
}

const messagesOf = (frames: readonly Frame[]): string[] => frames.flatMap((frame) => frame.messages);

test('one frame for each peer and turn, with the messages of all groups in order', () => {
  const { outbox, frames } = recording();
  outbox.add(2, 1, makeMessage('heartbeat', { to: 2 }));
  outbox.add(3, 1, makeMessage('heartbeat', { to: 3 }));
  outbox.add(2, 5, makeMessage('read_round', { to: 2 }));
  outbox.add(2, 1, makeMessage('append', { to: 2 }));
  expect(frames).toEqual([]);
  outbox.flush();
  expect(frames).toEqual([
    { to: 2, node: 1, messages: ['1 heartbeat 2', '5 read_round 2', '1 append 2'] },
    { to: 3, node: 1, messages: ['1 heartbeat 3'] },
  ]);
});

test('a turn without messages sends nothing, and the next turn starts with an empty frame', () => {
  const { outbox, frames, headers } = recording();
  outbox.flush();
  outbox.add(2, 1, makeMessage('heartbeat', { to: 2 }));
  outbox.flush();
  outbox.flush();
  expect(frames).toHaveLength(1);
  outbox.add(2, 1, makeMessage('heartbeat', { to: 2 }));
  outbox.flush();
  expect(frames).toHaveLength(2);
  expect(frames[1]?.messages).toEqual(['1 heartbeat 2']);
  expect(headers()).toBe(2);
});

test('a peer that is only touched gets an empty frame', () => {
  const { outbox, frames } = recording();
  outbox.touch(2);
  outbox.touch(2);
  outbox.flush();
  expect(frames).toEqual([{ to: 2, node: 1, messages: [] }]);
});

test('a frame that exceeds its limit is sent early, and nothing is lost or repeated', () => {
  const { outbox, frames } = recording();
  for (let group = 1; group <= 10; group++) outbox.add(2, group, appendOf(100_000));
  expect(frames.length).toBeGreaterThan(1);
  outbox.flush();
  expect(frames.flatMap((frame) => frame.messages)).toEqual(
    Array.from({ length: 10 }, (_, i) => `${i + 1} append 2`),
  );
});

test('heartbeats and other groups pass a large append; appends of its own group wait behind it while it is queued', () => {
  const { outbox, frames, large } = recording();
  outbox.add(2, 1, appendOf(1_000_000));
  outbox.add(2, 1, makeMessage('heartbeat', { to: 2 }));
  outbox.add(2, 5, appendOf(10));
  outbox.add(2, 1, makeMessage('append', { to: 2 }));
  outbox.add(2, 7, appendOf(1_000_000));
  outbox.flush();
  expect(messagesOf(frames.splice(0))).toEqual(['1 heartbeat 2', '5 append 2']);
  expect(messagesOf(large.splice(0, 2))).toEqual(['1 append 2', '1 append 2']);
  outbox.add(2, 1, appendOf(10));
  outbox.add(2, 7, appendOf(10));
  outbox.flush();
  expect(messagesOf(frames)).toEqual(['1 append 2']);
  expect(messagesOf(large)).toEqual(['7 append 2', '7 append 2']);
});

test('only a turn that sends nothing but commits lets its replies go first', () => {
  const { outbox } = recording();
  expect(outbox.hasOnlyCommits).toBe(false);
  outbox.add(2, 1, makeMessage('commit', { to: 2 }));
  expect(outbox.hasOnlyCommits).toBe(true);
  outbox.add(3, 5, appendOf(10));
  expect(outbox.hasOnlyCommits).toBe(false);
  outbox.flush();
  outbox.add(3, 1, makeMessage('commit', { to: 3 }));
  expect(outbox.hasOnlyCommits).toBe(true);
  outbox.flush();
  expect(outbox.hasOnlyCommits).toBe(false);
});
