/** How a node decides whether a peer is up or down, based on the frames that it receives from that peer. */
import { expect, test } from 'vitest';
import { EndedLeaderships, NodeLiveness } from '../../../../../src/replication/host/quiescence.js';
import type { LeadershipEndings, RaftFrameHeader } from '../../../../../src/replication/codec/index.js';
import { raftHeader } from '../../../../support/raft/header.js';

const SILENCE_MS = 300;

function header(bootNumber: number, number = 0, groups: readonly number[] = []): RaftFrameHeader {
  return raftHeader({ node: 2, bootNumber, endings: number === 0 ? null : { number, groups } });
}

function heard(...headers: RaftFrameHeader[]): NodeLiveness {
  const liveness = new NodeLiveness(SILENCE_MS, 150);
  for (const each of headers) liveness.noteFrame(2, each, 0);
  liveness.takeEvents();
  return liveness;
}

test('a higher boot number invalidates all of the node’s leaderships; frames from an earlier process are ignored', () => {
  const liveness = heard(header(3, 5));
  expect(liveness.noteFrame(2, header(2, 9, [1]), 10)).toBe(false);
  expect(liveness.takeEvents()).toEqual([]);
  expect(liveness.noteFrame(2, header(4), 10)).toBe(true);
  expect(liveness.noteFrame(3, header(4), 10)).toBe(false); // a new node, not a restart
  liveness.takeEvents();
  expect(liveness.noteFrame(2, header(5), 10)).toBe(true);
  expect(liveness.takeEvents()).toEqual([
    { kind: 'leaderships_ended', node: 2, groups: null },
    { kind: 'back', node: 2 },
  ]);
  expect(liveness.isCurrent(2, header(3, 5))).toBe(false);
  expect(liveness.isCurrent(2, header(5))).toBe(true);
});

test('a node that lost its boot number is accepted with a lower one, once no frames from its earlier process can be in flight', () => {
  const liveness = heard(header(9));
  liveness.onProcessEnded(2);
  expect(liveness.noteFrame(2, header(4), 5000)).toBe(false);
  expect(liveness.isDown(2)).toBe(true);
  expect(liveness.noteFrame(2, header(4), 5001)).toBe(true);
  expect(liveness.isDown(2)).toBe(false);
  expect(liveness.isCurrent(2, header(4))).toBe(true);
});

test('a node counts as up since the first frame from its current process, unless it is silent', () => {
  const liveness = heard(header(1));
  const isUpFor = (forMs: number, nowMs: number): boolean => liveness.isUpFor(2, forMs, nowMs);
  expect([isUpFor(100, 99), isUpFor(100, 100)]).toEqual([false, true]);
  liveness.noteFrame(2, header(1), 150);
  expect(isUpFor(200, 200)).toBe(true);
  liveness.noteFrame(2, header(2), 200);
  expect([isUpFor(0, 200), isUpFor(100, 299), isUpFor(100, 300)]).toEqual([true, false, true]);
  liveness.onProcessEnded(2);
  expect(isUpFor(0, 300)).toBe(false);
  expect(liveness.isUpFor(3, 0, 300)).toBe(false);
});

test('ended leaderships are reported per group, or for all groups if some reports were missed', () => {
  const liveness = heard(header(1, 2, [7, 8]));
  liveness.noteFrame(2, header(1, 2, [7, 8]), 10);
  expect(liveness.takeEvents()).toEqual([]);
  liveness.noteFrame(2, header(1, 4, [7, 8, 9, 10]), 20);
  expect(liveness.takeEvents()).toEqual([{ kind: 'leaderships_ended', node: 2, groups: [9, 10] }]);
  // An older frame that was overtaken.
  liveness.noteFrame(2, header(1, 3, [7, 8, 9]), 30);
  expect(liveness.takeEvents()).toEqual([]);
  expect(liveness.isCurrent(2, header(1, 3))).toBe(false);
  liveness.noteFrame(2, header(1, 7, [12, 13]), 40);
  expect(liveness.takeEvents()).toEqual([{ kind: 'leaderships_ended', node: 2, groups: null }]);
});

test.each([
  [false, 4 * SILENCE_MS],
  [true, SILENCE_MS],
])(
  'a node is down after a silence that depends on its link (down: %s), and up again after its next frame',
  (isLinkDown, limitMs) => {
    const liveness = heard(header(1));
    if (isLinkDown) liveness.onLinkDown(2);
    let nowMs = 0;
    for (; nowMs < limitMs; nowMs += 50) {
      liveness.checkTimeouts(nowMs);
      expect(liveness.isDown(2)).toBe(false);
    }
    liveness.checkTimeouts(nowMs);
    expect(liveness.isDown(2)).toBe(true);
    expect(liveness.takeEvents()).toEqual([{ kind: 'leaderships_ended', node: 2, groups: null }]);
    liveness.checkTimeouts(nowMs + 50);
    expect(liveness.takeEvents()).toEqual([]);
    liveness.noteFrame(2, header(1), nowMs + 60);
    expect(liveness.takeEvents()).toEqual([{ kind: 'back', node: 2 }]);
    expect(liveness.isDown(2)).toBe(false);
  },
);

test('a late check is postponed once, and reports the local stall if it was long', () => {
  const liveness = heard(header(1));
  liveness.checkTimeouts(0);
  liveness.checkTimeouts(5000);
  expect(liveness.takeEvents()).toEqual([{ kind: 'stalled' }]);
  expect(liveness.isDown(2)).toBe(false);
  // A check that is late repeatedly isn't postponed forever.
  liveness.checkTimeouts(5200);
  expect(liveness.isDown(2)).toBe(true);
});

test('a node whose process exited is down immediately, is reported once, and is up again after its next frame', () => {
  const liveness = heard(header(1));
  liveness.onProcessEnded(2);
  liveness.onProcessEnded(2);
  liveness.onProcessEnded(3); // never seen, so no replica follows it
  expect(liveness.takeEvents()).toEqual([{ kind: 'process_ended', node: 2 }]);
  expect(liveness.isDown(2)).toBe(true);
  liveness.noteFrame(2, header(2), 100);
  expect(liveness.isDown(2)).toBe(false);
});

test('a node that has never sent a frame counts as down', () => {
  expect(heard().isDown(9)).toBe(true);
});

test('a header reports ended leaderships: their count permanently, and up to 64 groups for two seconds', () => {
  const ended = new EndedLeaderships();
  const tell = (nowMs: number): LeadershipEndings | null => ended.forHeader(nowMs);
  ended.onRole(1, false, 0); // this node never led the group
  expect(tell(0)).toBe(null);
  for (let group = 1; group <= 70; group++) ended.onRole(group, true, 0);
  expect(tell(0)).toBe(null);
  ended.onRole(5, false, 100);
  ended.onRole(5, false, 100);
  expect(tell(100)).toEqual({ number: 1, groups: [5] });
  for (let group = 6; group <= 70; group++) ended.onRole(group, false, 200);
  expect(tell(200)?.number).toBe(66);
  expect(tell(200)?.groups).toEqual(Array.from({ length: 64 }, (_, i) => i + 7));
  expect(tell(2300)).toEqual({ number: 66, groups: [] });
});
