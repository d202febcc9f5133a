/** A follower's linearizable reads: which entries they wait for, and their order (docs/design/reads.md#linearizable-reads). */
import { expect, test } from 'vitest';
import {
  appendCommand,
  beginEntry,
  ByteWriter,
  finishEntry,
} from '../../../../../src/foundation/base/index.js';
import { CommandFlag } from '../../../../../src/replication/group/index.js';
import { createKv, type Kv } from '../../../../../src/shard/kv/index.js';
import type { Entry } from '../../../../../src/replication/raft/index.js';
import {
  call,
  getCommand,
  mgetCommand,
  RecordingSink,
  setCommand,
} from '../../../../support/loop/commands.js';
import { ReplicaUnderTest } from '../../../../support/loop/replica.js';
import { makeEntry } from '../../../../support/raft/builders.js';

const [QUEUE, OTHER_QUEUE] = [2, 3];

/** A follower of replica 3. It has applied two entries, and the keys a and b are 0. */
class Follower extends ReplicaUnderTest {
  readonly sink = new RecordingSink();

  constructor(kv: Kv | null = null) {
    super([1, 2, 3], {}, kv);
    const entries = [makeEntry(1, 1), this.entryOf(2, 1, call('mset', 'a', 0, 'b', 0))];
    this.step('append', { from: 3, term: 1, commit: 2, entries });
    this.settle();
  }

  entryOf(index: number, term: number, command: Uint8Array, aheadMs = 0): Entry {
    const w = new ByteWriter();
    beginEntry(w);
    appendCommand(w, command, 0, command.length);
    finishEntry(w, this.host.clock.wallMs() + aheadMs, 1);
    return { ...makeEntry(index, term, 'x'), data: w.take() };
  }

  /** Receives an entry, whose log write doesn't end before `settle`. */
  receive(command: Uint8Array, index = this.replica.raft.lastIndex + 1, aheadMs = 0): void {
    const { raft } = this.replica;
    const entries = [this.entryOf(index, raft.term, command, aheadMs)];
    const prevIndex = index - 1;
    this.step('append', { from: raft.leader, prevIndex, prevTerm: raft.termAt(prevIndex), entries });
    this.turn();
  }

  submit(token: number, command: Uint8Array, queueId = QUEUE, flags = 0): void {
    this.replica.submitRead(command, 0, command.length, this.sink, token, flags, queueId);
  }

  /** Requests the read index, and gets it. */
  grant(index = this.replica.raft.lastIndex): void {
    this.turn();
    const { context } = this.host.sent.findLast((message) => message.type === 'read_request') ?? {};
    this.step('read_reply', { from: this.replica.raft.leader, context, index });
  }

  confirm(index?: number): string[] {
    this.grant(index);
    this.turn();
    return this.sink.take();
  }

  finish(): string[] {
    this.settle();
    return this.sink.take();
  }
}

test('C2c a read waits only for entries that name its keys, and holds up only its own connection', () => {
  const t = new Follower();
  t.receive(setCommand('a', '1'));
  t.submit(1, getCommand('b'));
  t.submit(2, mgetCommand('b', 'a'));
  t.submit(3, getCommand('b'), OTHER_QUEUE);
  t.submit(4, getCommand('b'));
  expect(t.confirm()).toEqual(['1: "0"', '3: "0"']);
  t.submit(5, getCommand('b'));
  expect(t.confirm()).toEqual([]);
  expect(t.finish()).toEqual(['2: ["0" "1"]', '4: "0"', '5: "0"']);
});

test('an independent read waits only behind reads of its keys', () => {
  const t = new Follower();
  t.receive(setCommand('a', '1'));
  t.submit(1, mgetCommand('a', 'c'), QUEUE, CommandFlag.independent);
  t.submit(2, getCommand('b'), QUEUE, CommandFlag.independent);
  t.submit(3, getCommand('c'), QUEUE, CommandFlag.independent);
  expect(t.confirm()).toEqual(['2: "0"']);
  expect(t.finish()).toEqual(['1: ["1" nil]', '3: nil']);
});

test('C2c a read waits for an entry whose timestamp expires its key', () => {
  const t = new Follower();
  t.receive(setCommand('a', '1', 50));
  t.step('heartbeat', { from: 3, commit: 3 });
  t.settle();
  t.receive(setCommand('b', '1'), 4, 60);
  t.submit(1, getCommand('a'));
  expect(t.confirm()).toEqual([]);
  expect(t.finish()).toEqual(['1: nil']);
});

test('C2c a former leader’s entries say nothing about those that replace them', () => {
  const t = new Follower();
  t.receive(setCommand('b', '1'));
  t.submit(1, getCommand('a'));
  t.settle();
  t.step('heartbeat', { from: 2, term: 2, commit: 2 });
  expect(t.finish()).toEqual(['1 rejected NOT_LEADER 2: get a']);
  t.submit(2, getCommand('a'));
  expect(t.confirm(3)).toEqual([]);

  t.receive(setCommand('a', '2'), 3);
  t.submit(3, getCommand('a'), OTHER_QUEUE);
  t.submit(4, getCommand('b'), OTHER_QUEUE + 1);
  expect(t.confirm(3)).toEqual(['4: "0"']);
  expect(t.finish()).toEqual(['2: "2"', '3: "2"']);
});

test('a read whose entries are late is withdrawn, and the follower takes no more until it has caught up', () => {
  const t = new Follower();
  t.submit(1, getCommand('a'));
  expect(t.confirm(3)).toEqual([]);
  t.submit(2, getCommand('b'));
  t.world.run(t.replica.readWaitMsMax);
  expect(t.finish()).toEqual(['1 rejected NOT_LEADER 3: get a', '2 rejected NOT_LEADER 3: get b']);
  expect(t.replica.servesFollowerReads).toBe(false);
  t.receive(setCommand('a', '1'));
  t.step('heartbeat', { from: 3, commit: 3 });
  t.replica.tick(true);
  t.settle();
  expect(t.replica.servesFollowerReads).toBe(true);
});

test('C3 a client can withdraw its other reads while it handles a result', () => {
  const t = new Follower();
  t.receive(setCommand('a', '1'));
  t.submit(1, getCommand('a'));
  t.submit(2, getCommand('b'), OTHER_QUEUE);
  t.submit(3, getCommand('b'));
  t.submit(4, getCommand('b'), OTHER_QUEUE);
  t.sink.onLine = (line) => {
    if (line === '2: "0"') t.replica.withdrawReads(QUEUE);
  };
  expect(t.confirm()).toEqual([
    '2: "0"',
    '1 rejected NOT_LEADER 3: get a',
    '3 rejected NOT_LEADER 3: get b',
    '4: "0"',
  ]);
  expect(t.finish()).toEqual([]);
});

test('C3 if a read throws, the other reads are withdrawn in order', () => {
  const t = new Follower();
  t.receive(setCommand('a', '1'));
  t.submit(1, getCommand('a'));
  expect(t.confirm()).toEqual([]);
  t.submit(2, getCommand('b'), OTHER_QUEUE);
  t.submit(3, getCommand('b'));
  t.kv.read = () => {
    throw new Error('a bug');
  };
  t.host.onMachineFailed = () => undefined;
  expect(t.confirm()).toEqual([
    '1 rejected NOT_LEADER 3: get a',
    '3 rejected NOT_LEADER 3: get b',
    '2: INTERNAL',
  ]);
});

test('withdrawing a paused read lets the other reads run', () => {
  const t = new Follower(
    createKv({ hashSeed: 7, valueBytesMax: 1024, firstSlot: 0, lastSlot: 16383, sliceSteps: 10 }),
  );
  t.submit(1, mgetCommand(...Array.from({ length: 1000 }, (_, i) => `key${i}`)));
  t.submit(2, getCommand('a'), OTHER_QUEUE);
  expect(t.confirm()).toEqual([]);
  t.replica.withdrawReads(QUEUE);
  expect(t.finish()).toEqual(['1 rejected NOT_LEADER 3: mget key0', '2: "0"']);
});
