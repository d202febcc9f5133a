/** When a follower applies the entries that it has collected (docs/design/requests.md#short-paths). */
import { expect, test } from 'vitest';
import { ANY_STALENESS_MS, Consistency, META_GROUP } from '../../../../src/foundation/base/index.js';
import { readFlags } from '../../../../src/replication/group/index.js';
import { getCommand, RecordingSink, setCommand } from '../../../support/loop/commands.js';
import { ReplicaUnderTest } from '../../../support/loop/replica.js';
import { makeEntry } from '../../../support/raft/builders.js';

function append(t: ReplicaUnderTest, bytes = 0): void {
  const prevIndex = t.replica.raft.lastIndex;
  const entries = [makeEntry(prevIndex + 1, 1, 'x'.repeat(bytes))];
  t.step('append', {
    from: 3,
    term: 1,
    prevIndex,
    prevTerm: Math.min(prevIndex, 1),
    commit: prevIndex + 1,
    entries,
  });
  t.settle();
}

/** A follower with two committed entries that are waiting to be applied. */
function follower(): ReplicaUnderTest {
  const t = new ReplicaUnderTest([1, 2, 3]);
  append(t);
  append(t);
  expect([t.replica.raft.commit, t.replica.appliedIndex]).toEqual([2, 0]);
  return t;
}

test('a follower is never more than 32 small entries behind', () => {
  const t = follower();
  for (let i = 0; i < 200; i++) {
    append(t);
    expect(t.replica.raft.commit - t.replica.appliedIndex).toBeLessThan(32);
  }
});

const read = getCommand('a');

test.each<[string, (t: ReplicaUnderTest) => void]>([
  ['a tick', (t) => t.replica.tick(true)],
  ['a heartbeat', (t) => t.step('heartbeat', { from: 3, commit: 2 })],
  ['a leadership transfer', (t) => t.step('timeout_now', { from: 3 })],
  ['a large entry', (t) => append(t, 40_000)],
  [
    'a reader of the change feed',
    (t) => {
      t.replica.feed.open(() => undefined);
      append(t);
    },
  ],
])('%s makes it apply all that is committed', (_name, act) => {
  const t = follower();
  act(t);
  if (t.host.dirty) t.settle();
  expect(t.replica.appliedIndex).toBe(t.replica.raft.commit);
});

test('a read does not wait for the batch', () => {
  const t = follower();
  const sink = new RecordingSink();
  t.replica.submitRead(read, 0, read.length, sink, 1, readFlags(Consistency.stale, ANY_STALENESS_MS));
  t.turn();
  expect(sink.take()).toEqual(['1: nil']);
});

test('a follower of the meta group applies each entry at once', () => {
  const t = new ReplicaUnderTest([1, 2, 3], {}, null, undefined, META_GROUP);
  for (let index = 1; index <= 3; index++) {
    append(t);
    expect(t.replica.appliedIndex).toBe(index);
  }
});

test('a former leader applies at once until its own proposals are answered, and then in batches', () => {
  const t = new ReplicaUnderTest([1, 2, 3]).lead();
  const sink = new RecordingSink();
  const write = setCommand('a', '1');
  t.replica.submitWrite(write, 0, write.length, sink, 1);
  t.settle();
  const { lastIndex: proposed, term: oldTerm } = t.replica.raft;
  const term = oldTerm + 1;
  const appendAfter = (prevIndex: number, prevTerm: number): void => {
    const entries = [makeEntry(prevIndex + 1, term)];
    t.step('append', { from: 3, term, prevIndex, prevTerm, commit: prevIndex + 1, entries });
    t.settle();
  };

  appendAfter(proposed, oldTerm);
  expect(sink.take()).toEqual(['1: ok']);
  const applied = t.replica.appliedIndex;
  appendAfter(proposed + 1, term);
  expect([t.replica.raft.commit, t.replica.appliedIndex]).toEqual([proposed + 2, applied]);
});
