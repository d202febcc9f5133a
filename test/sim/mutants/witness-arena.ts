/**
 * Scripted scenarios for witnessed reads (docs/design/reads.md#linearizable-reads), on complete nodes. In each scenario, a
 * leader has been deposed without knowing it, and its successor has overwritten a key. A node whose replica must not
 * count as a witness then asks the old leader for a read index. Random runs rarely reach this state, because a
 * partitioned leader soon steps down. Here, the leader's clock runs slowly, which must not affect reads without a
 * lease.
 */
import assert from 'node:assert/strict';

import { must } from '../../../src/foundation/base/index.js';
import type { ReplicaStatus } from '../../../src/cluster/membership/node-status.js';
import { encodeRequest, RespReplies, type RespReply } from '../clients/resp-replies.js';
import type { Machine } from '../world/cluster.js';
import { PlainWorld } from '../worlds/plain-world.js';

const GROUP = 1;
const SLOW_RATE = 0.02;
const WAIT_MS_MAX = 10_000;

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
    this.oldLeader = this.world.leaderOf(GROUP);
    this.others = this.world.cluster.machines.filter((machine) => machine !== this.oldLeader);
    this.write(this.oldLeader, 'old');
  }

  replicaOn(machine: Machine): ReplicaStatus | undefined {
    return this.world.cluster.status(machine)?.replicas.find(({ group }) => group === GROUP);
  }

  /** Isolates the old leader and its companions. The other nodes elect a new leader and write `new`. */
  depose(...companions: Machine[]): void {
    const { world } = this;
    const minority = [this.oldLeader, ...companions];
    const majority = this.others.filter((machine) => !minority.includes(machine));
    for (const machine of minority) {
      machine.clock.setRate(SLOW_RATE);
      for (const other of majority) world.network.cut(machine.nodeId, other.nodeId);
    }
    const newLeader = () => majority.find((machine) => this.replicaOn(machine)?.role === 'leader');
    world.until('a new leader', WAIT_MS_MAX, () => (newLeader() ? null : 'none'));
    this.write(must(newLeader(), 'new leader'), 'new');
  }

  /** Reads the key through this node. The read may fail, but it must not return the old value. */
  checkRead(via: Machine): void {
    const { world, oldLeader } = this;
    let hasArrived = false;
    for (const raft of oldLeader.rafts) {
      const step = raft.step.bind(raft);
      raft.step = (message) => {
        hasArrived ||= message.type === 'read_request' && raft.leaderReady;
        return step(message);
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

export const WITNESS_SCENARIOS = { fiveVoters, learner };
export type WitnessScenario = keyof typeof WITNESS_SCENARIOS;
