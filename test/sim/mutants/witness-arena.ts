/**
 * Scripted scenarios for witnessed reads (docs/decisions/0101-fewer-rounds.md), on complete nodes. In each scenario, a
 * leader has been deposed without knowing it, and its successor has overwritten a key. A node whose replica must not
 * count as a witness then forwards a read of that key to the old leader. Random runs rarely reach this state, because a
 * partitioned leader soon steps down. Here, the leader's clock runs slowly, which must not affect reads without a
 * lease.
 */
import assert from 'node:assert/strict';

import { must, Prng } from '../../../src/base/index.js';
import type { ReplicaStatus } from '../../../src/membership/node-status.js';
import { encodeRequest, RespReplies, type RespReply } from '../clients/resp-replies.js';
import type { Machine } from '../world/cluster.js';
import { SimDisk } from '../world/disk.js';
import { PlainWorld } from '../worlds/plain-world.js';

const GROUP = 1;
const SLOW_RATE = 0.02;
/** After this long, every node has stored its leader hints, and uses them after a restart. */
const HINTS_STORED_MS = 6000;
const WAIT_MS_MAX = 10_000;
const WATERMARK = '/data/WATERMARK';

export class WitnessViolation extends Error {
  override readonly name = 'WitnessViolation';
  readonly rule = 'linearizability';
}

/** A cluster with one shard, whose key has the value `old`. */
class Stage {
  readonly world: PlainWorld;
  readonly oldLeader: Machine;
  readonly others: readonly Machine[];

  constructor(seed: number, nodes: number, replicas: number) {
    this.world = new PlainWorld(1, seed, { nodes, replicas, reads: 'quorum' });
    this.world.run(HINTS_STORED_MS);
    this.oldLeader = this.world.leaderOf(GROUP);
    this.others = this.world.cluster.machines.filter((machine) => machine !== this.oldLeader);
    this.write(this.oldLeader, 'old');
  }

  replicaOn(machine: Machine): ReplicaStatus | undefined {
    return this.world.cluster.status(machine)?.replicas.find(({ group }) => group === GROUP);
  }

  /**
   * Isolates the old leader and its companions. The other nodes elect a new leader and write `new`. Returns the new
   * leader.
   */
  depose(...companions: Machine[]): Machine {
    const { world } = this;
    const minority = [this.oldLeader, ...companions];
    const majority = this.others.filter((machine) => !minority.includes(machine));
    for (const machine of minority) {
      machine.clock.setRate(SLOW_RATE);
      for (const other of majority) world.network.cut(machine.nodeId, other.nodeId);
    }
    const newLeader = () => majority.find((machine) => this.replicaOn(machine)?.role === 'leader');
    world.until('a new leader', WAIT_MS_MAX, () => (newLeader() ? null : 'none'));
    const leader = must(newLeader(), 'new leader');
    this.write(leader, 'new');
    return leader;
  }

  /** Kills both nodes of the majority, and restarts the follower, which can then reach only the old leader. */
  restartAlone(follower: Machine, disk = follower.disk): void {
    const { world } = this;
    for (const machine of this.others) world.cluster.crash(machine, 'kill');
    follower.disk = disk;
    world.network.heal();
    world.cluster.start(follower);
    world.until('restarted', WAIT_MS_MAX, () => (this.replicaOn(follower) ? null : 'no replica'));
    world.run(50);
  }

  /** Reads the key through this node. The read may fail, but it must not return the old value. */
  checkRead(via: Machine): void {
    const { world, oldLeader } = this;
    let hasArrived = false;
    for (const raft of oldLeader.rafts) {
      const isConfirmedBy = raft.isConfirmedBy.bind(raft);
      raft.isConfirmedBy = (witness, term) => {
        hasArrived ||= raft.leaderReady;
        return isConfirmedBy(witness, term);
      };
    }
    const replies = this.send(via, 'GET', 'key');
    world.stepUntil('the read arrives while the old leader still leads', WAIT_MS_MAX, () => hasArrived);
    world.run(100);

    world.network.heal();
    for (const machine of world.cluster.machines) {
      machine.clock.setRate(0);
      world.cluster.start(machine);
    }
    const reply = this.waitFor(replies);
    if (reply.kind === 'bulk' && reply.text !== 'new')
      throw new WitnessViolation(`a read returned ${reply.text} after the write of new was acknowledged`);
    assert.equal(world.cluster.failure, null);
  }

  private write(via: Machine, value: string): void {
    assert.deepEqual(this.waitFor(this.send(via, 'SET', 'key', value)), { kind: 'status', text: 'OK' });
  }

  private send(via: Machine, ...command: string[]): RespReply[] {
    const { network, loop } = this.world;
    const parser = new RespReplies();
    const replies: RespReply[] = [];
    const stream = network.connectStream(loop.owner(), via.settings.resp[0]?.address ?? '', {
      onData: (bytes) => void replies.push(...parser.push(bytes)),
      onDrain: () => undefined,
      onClose: () => undefined,
    });
    stream.write(encodeRequest(command));
    return replies;
  }

  private waitFor(replies: readonly RespReply[]): RespReply {
    this.world.stepUntil('a reply', WAIT_MS_MAX, () => replies.length > 0);
    return must(replies[0], 'reply');
  }
}

/** The witness has voted for the new leader, but a restart made it forget who that is. */
function laterTerm(seed: number): void {
  const stage = new Stage(seed, 3, 3);
  const leader = stage.depose();
  const witness = must(
    stage.others.find((machine) => machine !== leader),
    'follower',
  );
  stage.restartAlone(witness);
  stage.checkRead(witness);
}

/** The witness still follows the old leader, but the other three voters are a quorum. */
function fiveVoters(seed: number): void {
  const stage = new Stage(seed, 5, 5);
  const witness = must(stage.others[0], 'follower');
  stage.depose(witness);
  stage.checkRead(witness);
}

/** The witness still follows the old leader, but the election didn't need its vote. */
function learner(seed: number): void {
  const stage = new Stage(seed, 4, 3);
  const { world, others } = stage;
  const from = must(
    others.find((machine) => stage.replicaOn(machine)),
    'follower',
  );
  const witness = must(
    others.find((machine) => !stage.replicaOn(machine)),
    'node without a replica',
  );
  const move = { action: 'migrate', group: GROUP, from: from.nodeId, to: witness.nodeId } as const;
  world.cluster.call(from, 'manage', { ...move, dryRun: false, forwarded: false }, () => undefined);
  world.stepUntil('a learner', WAIT_MS_MAX, () =>
    witness.rafts.some(
      ({ id, configuration, leader }) => leader !== 0 && configuration.learners.includes(id),
    ),
  );
  stage.depose(witness);
  stage.checkRead(witness);
}

/** The witness has voted for the new leader, but its disk lost that vote, so it is back in the old leader's term. */
function suspect(seed: number): void {
  const stage = new Stage(seed, 3, 3);
  const { world, others, oldLeader } = stage;
  const copies = others.map((machine) => {
    const copy = new SimDisk(world.loop, new Prng(seed), { name: `old disk ${machine.name}` });
    machine.disk.copyTo(copy);
    return { witness: machine, copy };
  });
  const leader = stage.depose();
  const { witness, copy } = must(
    copies.find((one) => one.witness !== leader),
    'follower',
  );
  // Only the watermark is up to date, which is how the node notices the loss.
  world.run(100);
  copy.overwriteFile(WATERMARK, 0, must(witness.disk.fileBytes(WATERMARK), 'watermark'));
  witness.isDamaged = true;
  stage.restartAlone(witness, copy);
  assert.notEqual(stage.replicaOn(witness)?.suspect, null);
  assert.equal(stage.replicaOn(witness)?.term, stage.replicaOn(oldLeader)?.term);
  stage.checkRead(witness);
}

export const WITNESS_SCENARIOS = { laterTerm, fiveVoters, learner, suspect };
export type WitnessScenario = keyof typeof WITNESS_SCENARIOS;
