/** Which replicas a node creates and deletes, and what it asks the meta group first. */
import { expect, test } from 'vitest';
import { Counter, must } from '../../../../src/foundation/base/index.js';
import {
  NO_CONFIGURATION,
  type Configuration,
  type Message,
} from '../../../../src/replication/raft/index.js';
import type { Host } from '../../../../src/replication/host/index.js';
import type { Replica } from '../../../../src/replication/group/index.js';
import {
  EMPTY_META,
  firstMembers,
  membersOf,
  type GroupMembers,
  type MetaState,
} from '../../../../src/cluster/meta/index.js';
import { Lifecycle } from '../../../../src/cluster/replicas/lifecycle.js';
import type { RecoveredGroup } from '../../../../src/replication/storage/index.js';
import { LostReplicas } from '../../../../src/replication/storage/log/lost-replicas.js';
import { MemoryCheckpointStore, MemoryLogStore } from '../../../support/loop/stores.js';
import { makeState } from '../../../support/loop/meta.js';
import { quietLogger } from '../../../support/loop/world.js';
import { makeConfiguration, makeMessage } from '../../../support/raft/builders.js';

const GROUP = 7;

interface FakeReplica {
  group: number;
  id: number;
  suspect: string | null;
  configuration: Configuration;
  raft: { role: string; status: () => { followers: { id: number; configurationVersion: number }[] } };
}

class LifecycleUnderTest {
  readonly store = new MemoryLogStore((run) => run());
  readonly checkpoints = new MemoryCheckpointStore((run) => run());
  /** Callbacks that wait until the log is durable. They run at once unless a test holds them back. */
  readonly waiting: (() => void)[] = [];
  isDurable = true;
  readonly replicas = new Map<number, FakeReplica>();
  readonly reports: { group: number; members: GroupMembers }[] = [];
  readonly removed: number[] = [];
  readonly counted = new Counter();
  readonly sent: { node: number; message: Message }[] = [];
  /** The meta group's response, or null if it is unreachable. */
  state: MetaState | null = null;
  nowMs = 0;
  /**
   * The response from the group's leader, or null if there is no leader. Defaults to the members in the meta group's
   * state.
   */
  told: GroupMembers | null | undefined;
  asked = 0;
  readonly lifecycle: Lifecycle;

  /** `knownVersion` is the version of the group's configuration in this node's copy of the meta group's state. */
  constructor(public knownVersion = 1) {
    const host = {
      replica: (group: number) => this.replicas.get(group) ?? null,
      removeReplica: (group: number) => {
        this.removed.push(this.replicas.get(group)?.id ?? 0);
        this.replicas.delete(group);
      },
      sendTo: (node: number, _group: number, message: Message) => this.sent.push({ node, message }),
      whenDurable: (run: () => void) => void (this.isDurable ? run() : this.waiting.push(run)),
    };
    this.lifecycle = new Lifecycle({
      events: { record: () => undefined },
      firstState: EMPTY_META,
      onCreated: () => undefined,
      host: host as unknown as Host,
      store: this.store,
      checkpoints: this.checkpoints,
      clock: { monoMs: () => this.nowMs, wallMs: () => this.nowMs },
      logger: quietLogger,
      knownVersionOf: () => this.knownVersion,
      report: (group, members, done) => {
        this.reports.push({ group, members });
        done(this.state);
      },
      askGroup: (group, done) => {
        this.asked++;
        const members = this.state === null ? null : membersOf(this.state, group);
        done(this.told === undefined ? members : this.told);
      },
      recover: (recovered, done) => {
        this.add(recovered);
        done();
      },
      onRemoving: () => undefined,
      removed: this.counted,
    });
  }

  add({
    group,
    replica,
    configuration,
    suspect,
  }: Pick<RecoveredGroup, 'group' | 'replica' | 'configuration' | 'suspect'>) {
    const fake: FakeReplica = {
      group,
      id: replica,
      suspect,
      configuration,
      raft: { role: 'follower', status: () => ({ followers: [] }) },
    };
    this.replicas.set(group, fake);
    this.store.createGroup(group, replica);
    return fake;
  }

  addMember(id: number, configuration: Configuration, suspect: string | null = null): FakeReplica {
    return this.add({ group: GROUP, replica: id, configuration, suspect });
  }

  idHere(): number | undefined {
    return this.replicas.get(GROUP)?.id;
  }

  /** `commit` is the commit index in a heartbeat. */
  hear(
    to: number,
    type: 'append' | 'heartbeat' | 'vote' = 'heartbeat',
    configurationVersion = 5,
    commit = 0,
  ): void {
    const told = type === 'heartbeat' ? { commit } : {};
    this.lifecycle.onUnknownReplica(
      GROUP,
      makeMessage(type, { to, configurationVersion, term: 7, ...told }),
      3,
    );
  }

  poll(): void {
    this.nowMs += 2000;
    this.lifecycle.poll(this.nowMs);
  }

  knows(members: GroupMembers): void {
    this.state = {
      ...EMPTY_META,
      shards: [{ id: GROUP, firstSlot: 0, lastSlot: 1, initialClusterVersion: 1, ...members }],
    };
  }
}

const members = (configurationVersion: number, highestId: number, ids: readonly number[]): GroupMembers => ({
  configurationVersion,
  highestId,
  replicas: ids.map((replica) => ({ replica, node: replica, isLearner: false })),
});

function writeCheckpoint(checkpoints: MemoryCheckpointStore, group: number): void {
  let isRead = false;
  const next = (): Uint8Array | null => (isRead ? null : ((isRead = true), Uint8Array.of(1)));
  const meta = { group, index: 5, term: 1, configuration: NO_CONFIGURATION, timestampMs: 0, stateHash: '' };
  checkpoints.write(meta as never, { next, release: () => undefined }, () => undefined);
}

test('a replica that does not exist is created empty when its leader sends it a message', () => {
  const node = new LifecycleUnderTest();
  node.hear(4, 'vote');
  expect(node.idHere()).toBeUndefined();
  node.hear(4);
  expect(node.replicas.get(GROUP)).toMatchObject({ id: 4, configuration: NO_CONFIGURATION, suspect: null });
});

test('a removed replica stays until the meta group confirms the removal, and is then deleted permanently', () => {
  const node = new LifecycleUnderTest();
  const replica = node.addMember(2, makeConfiguration([1, 2, 3]));
  node.lifecycle.onRemoved(replica as unknown as Replica, 4);
  node.poll(); // the meta group can't be reached
  expect([node.idHere(), node.reports.length]).toEqual([2, 1]);
  node.knows(members(3, 4, [1, 3, 4])); // the meta group has an older configuration than the group
  node.poll();
  expect(node.idHere()).toBe(2);
  expect(node.counted.value).toBe(0);
  node.knows(members(4, 4, [1, 3, 4]));
  node.poll();
  expect(node.counted.value).toBe(1);
  expect([node.idHere(), node.removed, node.store.tombstoneOf(GROUP)]).toEqual([undefined, [2], 2]);
});

test('a replica that was removed while its node was down is found with the next map', () => {
  const node = new LifecycleUnderTest();
  node.addMember(4, makeConfiguration([1, 2, 3], { learners: [4] }));
  const state = (known: GroupMembers): MetaState => ({
    ...EMPTY_META,
    shards: [{ id: GROUP, firstSlot: 0, lastSlot: 1, initialClusterVersion: 1, ...known }],
  });
  // The configuration is no newer than the replica's own, so no query is needed.
  node.lifecycle.onMap(state(members(1, 4, [1, 2, 3])));
  node.lifecycle.onMap(state(members(2, 3, [1, 2, 3])));
  node.poll();
  expect(node.reports).toEqual([]);
  const removed = members(2, 4, [1, 2, 3]);
  node.knows(removed);
  node.lifecycle.onMap(state(removed));
  node.poll();
  expect([node.idHere(), node.removed]).toEqual([undefined, [4]]);
});

test('a replica that is missing only from the map stays until its leader confirms that it is no longer a member', () => {
  const node = new LifecycleUnderTest();
  node.addMember(2, makeConfiguration([1, 2, 3]));
  const known = members(4, 4, [1]);
  node.knows(known);
  const map = {
    ...EMPTY_META,
    shards: [{ id: GROUP, firstSlot: 0, lastSlot: 1, initialClusterVersion: 1, ...known }],
  };
  node.told = null; // the group has no leader
  node.lifecycle.onMap(map);
  node.poll();
  expect([node.idHere(), node.asked]).toEqual([2, 1]);
  node.told = members(3, 3, [1, 2, 3]); // the leader counts it as a member
  node.nowMs += 1_000;
  node.poll();
  node.nowMs += 500;
  node.poll();
  expect([node.idHere(), node.asked]).toEqual([2, 2]);
  // The leader was queried while it was still replacing the replica, so it is queried again soon.
  node.told = members(4, 4, [1, 3, 4]);
  node.nowMs += 1_000;
  node.poll();
  expect([node.idHere(), node.removed]).toEqual([undefined, [2]]);
});

test('a late message does not bring a removed replica back', () => {
  const node = new LifecycleUnderTest();
  const replica = node.addMember(2, makeConfiguration([1, 2, 3]));
  node.knows(members(4, 4, [1, 3, 4]));
  node.lifecycle.onRemoved(replica as unknown as Replica, 4);
  node.poll();
  for (const id of [1, 2]) for (const type of ['append', 'heartbeat'] as const) node.hear(id, type);
  expect(node.idHere()).toBeUndefined();
  node.hear(5);
  expect(node.idHere()).toBe(5);
});

test('a leader that still sends to a replica whose successor is gone as well is asked for another successor', () => {
  const node = new LifecycleUnderTest();
  node.store.createGroup(GROUP, 6);
  node.store.removeGroup(GROUP);
  node.hear(4, 'append');
  expect(node.sent).toEqual([]);
  node.hear(4);
  expect(node.sent).toMatchObject([{ node: 3, message: { type: 'suspect', from: 4 } }]);
  expect(node.idHere()).toBe(undefined);
});

test('a replica that a corrupt log may have held is not recreated, even if a new leader knows of no acknowledgement', () => {
  const node = new LifecycleUnderTest();
  node.store.lost = LostReplicas.afterNewLoss();
  node.hear(3);
  node.hear(3);
  expect(node.idHere()).toBe(undefined);
  const asked = { node: 3, message: { type: 'suspect', from: 3 } };
  expect(node.sent).toMatchObject([asked, asked]);
  node.hear(4);
  expect(node.idHere()).toBe(4);
});

test('a new replica that an outdated member reports as removed keeps its data, since the meta group doesn’t know it yet', () => {
  const node = new LifecycleUnderTest();
  const replica = node.addMember(9, NO_CONFIGURATION);
  node.lifecycle.onRemoved(replica as unknown as Replica, 6);
  node.knows(members(6, 8, [1, 2, 3]));
  node.poll();
  expect([node.idHere(), node.removed]).toEqual([9, []]);
});

test('a removal that the meta group does not confirm deletes nothing, and is asked about again', () => {
  const node = new LifecycleUnderTest();
  const replica = node.addMember(2, makeConfiguration([1, 2, 3]));
  node.lifecycle.onRemoved(replica as unknown as Replica, 4);
  node.knows({ ...firstMembers([1, 2, 3].map((id) => ({ replica: id, node: id }))) });
  for (let i = 0; i < 3; i++) node.poll();
  expect([node.idHere(), node.reports.length]).toEqual([2, 3]);
  expect(node.reports.every(({ members: asked }) => asked.configurationVersion === 0)).toBe(true);
});

test('a suspect replica is replaced only by a replica with a higher id', () => {
  const node = new LifecycleUnderTest();
  node.addMember(2, makeConfiguration([1, 2, 3]), 'a gap in the log');
  node.hear(2);
  node.hear(3);
  expect(node.idHere()).toBe(2);
  node.hear(4);
  expect([node.idHere(), node.removed]).toEqual([4, [2]]);
});

test('a suspect replica is not replaced by a replica that its own log names, since the disk lost that one too', () => {
  const node = new LifecycleUnderTest();
  const homes = [1, 2, 3, 4].map((id) => ({ replica: id, node: id === 4 ? 2 : id }));
  node.addMember(2, makeConfiguration([1, 2, 3], { learners: [4], highestId: 5, homes }), 'a gap in the log');
  node.hear(5);
  expect([node.idHere(), node.sent], 'one that was removed').toEqual([2, []]);
  node.hear(4);
  expect(node.idHere()).toBe(2);
  expect(node.sent).toEqual([
    { node: 3, message: expect.objectContaining({ type: 'suspect', from: 4, to: 2, term: 7 }) },
  ]);
  node.hear(6);
  expect([node.idHere(), node.removed]).toEqual([6, [2]]);
});

test('a replica that acknowledged entries before is not created again: its leader is asked for a successor', () => {
  const node = new LifecycleUnderTest();
  node.hear(4, 'heartbeat', 5, 1);
  node.hear(4, 'append');
  expect(node.idHere()).toBeUndefined();
  expect(node.sent.map(({ message: { type, from } }) => [type, from])).toEqual([['suspect', 4]]);
  const suspect = node.addMember(2, makeConfiguration([1, 2, 3]), 'a gap in the log');
  node.hear(4, 'heartbeat', 5, 1);
  expect([node.idHere(), node.sent.length]).toEqual([suspect.id, 2]);
});

test('a suspect replica that lost its own id is not replaced by any other replica', () => {
  const node = new LifecycleUnderTest();
  node.addMember(0, NO_CONFIGURATION, 'the replica id record is missing or corrupt');
  node.hear(2);
  expect(node.idHere()).toBe(0);
});

test('a healthy replica is replaced by a later one only after the meta group confirms its removal', () => {
  const node = new LifecycleUnderTest();
  node.addMember(2, makeConfiguration([1, 2, 3]));
  node.hear(5, 'append', 6);
  expect(node.idHere()).toBe(2);
  node.knows(members(6, 5, [1, 3, 5]));
  node.poll();
  expect(node.idHere()).toBeUndefined();
  node.hear(5, 'heartbeat', 6);
  expect(node.idHere()).toBe(5);
});

test('a leader reports its configuration once a majority of the voters has it', () => {
  const node = new LifecycleUnderTest(1);
  const configuration = makeConfiguration([1, 2, 3], { version: 4, learners: [5] });
  const replica = node.addMember(1, configuration);
  const followers = [
    { id: 2, configurationVersion: 3 },
    { id: 3, configurationVersion: 3 },
    { id: 5, configurationVersion: 4 },
  ];
  replica.raft = { role: 'leader', status: () => ({ followers }) };
  node.lifecycle.onConfiguration(replica as unknown as Replica);
  node.poll();
  expect(node.reports).toEqual([]);
  followers[0] = { id: 2, configurationVersion: 4 };
  node.poll();
  expect(node.reports).toHaveLength(1);
  expect(node.reports[0]?.members).toEqual({
    configurationVersion: 4,
    highestId: 5,
    replicas: [1, 2, 3, 5].map((id) => ({ replica: id, node: id, isLearner: id === 5 })),
  });
});

test('the checkpoints of a removed replica are deleted once its tombstone is durable, and not before', () => {
  const node = new LifecycleUnderTest();
  const replica = node.addMember(2, makeConfiguration([1, 2, 3]));
  for (const group of [GROUP, GROUP + 1]) writeCheckpoint(node.checkpoints, group);
  node.knows(members(4, 4, [1, 3, 4]));
  node.lifecycle.onRemoved(replica as unknown as Replica, 4);
  node.isDurable = false;
  node.poll();
  expect([node.idHere(), node.store.tombstoneOf(GROUP)]).toEqual([undefined, 2]);
  expect(node.checkpoints.files.size).toBe(2);
  for (const run of node.waiting) run();
  expect([...node.checkpoints.files.keys()].map((key) => Number.parseInt(key))).toEqual([GROUP + 1]);
  // The node also sends no more queries about the replica.
  const asked = node.reports.length;
  for (let i = 0; i < 3; i++) node.poll();
  expect(node.reports.length).toBe(asked);
});

test('the next start deletes files that a crash left from removed replicas, and no other files', () => {
  const node = new LifecycleUnderTest();
  const [removed, bornAgain, seated] = [GROUP, GROUP + 1, GROUP + 2];
  const tombstones = node.store.recovered.tombstones as Map<number, number>;
  for (const group of [removed, bornAgain, seated]) tombstones.set(group, 2);
  node.add({ group: bornAgain, replica: 5, configuration: NO_CONFIGURATION, suspect: null });
  for (const group of [removed, bornAgain, seated, GROUP + 3]) writeCheckpoint(node.checkpoints, group);
  const [shard] = makeState(1).shards;
  const shards = [{ ...must(shard, 'shard'), id: seated, ...firstMembers([{ replica: 3, node: 1 }]) }];
  node.lifecycle.removeLeftovers({ ...EMPTY_META, shards }, 1);
  const left = [...node.checkpoints.files.keys()].map((key) => Number.parseInt(key));
  expect(left).toEqual([bornAgain, seated, GROUP + 3]);
});

test("a new log in an old directory deletes a retired shard's checkpoints, which would block a key change", () => {
  const node = new LifecycleUnderTest();
  for (const group of [2, 3]) writeCheckpoint(node.checkpoints, group);
  node.lifecycle.removeLeftovers({ ...EMPTY_META, nextShardId: 3 }, 1);
  expect([...node.checkpoints.files.keys()].map((key) => Number.parseInt(key))).toEqual([3]);
});

test('a lost report is repeated until the meta group knows the change, even by a later leader', () => {
  const configuration = makeConfiguration([1, 2, 3], { version: 4, learners: [5] });
  const nodes = [new LifecycleUnderTest(3), new LifecycleUnderTest(3)];
  const lead = (node: LifecycleUnderTest): FakeReplica => {
    const replica = node.addMember(1, configuration);
    const followers = [2, 3].map((id) => ({ id, configurationVersion: 4 }));
    replica.raft = { role: 'leader', status: () => ({ followers }) };
    node.lifecycle.onConfiguration(replica as unknown as Replica);
    return replica;
  };
  const [first, second] = nodes as [LifecycleUnderTest, LifecycleUnderTest];
  const old = lead(first);
  for (let i = 0; i < 3; i++) first.poll(); // the meta group responds to none of them
  expect(first.reports.map((report) => report.members.configurationVersion)).toEqual([4, 4, 4]);
  old.raft = { role: 'follower', status: () => ({ followers: [] }) };
  first.poll();
  expect(first.reports).toHaveLength(3);
  lead(second);
  second.poll();
  second.poll();
  expect(second.reports).toHaveLength(2);
  second.knownVersion = 4; // the report arrived, and this node has the new state
  for (let i = 0; i < 3; i++) second.poll();
  expect(second.reports).toHaveLength(2);
});
