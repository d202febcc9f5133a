/**
 * A ready cluster of real nodes (three by default) in simulated time, with no faults unless a test injects some. Its
 * helpers administer the cluster through control calls, send Redis commands, and run writers that must see no
 * disruption.
 */
import assert from 'node:assert/strict';

import { must, Prng } from '../../../src/foundation/base/index.js';
import { isPlanFinished, type Plan } from '../../../src/cluster/meta/index.js';
import type {
  AdminRequest,
  ClusterResponse,
  ManageResponse,
  ShardInfo,
} from '../../../src/foundation/ports/index.js';
import { IncrementingWriter } from '../clients/incrementing-writer.js';
import { encodeRequest, RespReplies } from '../clients/resp-replies.js';
import { SafetyCheckers } from '../checks/checkers.js';
import { currentStep, type Step } from '../slot-migrations/steps.js';
import { merging, movingSlots, splitting } from '../slot-migrations/requests.js';
import { nodeUnderTest } from './node-under-test.js';
import { Orphans } from '../checks/orphans.js';
import { SimCluster, type ClusterOptions, type CreateSimNode, type Machine } from '../world/cluster.js';
import { SimLoop } from '../world/loop.js';
import { SimNetwork, type SimNetworkOptions } from '../world/network.js';

const POLL_MS = 20;
const SETTLED_MS = 60_000;

export class PlainWorld {
  readonly loop = new SimLoop();
  readonly checkers = new SafetyCheckers(this.loop);
  readonly network: SimNetwork;
  readonly cluster: SimCluster;
  readonly writers: IncrementingWriter[] = [];

  constructor(
    shards: number,
    seed: number,
    options: {
      readonly network?: Partial<SimNetworkOptions>;
      readonly reads?: 'lease' | 'quorum';
      readonly nodes?: number;
      readonly replicas?: number;
      readonly zones?: number;
      readonly sync?: boolean;
      readonly checkpointEntries?: number;
      readonly compressedBytesMin?: number;
      readonly requestTimeoutMs?: number;
      readonly feed?: ClusterOptions['feed'];
      readonly moreListeners?: ClusterOptions['moreListeners'];
      /** Creates the nodes, for tests that run builds other than the current one. */
      readonly createNode?: CreateSimNode;
      /** Starts the nodes, but leaves creating the cluster to the test. */
      readonly skipsBootstrap?: boolean;
    } = {},
  ) {
    const prng = new Prng(seed);
    this.network = new SimNetwork(this.loop, prng.stream('network'), options.network ?? {});
    this.cluster = new SimCluster(
      this.loop,
      this.network,
      prng.stream('nodes'),
      options.createNode ?? nodeUnderTest(null),
      this.checkers,
      {
        nodes: options.nodes ?? 3,
        shards,
        replicas: options.replicas ?? Math.min(3, options.nodes ?? 3),
        zones: options.zones,
        requestTimeoutMs: options.requestTimeoutMs,
        checkpointEntries: options.checkpointEntries ?? 1000,
        checkpointBytes: 1 << 20,
        inflightBytesMax: 64 << 20,
        print: null,
        sync: options.sync ?? true,
        compressedBytesMin: options.compressedBytesMin ?? 0,
        feed: options.feed,
        moreListeners: options.moreListeners,
        ...(options.reads === undefined ? null : { reads: options.reads }),
      },
    );
    this.cluster.truth = this.checkers.truth;
    this.cluster.onRestart = (node) => this.checkers.onRestart(node);
    const { loop, cluster, network, checkers } = this;
    const orphans = new Orphans({ loop, cluster, network, truth: checkers.truth });
    loop.afterEvent = () => {
      checkers.check();
      orphans.check();
    };
    let founded = false;
    for (const machine of this.cluster.machines) this.cluster.start(machine);
    if (options.skipsBootstrap === true) return;
    this.cluster.init(() => {
      founded = true;
    });
    this.until('born', 60_000, () => (founded && this.cluster.ready ? null : 'not ready'));
  }

  /** Runs until `missing` returns null. Returns the elapsed time in simulated milliseconds. */
  until(what: string, msMax: number, missing: () => string | null): number {
    const beginMs = this.loop.now();
    for (;;) {
      const why = missing();
      if (why === null) return this.loop.now() - beginMs;
      if (this.loop.now() > beginMs + msMax) throw new Error(`${what}: not within ${msMax} ms: ${why}`);
      this.loop.runUntil(this.loop.now() + POLL_MS);
    }
  }

  run(ms: number): void {
    this.loop.runUntil(this.loop.now() + ms);
  }

  leaderOf(group: number): Machine {
    const [machine] = this.cluster.leaders(group);
    if (machine === undefined) throw new Error(`group ${group} is not led`);
    return machine;
  }

  hasReplica(machine: Machine, shard = 1): boolean {
    const replicas = this.checkers.truth.state?.shards.find(({ id }) => id === shard)?.replicas ?? [];
    return replicas.some(({ node }) => node === machine.nodeId);
  }

  /** Starts one writer per machine, each with its own key. */
  write(restMs?: () => number): void {
    this.cluster.addresses.forEach((_, i) => this.writeTo(i, `key-${i}`, restMs));
  }

  /** Adds a writer on the machine at index `place`. */
  writeTo(place: number, key: string, restMs?: () => number): void {
    this.writers.push(new IncrementingWriter(this, this.cluster.addresses[place] ?? '', key, restMs));
  }

  /** A pace for writers: at full rate while a plan is open, and slowly while the cluster only waits. */
  readonly restBetweenPlans = (): number =>
    this.checkers.truth.state?.plans.every(isPlanFinished) === true ? 30 : 0;

  /** The coordinator's view of the cluster, queried through any machine. Null while there is no coordinator. */
  look(): ClusterResponse | null {
    let view: ClusterResponse | null = null;
    const machine = this.cluster.machines.find(({ life }) => life !== null);
    if (machine === undefined) return null;
    this.cluster.call(
      machine,
      'cluster',
      { forwarded: false, noWait: true },
      (_, response) => (view = response),
    );
    this.run(20);
    return view;
  }

  /** Returns the response, or the rejection message. */
  manage(adminRequest: AdminRequest, isDryRun = false): ManageResponse | string {
    let reply: ManageResponse | string = 'no answer';
    const machine = this.cluster.machines.find(({ life }) => life !== null) as Machine;
    const request = { ...adminRequest, dryRun: isDryRun, forwarded: false };
    this.cluster.call(machine, 'manage', request, (failure, response) => {
      reply = response ?? `${failure?.code ?? ''}: ${failure?.message ?? ''}`;
    });
    this.run(200);
    return reply;
  }

  /**
   * The plan as the meta group has committed it, even if no node has reported it yet. Null if there is no such plan.
   */
  plan(id: number): Plan | null {
    return this.checkers.truth.state?.plans.find((plan) => plan.id === id) ?? null;
  }

  /**
   * Starts a slot migration, and returns its plan's id as soon as the meta group has the plan. Throws if the request is
   * rejected.
   */
  beginSlotMigration(adminRequest: AdminRequest): number {
    const newest = (): number =>
      this.checkers.truth.state?.plans.findLast((plan) => plan.slotMigration)?.id ?? 0;
    const before = newest();
    const request = { ...adminRequest, dryRun: false, forwarded: false };
    let problem: string | null = null;
    this.cluster.call(this.leaderOf(0), 'manage', request, (failure) => (problem = failure?.message ?? null));
    this.stepUntil(adminRequest.action, SETTLED_MS, () => newest() !== before || problem !== null);
    if (problem !== null) throw new Error(`${JSON.stringify(adminRequest)}: ${String(problem)}`);
    return newest();
  }

  /** Runs until the plan is done or aborted, and returns it. */
  finish(id: number): Plan {
    const plan = (): Plan => must(this.plan(id), 'plan');
    this.until(`plan ${id}`, SETTLED_MS, () => (isPlanFinished(plan()) ? null : JSON.stringify(plan())));
    return plan();
  }

  /** Runs until the slot migration has just reached this step. */
  stepTo(step: Step): void {
    this.stepUntil(`the step ${step}`, SETTLED_MS, () => currentStep(this.checkers) === step);
  }

  /**
   * Moves the slots from `at` upward to a new shard, and returns the new shard's id. By default, the cluster chooses
   * the slot.
   */
  split(group: number, at = 0): number {
    return this.slotMigration(splitting(group, at));
  }

  /** Hands all slots of `source` to its neighbor `group`. */
  merge(group: number, source: number): void {
    this.slotMigration(merging(group, source));
  }

  moveSlots(firstSlot: number, lastSlot: number, to: number): void {
    this.slotMigration(movingSlots(firstSlot, lastSlot, to));
  }

  private slotMigration(adminRequest: AdminRequest): number {
    const { state, slotMigration } = this.finish(this.beginSlotMigration(adminRequest));
    assert.equal(state, 'done');
    return must(slotMigration, 'slot migration').target;
  }

  /** Runs one event at a time, so that the test continues right after the event that met the condition. */
  stepUntil(what: string, msMax: number, isThere: () => boolean): void {
    const endMs = this.loop.now() + msMax;
    while (!isThere()) if (!this.loop.step(endMs)) throw new Error(`${what}: not within ${msMax} ms`);
  }

  /** Changes a cluster setting. */
  set(name: string, value: string): void {
    const machine = this.cluster.machines.find(({ life }) => life !== null) as Machine;
    const request = { action: 'set', name, value } as const;
    this.cluster.call(machine, 'config', request, (failure) => assert.equal(failure, null));
    this.run(200);
  }

  /** Runs until no plan is active and every shard has its voters, and returns the cluster's state. */
  settle(isRight: (cluster: ClusterResponse) => boolean): ClusterResponse {
    let last: ClusterResponse | null = null;
    this.until('settled', SETTLED_MS, () => {
      const cluster = this.look();
      if (cluster === null) return 'nobody coordinates';
      last = cluster;
      const open = cluster.plans.filter(({ state }) => state !== 'done' && state !== 'aborted');
      if (open.length > 0) return JSON.stringify(open);
      const wrong = cluster.shards.find(({ id, replicas }) => id > 0 && replicas.length !== 3);
      if (wrong !== undefined) return JSON.stringify(wrong);
      return isRight(cluster) ? null : JSON.stringify(cluster.nodes);
    });
    return last as unknown as ClusterResponse;
  }

  /** Checks that no write was rejected, lost or applied twice. */
  checkWriters(): void {
    for (const { replies, errors } of this.writers) {
      assert.deepEqual(errors, []);
      assert.deepEqual(
        replies,
        replies.map((_, i) => i + 1),
      );
      assert.ok(replies.length > 100, `only ${replies.length} writes were answered`);
    }
  }

  shard(group: number): ShardInfo {
    const shard = this.look()?.shards.find(({ id }) => id === group);
    if (shard === undefined) throw new Error(`nobody tells of shard ${group}`);
    return shard;
  }

  machineOf(node: number): Machine {
    const machine = this.cluster.ofNode(node);
    if (machine === null) throw new Error(`no node ${node}`);
    return machine;
  }

  /** Sends the commands to the first running machine, and returns the replies as text. */
  ask(...commands: string[][]): string[] {
    const machine = this.cluster.machines.find(({ life }) => life !== null) as Machine;
    const replies = new RespReplies();
    const responses: string[] = [];
    const address = machine.settings.resp[0]?.address ?? '';
    const stream = this.network.connectStream(this.loop.owner(), address, {
      onData: (bytes) => void responses.push(...replies.push(bytes).map((reply) => JSON.stringify(reply))),
      onDrain: () => undefined,
      onClose: () => undefined,
    });
    for (const command of commands) stream.write(encodeRequest(command));
    this.until('answered', 10_000, () => (responses.length === commands.length ? null : 'no answer'));
    return responses;
  }

  /** Writes the keys PREFIX0, PREFIX1 and so on, and returns their names. */
  fill(prefix: string, count: number, valueBytes = 10): string[] {
    const keys = Array.from({ length: count }, (_, i) => `${prefix}${i}`);
    const [reply = ''] = this.ask(['MSET', ...keys.flatMap((key) => [key, key.padEnd(valueBytes, '.')])]);
    if (!reply.includes('OK')) throw new Error(reply);
    return keys;
  }

  /** Returns the total key count and the values of these keys, as text. */
  contents(keys: readonly string[]): string {
    return this.ask(['DBSIZE'], ['MGET', ...keys]).join('\n');
  }

  /** Returns a command's integer reply. */
  number(...command: string[]): number {
    return (JSON.parse(this.ask(command)[0] ?? '') as { value: number }).value;
  }
}
