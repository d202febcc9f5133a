/** A cluster of three shards, with keys in each, that can stop a cross-shard transaction at a chosen step. */
import assert from 'node:assert/strict';
import { must } from '../../../src/foundation/base/index.js';
import { multi, type RespRequest } from '../../../chaos/workloads/workload.js';
import { askRedis, sendRedis } from '../clients/resp-call.js';
import { keysOf } from '../clients/shard-keys.js';
import type { Machine } from '../world/cluster.js';
import { CacheWorld } from '../worlds/cache-world.js';
import { whatIsUnfinished } from './cross-shard-clients.js';

export const SHARDS = 3;
export const [PARTICIPANT, PRIMARY] = [1, 3];
export const [A, NEAR_A] = keysOf(PARTICIPANT, SHARDS, 2) as [string, string];
export const [B] = keysOf(2, SHARDS, 1) as [string];
export const [C] = keysOf(PRIMARY, SHARDS, 1) as [string];
export const INCREMENT = multi(['INCR', A], ['INCR', C]);
export const STEPS = ['prepared', 'decided', 'finished'] as const;

export class TransactionWorld extends CacheWorld {
  constructor(seed: number, nodes = 3, requestTimeoutMs = 2_000) {
    super({ shards: SHARDS, seed, nodes, requestTimeoutMs });
  }

  /** A node that leads neither the participant nor the primary shard. */
  get bystander(): Machine {
    const leaders = [PARTICIPANT, PRIMARY].map((group) => this.leaderOf(group));
    return must(
      this.cluster.machines.find((machine) => machine.life !== null && !leaders.includes(machine)),
      'bystander',
    );
  }

  get isLocked(): boolean {
    return (this.checkers.owners.of(PARTICIPANT)?.preparedParts ?? 0) > 0;
  }

  /** Sends the request, and runs until the first replica has applied this step. Returns a function that waits for the replies. */
  sendUntil(coordinator: Machine, request: RespRequest, step: (typeof STEPS)[number]): () => string[] {
    const replies = sendRedis(this, coordinator, request);
    const isDecided = (): boolean => (this.checkers.owners.of(PRIMARY)?.commitRecords ?? 0) > 0;
    this.stepUntil('prepared', 1_000, () => this.isLocked);
    if (step !== 'prepared') this.stepUntil('decided', 1_000, isDecided);
    if (step === 'finished') this.stepUntil('finished', 1_000, () => !this.isLocked);
    return replies;
  }

  /**
   * In a five-node cluster, moves replicas so that the participant shares only one node with the shards in `apart`,
   * and all nodes with any other shard. Returns each side's remaining nodes.
   */
  separate(apart = [2, PRIMARY]): { participantOnly: Machine[]; primaryOnly: Machine[] } {
    const nodesOf = (group: number): number[] => this.shard(group).replicas.map(({ node }) => node);
    this.set('rebalance', 'manual');
    this.settle(({ shards }) => shards[0]?.replicas.length === 5);
    const [common = 0, ...own] = nodesOf(PARTICIPANT);
    const others = [1, 2, 3, 4, 5].filter((node) => node !== common && !own.includes(node));
    for (const group of [2, PRIMARY]) {
      const [left, joined] = apart.includes(group) ? [own, others] : [others, own];
      for (const from of nodesOf(group).filter((node) => left.includes(node))) {
        const to = must(
          [common, ...joined].find((node) => !nodesOf(group).includes(node)),
          'node',
        );
        this.manage({ action: 'migrate', group, from, to });
        this.settle(() => true);
      }
    }
    const machinesOf = (nodes: number[]): Machine[] => nodes.map((node) => this.machineOf(node));
    return { participantOnly: machinesOf(own), primaryOnly: machinesOf(others) };
  }

  untilFinished(msMax = 30_000): void {
    const endMs = this.loop.now() + msMax;
    while (this.loop.now() < endMs && whatIsUnfinished(this.checkers) !== null) this.run(20);
    assert.equal(whatIsUnfinished(this.checkers), null);
  }

  restart(...machines: Machine[]): void {
    for (const machine of machines) this.cluster.start(machine);
    this.until('ready', 30_000, () => (this.cluster.ready ? null : 'not ready'));
  }

  /** Reads A and C with separate commands, so that no transaction hides a difference. */
  counts(): number[] {
    return [A, C].map((key) => Number(askRedis(this, this.leaderOf(PARTICIPANT), ['INCRBY', key, '0'])));
  }

  /** Whether any transaction was aborted by a `resolve`. */
  get hasRaisedFloor(): boolean {
    return this.cluster.machines.some(({ life }) => life?.kvs.some((kv) => kv.transactions.floor > 0));
  }
}
