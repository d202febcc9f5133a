/**
 * Scenarios in which a follower gives up some of a connection's reads (docs/design/reads.md#order). Replies
 * show a wrong order only if a write commits in between, so most of these check the order in which the replicas run the reads.
 */
import assert from 'node:assert/strict';

import { ANY_STALENESS_MS, ByteWriter, Consistency, must } from '../../../src/foundation/base/index.js';
import { readFlags } from '../../../src/replication/group/index.js';
import { Request } from '../../../src/server/gateway/index.js';
import { Dispatcher } from '../../../src/server/gateway/routing/dispatcher.js';
import { encodeReadRange } from '../../../src/shard/kv/index.js';
import { getCommand, RecordingSink, setCommand } from '../../support/loop/commands.js';
import type { Machine } from '../world/cluster.js';
import { forwardsOf } from './follower-world.js';
import { ROUND_TRIP_MS } from './read-world.js';
import { holdBack, Stage } from './stage.js';

/** A follower has a read index after this time, and hasn't given up on its entries yet. */
const CONFIRMED_MS = ROUND_TRIP_MS + 0.5;

/** Records the reads of the keys first and second. A read of the key poison throws at the follower. */
class OrderStage extends Stage {
  private readonly runs: string[] = [];

  constructor(seed: number, options?: ConstructorParameters<typeof Stage>[2]) {
    super(seed, 'quorum', options);
    const { world, follower } = this;
    world.checkers.allowsMachineFailures = true;
    this.setUp('MSET first 0 second 0');
    for (const machine of world.cluster.machines) {
      const kv = world.kvOf(machine);
      const read = kv.read.bind(kv);
      kv.read = (bytes, start, end, ...rest) => {
        const [key = ''] = /first|second|poison/.exec(Buffer.from(bytes.slice(start, end)).toString()) ?? [];
        if (key === 'poison' && machine === follower) throw new TypeError('planted bug');
        const status = read(bytes, start, end, ...rest);
        if (status === 'done') this.runs.push(key);
        return status;
      };
    }
  }

  /** Also records the reads that go through the log, as this node applies them. */
  recordEntriesAt(machine: Machine): void {
    const kv = this.world.kvOf(machine);
    const apply = kv.apply.bind(kv);
    kv.apply = (index, term, data, results) => {
      this.runs.push(
        ...(Buffer.from(data)
          .toString()
          .match(/first|second/g) ?? []),
      );
      apply(index, term, data, results);
    };
  }

  /** From now on, a read of first waits at the follower. Returns a function that lets the follower apply entries again. */
  hangBeforeWrite(): () => void {
    const resume = this.world.hang(this.follower);
    this.writer.ask('SET first 1');
    return resume;
  }

  sendThenRun(command: string, durationMs: number): void {
    this.reader.send([command]);
    this.world.run(durationMs);
  }

  expectOrder(): void {
    const order = (): string[] => this.runs.filter((key) => key === 'first' || key === 'second');
    this.world.stepUntil('both reads', 5000, () => order().length >= 2);
    assert.deepEqual(order(), ['first', 'second'], "a read ran before its connection's earlier read");
  }
}

function inOrder(scenario: (stage: OrderStage) => void): (seed: number) => void {
  return (seed) => {
    const stage = new OrderStage(seed);
    scenario(stage);
    stage.expectOrder();
  };
}

// ---- read indexes that don't arrive ----

function lostReadIndex(stage: OrderStage): void {
  const replies = holdBack(stage.world.raftOf(stage.follower), 'read_reply');
  stage.sendThenRun('GET first', CONFIRMED_MS);
  replies.end();
  stage.sendThenRun('GET second', 0);
}

function abortedReadIndex(stage: OrderStage): void {
  const raft = stage.world.raftOf(stage.follower);
  stage.hangBeforeWrite();
  stage.sendThenRun('GET first', CONFIRMED_MS);
  stage.sendThenRun('GET second', 0.3);
  raft.onUnreachable(raft.leader);
}

function tooManyReadIndexes(stage: OrderStage): void {
  const raft = stage.world.raftOf(stage.follower);
  stage.hangBeforeWrite();
  stage.sendThenRun('GET first', CONFIRMED_MS);
  raft.readIndex = () => ({ kind: 'dropped', reason: 'overloaded', leader: raft.leader });
  stage.sendThenRun('GET second', 0);
}

// ---- replicas that stop serving reads ----

/** Another connection's read throws in the second read's batch, while the first read waits in an earlier one. */
function throwBehindWaiting(stage: OrderStage): void {
  const other = stage.world.connect(stage.follower);
  stage.hangBeforeWrite();
  stage.sendThenRun('GET first', 1);
  other.send(['GET poison']);
  stage.reader.send(['GET second']);
}

/** All three reads are in one batch. The first one has just been split off to wait. */
function throwBetweenReads(stage: OrderStage): void {
  const [client, other] = [new InnerClient(stage), new InnerClient(stage)];
  stage.hangBeforeWrite();
  client.submit(1, getCommand('first'));
  other.submit(1, getCommand('poison'));
  client.submit(2, getCommand('second'));
}

/** The first read has its read index and the second one hasn't, until the caller stops the replica's reads. */
function strandReads(stage: OrderStage): void {
  const raft = stage.world.raftOf(stage.follower);
  // The follower seems so far from its leader that it gives no read up for being late.
  Object.defineProperty(raft, 'roundTripMs', { value: 1000 });
  stage.sendThenRun('GET first', CONFIRMED_MS);
  holdBack(raft, 'read_reply');
  stage.sendThenRun('GET second', 1);
}

function applyThrows(stage: OrderStage): void {
  const resume = stage.hangBeforeWrite();
  strandReads(stage);
  stage.world.kvOf(stage.follower).apply = () => {
    throw new TypeError('planted bug');
  };
  resume();
}

function snapshotArrives(seed: number): void {
  const stage = new OrderStage(seed, { checkpointEntries: 20 });
  const { world, follower, writer } = stage;
  const raft = world.raftOf(follower);
  const snapshots = holdBack(raft, 'snapshot');
  holdBack(raft, 'append');
  while (snapshots.held.length === 0) writer.ask('INCR first');
  strandReads(stage);
  snapshots.end();
  raft.step(must(snapshots.held[0], 'a snapshot'));
  stage.expectOrder();
}

// ---- reads behind reads at the leader ----

/** A read on another shard finishes while the second read waits for the first one, which is at the leader. */
function otherShardReplies(seed: number): void {
  const { world, follower, writer, reader } = new Stage(seed, 'quorum', { shards: 2 });
  writer.ask('SET b 0');
  // Otherwise the connection would use one shard at a time.
  reader.ask('CLIENT NO-ORDER ON');
  // Only the leader knows idle times. The follower gets its read indexes without rounds, but the leader doesn't.
  const rounds = world.leader.rafts.map((raft) => holdBack(raft, 'read_round_response'));
  const before = forwardsOf(follower);
  reader.send(['OBJECT IDLETIME b']);
  world.stepUntil('it is forwarded', 1000, () => forwardsOf(follower) > before);
  const replies = reader.begin('GET b', 'GET a');
  world.run(10);
  writer.ask('SET b 1');
  for (const { end } of rounds) end();
  assert.equal(replies()[0], '1', "a read ran before its connection's read at the leader");
}

/**
 * The route to the new leader waits for the old one's response to a write. The first read joins that route while the
 * follower knows no leader, and the second one is recalled once it does.
 */
function leaderChanges(stage: OrderStage): void {
  const { world, follower, reader } = stage;
  const next = world.followers.find((each) => each !== follower) as Machine;
  const [raft, nextRaft] = [world.raftOf(follower), world.raftOf(next)];
  const [stuck, held, writer] = [world.connect(follower), world.connect(follower), world.connect(next)];
  stage.recordEntriesAt(next);
  world.cluster.pause(world.leader);
  stuck.send(['INCR other']);
  raft.loseLeader(100);
  nextRaft.loseLeader(1);
  world.stepUntil('a new leader', 5000, () => nextRaft.leaderReady);
  held.send(['INCR other']);
  world.run(1.5);
  raft.loseLeader(100);
  stage.sendThenRun('GET first', 0.1);
  writer.send(['INCR other']);
  world.stepUntil('it follows again', 5, () => raft.leader !== 0);
  reader.send(['GET second', 'INCR other']);
}

// ---- clients inside the node ----

/** A client of the follower's gateway. Unlike a connection, it can submit a command while it handles a result. */
class InnerClient extends RecordingSink {
  private readonly dispatcher: Dispatcher;

  constructor(private readonly stage: Stage) {
    super();
    const original = Object.getOwnPropertyDescriptor(Dispatcher.prototype, 'submit') as PropertyDescriptor;
    const found: Dispatcher[] = [];
    Dispatcher.prototype.submit = function (this: Dispatcher, client, request) {
      Object.defineProperty(Dispatcher.prototype, 'submit', original);
      found.push(this);
      this.submit(client, request);
    };
    stage.reader.ask('GET b');
    this.dispatcher = must(found[0], 'a dispatcher');
  }

  submit(token: number, command: Uint8Array, { withinMs = 1000, flags = 0 } = {}): void {
    const deadline = this.stage.follower.clock.monoMs() + withinMs;
    const request = new Request().reset(command, 0, command.length, token, deadline).toSlot(0);
    request.flags = flags;
    this.dispatcher.submit(this, request);
  }
}

/** The result of one read leads to a write, while the next read is still in the running batch. */
function writeOnResult(seed: number): void {
  const stage = new OrderStage(seed);
  const client = new InnerClient(stage);
  stage.hangBeforeWrite();
  client.onLine = (line) => line.startsWith('1:') && client.submit(3, setCommand('first', 'later'));
  client.submit(1, getCommand('b'));
  client.submit(2, getCommand('first'));
  stage.world.run(100);
  assert.ok(client.lines.includes('2: "1"'), `a write overtook its client's read: ${client.lines.join()}`);
}

/** A write recalls an overdue read. If that read failed now, its client could submit a write ahead of its other reads. */
function overdueRecall(seed: number): void {
  const stage = new OrderStage(seed);
  const client = new InnerClient(stage);
  client.submit(1, getCommand('first'), { withinMs: 0.5 });
  stage.world.run(1);
  client.submit(2, setCommand('first', 'later'));
  assert.deepEqual(client.lines, [], 'a recall produced a reply');
}

/** A stale read keeps no order, so it stays at the follower while its client's linearizable read waits there. */
function staleBehindWaiting(seed: number): void {
  const stage = new OrderStage(seed);
  const client = new InnerClient(stage);
  stage.hangBeforeWrite();
  client.submit(1, getCommand('first'));
  stage.world.run(CONFIRMED_MS);
  client.submit(2, getCommand('first'), { flags: readFlags(Consistency.stale, ANY_STALENESS_MS) });
  stage.world.run(100);
  assert.deepEqual(client.lines.toSorted(), ['1: "1"', '2: "0"'], 'a stale read went to the leader');
}

/** Any later piece of a copy may have to go to the leader, so only the leader keeps a collection's version. */
function keptVersion(seed: number): void {
  const stage = new Stage(seed, 'quorum');
  const client = new InnerClient(stage);
  const before = forwardsOf(stage.follower);
  for (const keepsVersion of [true, false]) {
    const w = new ByteWriter();
    const range = { rangeOffset: 0, rangeLength: 1, elementIndex: 0 };
    encodeReadRange(w, Buffer.from('a'), { ...range, keptVersion: keepsVersion ? 0 : 1, keepsVersion });
    client.submit(1, w.take());
    stage.world.run(20);
  }
  assert.equal(forwardsOf(stage.follower) - before, 2, 'a follower served a kept version');
}

export const ORDER_SCENARIOS = {
  lostReadIndex: inOrder(lostReadIndex),
  abortedReadIndex: inOrder(abortedReadIndex),
  tooManyReadIndexes: inOrder(tooManyReadIndexes),
  throwBehindWaiting: inOrder(throwBehindWaiting),
  throwBetweenReads: inOrder(throwBetweenReads),
  applyThrows: inOrder(applyThrows),
  snapshotArrives,
  otherShardReplies,
  leaderChanges: inOrder(leaderChanges),
  writeOnResult,
  overdueRecall,
  staleBehindWaiting,
  keptVersion,
};
