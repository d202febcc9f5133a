/**
 * Invalid messages are dropped before they have any effect. Non-members are ignored, and notified if they were removed.
 */
import { expect, test } from 'vitest';
import { configurationEntries } from '../../../../src/replication/codec/index.js';
import {
  EntryKind,
  NO_CONFIGURATION,
  type Entry,
  type Message,
  type MessageType,
  type Raft,
} from '../../../../src/replication/raft/index.js';
import {
  makeConfiguration,
  makeEntries,
  makeEntry,
  makeFollower,
  makeLeader,
  makeMessage,
  MESSAGE_TYPES,
  sent,
  settle,
} from '../../../support/raft/builders.js';

const IDS = [1, 2, 3];
const NO_NUMBERS = [-1, 1.5, NaN, Infinity, 2 ** 53];

function expectNoEffect(raft: Raft, message: Message): void {
  const before = raft.status();
  expect([message, raft.step(message)]).toEqual([message, 'malformed']);
  expect(raft.status()).toEqual(before);
  expect(raft.hasReady()).toBe(false);
}

/** A message's numeric fields, except those that identify the sender and the recipient. */
function numbersOf(message: Message): string[] {
  return Object.entries(message).flatMap(([name, value]) =>
    typeof value === 'number' && name !== 'from' && name !== 'to' ? [name] : [],
  );
}

test.each(MESSAGE_TYPES)(
  'a %s with an invalid number is dropped by leaders and followers',
  (type: MessageType) => {
    for (const make of [() => makeFollower(IDS, makeEntries([1])), () => makeLeader(IDS, makeEntries([1]))]) {
      for (const name of numbersOf(makeMessage(type))) {
        // The hint is only checked in rejections.
        for (const number of NO_NUMBERS) {
          const raft = make();
          settle(raft);
          expectNoEffect(raft, { ...makeMessage(type, { term: raft.term }), [name]: number } as Message);
        }
      }
    }
  },
);

const BAD_ENTRIES: readonly (readonly [string, number, number, readonly Entry[]])[] = [
  ['a gap before the first entry', 1, 1, [makeEntry(3, 1)]],
  ['a gap between entries', 1, 1, [makeEntry(2, 1), makeEntry(4, 1)]],
  ['a duplicate entry', 1, 1, [makeEntry(2, 1), makeEntry(2, 1)]],
  ['a decreasing term', 1, 1, [makeEntry(2, 2), makeEntry(3, 1)]],
  ['a term below that of the preceding entry', 1, 2, [makeEntry(2, 1)]],
  ['an entry from a future term', 1, 1, [makeEntry(2, 9)]],
  ['a preceding entry from a future term', 1, 9, []],
  ['an index above 2^53 - 1', 2 ** 53 - 1, 1, [makeEntry(2 ** 53, 1)]],
];

test.each(BAD_ENTRIES)('an append with %s is dropped', (_what, prevIndex, prevTerm, entries) => {
  const raft = makeFollower(IDS, makeEntries([1]));
  expectNoEffect(raft, makeMessage('append', { term: 2, prevIndex, prevTerm, entries }));
});

test('acknowledgements of entries that were never sent, hints after the rejected index and empty snapshots are dropped', () => {
  const leader = makeLeader(IDS);
  expectNoEffect(leader, makeMessage('append_response', { term: leader.term, index: 99 }));
  expectNoEffect(
    leader,
    makeMessage('append_response', { term: leader.term, index: 1, reject: true, hintIndex: 2 }),
  );
  const follower = makeFollower(IDS);
  for (const snapshot of [
    { index: 0, term: 1, configuration: makeConfiguration(IDS) },
    { index: 5, term: 9, configuration: makeConfiguration(IDS) },
    { index: 5, term: 1, configuration: makeConfiguration([]) },
  ]) {
    expectNoEffect(follower, makeMessage('snapshot', { term: 2, snapshot }));
  }
  expectNoEffect(follower, makeMessage('vote', { term: 2, lastTerm: 3 }));
});

test('a second leader of the same term is ignored', () => {
  const raft = makeFollower(IDS);
  raft.step(makeMessage('heartbeat', { from: 2 }));
  settle(raft);
  expectNoEffect(raft, makeMessage('heartbeat', { from: 3 }));
  const leader = makeLeader(IDS);
  expectNoEffect(leader, makeMessage('append', { from: 3, term: leader.term }));
});

test('a removed sender is notified of its removal, unless it was never a member or has the same configuration', () => {
  const configuration = makeConfiguration([1, 3, 4], { version: 5, highestId: 6 });
  const make = (): Raft => makeFollower(IDS, [], {}, { configuration });
  const stranger = (from: number, configurationVersion: number): Message =>
    makeMessage('vote', { from, term: 9, configurationVersion });

  const told = make();
  expect(told.step(stranger(2, 4))).toBe('removed_replica');
  expect(sent(told)).toMatchObject([{ type: 'removed', to: 2, configurationVersion: 5 }]);
  expect(told.term).toBe(0);

  for (const [from, version] of [
    [2, 5],
    [7, 4],
  ] as const) {
    const silent = make();
    expect(silent.step(stranger(from, version))).toBe('unknown_sender');
    expect(silent.hasReady()).toBe(false);
  }

  // A sender with a newer configuration may be a member of it.
  const behind = make();
  expect(behind.step(stranger(7, 6))).toBe('taken');
  expect(behind.term).toBe(9);
});

test('a message for an earlier replica on this node is dropped', () => {
  const raft = makeFollower(IDS);
  expect(raft.step(makeMessage('append', { to: 9, term: 5 }))).toBe('unknown_sender');
  expect([raft.term, raft.hasReady()]).toEqual([0, false]);
});

test('a replica that is told of its removal reports it to the host, unless it has a newer configuration', () => {
  const configuration = makeConfiguration(IDS, { version: 5 });
  const raft = makeFollower(IDS, [], {}, { configuration });
  raft.step(makeMessage('removed', { term: 0, configurationVersion: 5 }));
  expect(raft.hasReady()).toBe(false);
  raft.step(makeMessage('removed', { term: 0, configurationVersion: 7 }));
  expect(raft.ready().removedFromVersion).toBe(7);
});

const FAR = [2 ** 40, 2 ** 53 - 1];

test.each(MESSAGE_TYPES)('a %s with an impossibly high term or configuration version is dropped', (type) => {
  for (const make of [() => makeFollower(IDS, makeEntries([1])), () => makeLeader(IDS, makeEntries([1]))]) {
    for (const far of FAR) {
      for (const fields of [{ term: far }, { configurationVersion: far }]) {
        const raft = make();
        settle(raft);
        const before = raft.status();
        const verdict = raft.step({ ...makeMessage(type, { term: raft.term }), ...fields } as Message);
        // A leader ignores another leader of its own term, regardless of what else is wrong with the message.
        expect(['leap', 'malformed']).toContain(verdict);
        expect(raft.status()).toEqual(before);
        expect(raft.hasReady()).toBe(false);
      }
    }
  }
});

test('a snapshot with an impossibly high index, configuration version or id is dropped', () => {
  const raft = makeFollower(IDS, makeEntries([1]));
  const configuration = makeConfiguration(IDS);
  for (const snapshot of [
    { index: 2 ** 50, term: 1, configuration },
    { index: 9, term: 1, configuration: { ...configuration, version: 2 ** 50 } },
    { index: 9, term: 1, configuration: { ...configuration, highestId: 2 ** 32 - 1 } },
  ]) {
    expect(raft.step(makeMessage('snapshot', { snapshot }))).toBe('leap');
  }
});

test('terms after a year of elections, and after a recovery, are accepted; a new replica accepts any term of its group', () => {
  const away = makeFollower(IDS, makeEntries([1]));
  expect(away.step(makeMessage('heartbeat', { term: 2 ** 31 }))).toBe('taken');
  expect(away.term).toBe(2 ** 31);
  const fresh = makeFollower(IDS);
  expect(fresh.step(makeMessage('heartbeat', { term: 2 ** 40 }))).toBe('taken');
  expect(fresh.step(makeMessage('heartbeat', { term: 2 ** 53 - 1 }))).toBe('leap');
});

test('a new replica that replays an old configuration measures jumps from the version at which it joined', () => {
  const raft = makeFollower(IDS, [], { id: 4 }, { configuration: NO_CONFIGURATION });
  const head = { to: 4, configurationVersion: 2 ** 34 };
  const data = configurationEntries.encode(makeConfiguration(IDS));
  const entries = [{ index: 1, term: 1, kind: EntryKind.configuration, data }];
  raft.step(makeMessage('append', { ...head, entries, commit: 1 }));
  settle(raft);
  raft.applyConfiguration(makeConfiguration(IDS));
  expect(raft.step(makeMessage('heartbeat', head))).toBe('taken');
  expect(raft.step(makeMessage('heartbeat', { ...head, configurationVersion: 2 ** 35 }))).toBe('leap');
});

test('a replica in the highest possible term does not campaign, and does not crash', () => {
  const raft = makeFollower(IDS, [], {}, { hardState: { term: 2 ** 53 - 1, vote: 0, commit: 0 } });
  for (let i = 0; i < 100; i++) raft.tick(true);
  raft.campaign();
  expect([raft.role, raft.term]).toEqual(['follower', 2 ** 53 - 1]);
});
