/**
 * Models a cluster of any size for the real balancer, planner and meta group, without Raft or data. A test gives each
 * slot a load and a size. Load reports include the key sampler's sampling error, and each plan takes a minute.
 */
import { MemoryAllocator } from '../../../src/cluster/coordinator/memory-allocator.js';
import {
  hasSlots,
  MetricsRegistry,
  must,
  NO_SLOTS,
  Prng,
  SLOT_COUNT,
  type GroupId,
  type LinkedKeys,
  type NodeId,
  type SlotRange,
} from '../../../src/foundation/base/index.js';
import { Balancer } from '../../../src/cluster/coordinator/balancing/balancer.js';
import { planGenesis, splitPointOf } from '../../../src/cluster/coordinator/index.js';
import { neededLeaders, neededPlans } from '../../../src/cluster/coordinator/planning/planner.js';
import {
  applyMetaCommand,
  encodeBeginPlan,
  encodePrefer,
  encodeReport,
  encodeSetting,
  firstMembers,
  isPlanFinished,
  membersOf,
  type MetaShard,
  type MetaState,
  type Move,
  type Plan,
} from '../../../src/cluster/meta/index.js';
import type { ShardUsage } from '../../../src/foundation/ports/index.js';
import { makeInstance } from '../../support/loop/meta.js';
import { quietLogger } from '../../support/loop/world.js';
import { NO_PLACER } from '../../support/links.js';

export const MINUTE_MS = 60_000;
const STEP_MS = 10_000;
/** The number of samples that a node takes in one step. */
const SAMPLES_PER_STEP = 960;

export interface ModelOptions {
  readonly nodes: number;
  readonly shards: number;
  readonly replicas?: number;
  readonly seed?: number;
  readonly labelsOf?: (node: NodeId) => string[];
  readonly weightOf?: (node: NodeId) => number;
  readonly settings?: Readonly<Record<string, string>>;
}

/** One number per slot. */
class SlotFigures {
  private readonly sums = new Float64Array(SLOT_COUNT + 1);
  private readonly points = new Map<string, ShardUsage['byLoad']>();

  constructor(private readonly of: (slot: number) => number) {
    for (let slot = 0; slot < SLOT_COUNT; slot++)
      this.sums[slot + 1] = (this.sums[slot] as number) + of(slot);
  }

  sum({ firstSlot, lastSlot }: SlotRange): number {
    return (this.sums[lastSlot + 1] as number) - (this.sums[firstSlot] as number);
  }

  splitPoint(range: SlotRange): ShardUsage['byLoad'] {
    const name = `${range.firstSlot}-${range.lastSlot}`;
    if (!this.points.has(name)) {
      const slots = Array.from(
        { length: range.lastSlot - range.firstSlot + 1 },
        (_, i) => range.firstSlot + i,
      );
      this.points.set(name, splitPointOf(range, new Map(slots.map((slot) => [slot, this.of(slot)]))));
    }
    return this.points.get(name);
  }
}

export class LoadModel {
  state: MetaState;
  nowMs = 0;
  /** The balancer's events. */
  readonly decisions: string[] = [];
  /** The number of shard changes made by the count-based planner. */
  plannerChanges = 0;
  links: LinkedKeys[] = [];
  memoryProblem: string | null = null;
  /** Every node's `memory.max`. */
  memoryBytesMax = 0;
  readonly down = new Set<NodeId>();
  /** Shards whose leader isn't the preferred node. */
  readonly displaced = new Map<GroupId, NodeId>();
  private loads = new SlotFigures(() => 0);
  private sizes = new SlotFigures(() => 0);
  private readonly prng: Prng;
  private balancer: Balancer;
  private plannedFor: MetaState | null = null;
  private led = new Map<NodeId, MetaShard[]>();

  constructor({ nodes, shards, replicas = 3, seed = 1, labelsOf, weightOf, settings = {} }: ModelOptions) {
    const instances = Array.from({ length: nodes }, (_, i) => {
      const instance = makeInstance(i + 1);
      const given = { labels: labelsOf?.(i + 1) ?? [], weight: 100 * (weightOf?.(i + 1) ?? 1) };
      return { ...instance, profile: { ...instance.profile, ...given } };
    });
    this.prng = new Prng(seed);
    this.state = planGenesis({ clusterId: 'model', instances, shards, replicas });
    // Automatic splits are off unless a test enables them, so that tests of moves keep the same shards.
    for (const [name, value] of Object.entries({ 'shards.autoSplit': 'off', ...settings }))
      this.apply(encodeSetting(name, value));
    this.balancer = this.createBalancer();
  }

  get shards(): MetaShard[] {
    return this.state.shards.filter(hasSlots);
  }

  /** Sets each slot's load, in key operations per second. */
  setLoad(of: (slot: number) => number): void {
    this.loads = new SlotFigures(of);
  }

  setBytes(of: (slot: number) => number): void {
    this.sizes = new SlotFigures(of);
  }

  /** Spreads a load evenly over the slots that each shard has now. */
  setShardLoads(of: (shard: MetaShard) => number): void {
    const perSlot = new Float64Array(SLOT_COUNT);
    for (const shard of this.shards)
      perSlot.fill(of(shard) / (shard.lastSlot - shard.firstSlot + 1), shard.firstSlot, shard.lastSlot + 1);
    this.setLoad((slot) => perSlot[slot] as number);
  }

  leaderOf(shard: MetaShard): NodeId {
    return this.displaced.get(shard.id) ?? must(shard.replicas[0], 'a replica').node;
  }

  /** The true load of each node. */
  nodeLoads(): number[] {
    const loads = this.state.nodes.map(() => 0);
    for (const shard of this.shards) {
      const at = this.leaderOf(shard) - 1;
      loads[at] = (loads[at] as number) + this.loads.sum(shard);
    }
    return loads;
  }

  /** The largest deviation of a node's load from the mean, as a fraction of the mean. */
  deviation(): number {
    const loads = this.nodeLoads();
    const mean = loads.reduce((sum, load) => sum + load, 0) / loads.length;
    return Math.max(...loads.map((load) => Math.abs(load / mean - 1)));
  }

  replaceCoordinator(): void {
    this.balancer = this.createBalancer();
  }

  /** Returns the decisions made during the run. */
  run(minutes: number): string[] {
    const before = this.decisions.length;
    for (const endMs = this.nowMs + minutes * MINUTE_MS; this.nowMs < endMs; this.nowMs += STEP_MS) {
      const open = this.state.plans.filter((plan) => !isPlanFinished(plan));
      for (const plan of open) if (this.nowMs - plan.begunMs >= MINUTE_MS) this.finish(plan);
      this.sweep();
      this.led = new Map(this.state.nodes.map(({ id }) => [id, []]));
      for (const shard of this.shards) this.led.get(this.leaderOf(shard))?.push(shard);
      // The first poll requests reports, and the second makes decisions.
      this.balancer.poll(this.nowMs);
      this.balancer.poll(this.nowMs);
    }
    return this.decisions.slice(before);
  }

  apply(command: Uint8Array): void {
    const { state, rejection } = applyMetaCommand(this.state, command, this.nowMs);
    if (rejection !== undefined) throw new Error(rejection);
    this.state = state;
  }

  private get facts() {
    const isAlive = (node: NodeId): boolean => !this.down.has(node);
    const nodes = { isAlive, isGivenUp: () => false, isAvoided: () => false };
    const isRebalancing = !this.state.settings.some(({ name }) => name === 'rebalance');
    return { ...nodes, isRebalancing, areNodesStable: true, nowMs: this.nowMs };
  }

  private createBalancer(): Balancer {
    return new Balancer({
      placer: NO_PLACER,
      state: () => this.state,
      facts: () => this.facts,
      isAlive: (node) => !this.down.has(node),
      askUsage: (node, done) => done({ node, shards: this.usageAt(node) }),
      propose: (command, done) => {
        if (!this.state.plans.every(isPlanFinished)) throw new Error('two changes at a time');
        this.apply(command);
        done(null, 0);
      },
      whyCopyDoesNotFit: () => this.memoryProblem,
      mayBecomeFull: (shard) => {
        const allocator = new MemoryAllocator({
          state: () => this.state,
          askUsage: () => undefined,
          leadsMeta: () => true,
          nodes: () => this.state.nodes,
          effective: (limits) => limits,
          proposeShares: () => undefined,
        });
        for (const { id } of this.state.nodes)
          allocator.onLimits(id, { bytesMax: this.memoryBytesMax, itemsMax: 0 });
        return allocator.mayBecomeFull(shard);
      },
      events: { record: (_kind, text) => void this.decisions.push(text) },
      logger: quietLogger,
      metrics: new MetricsRegistry(),
    });
  }

  private usageAt(node: NodeId): ShardUsage[] {
    const { loads, sizes, prng, links } = this;
    const shards = this.led.get(node) ?? [];
    const total = shards.reduce((sum, shard) => sum + loads.sum(shard), 0);
    return shards.map((shard) => {
      const load = loads.sum(shard);
      const normal = 2 * (prng.unit() + prng.unit() + prng.unit() - 1.5);
      return {
        shard: shard.id,
        firstSlot: shard.firstSlot,
        lastSlot: shard.lastSlot,
        bytes: sizes.sum(shard),
        isMeasured: true,
        load: Math.max(0, load + normal * Math.sqrt((load * total) / SAMPLES_PER_STEP)),
        links,
        get byLoad() {
          return loads.splitPoint(shard);
        },
        get bySize() {
          return sizes.splitPoint(shard);
        },
      };
    });
  }

  /** Mirrors `Coordinator.sweep`. */
  private sweep(): void {
    if (this.plannedFor === this.state) return;
    const leaders = neededLeaders(this.state, this.facts);
    if (leaders.length > 0) this.apply(encodePrefer(leaders));
    // Only a plan changes where replicas are.
    const plans = this.plannedFor?.plans === this.state.plans ? [] : neededPlans(this.state, this.facts);
    for (const plan of plans) this.apply(encodeBeginPlan(plan));
    this.plannerChanges += leaders.length + plans.filter(({ kind }) => kind !== 'meta').length;
    this.plannedFor = this.state;
  }

  private finish(plan: Plan): void {
    for (const move of plan.moves) this.finishMove(move);
    const isAborted = plan.state === 'aborting';
    const shards = plan.slotMigration === undefined || isAborted ? this.state.shards : this.shardsAfter(plan);
    const moves = plan.moves.map((move): Move => ({ ...move, phase: 'done' }));
    const done: Plan = { ...plan, moves, state: isAborted ? 'aborted' : 'done', endedMs: this.nowMs };
    const plans = this.state.plans.map((each) => (each.id === plan.id ? done : each)).slice(-32);
    this.state = { ...this.state, shards, plans };
  }

  private finishMove({ group, add, drop }: Move): void {
    const { configurationVersion, highestId, replicas } = must(membersOf(this.state, group), 'a group');
    const added = add.map(({ node }, i) => ({ node, replica: highestId + i + 1, isLearner: false }));
    const staying = replicas.filter(({ node }) => !drop.some((dropped) => dropped.node === node));
    const members = { highestId: highestId + add.length, replicas: [...staying, ...added] };
    this.apply(encodeReport(group, { ...members, configurationVersion: configurationVersion + 1 }));
  }

  private shardsAfter(plan: Plan): MetaShard[] {
    const {
      source: from,
      target,
      slots,
      nodes,
      isAutomatic = false,
    } = must(plan.slotMigration, 'a slot migration');
    const { shards } = this.state;
    const source = must(
      shards.find(({ id }) => id === from),
      'the source',
    );
    if (plan.kind === 'split') {
      const members = firstMembers(nodes.map((node, i) => ({ node, replica: i + 1 })));
      const created = {
        ...source,
        ...slots,
        ...members,
        isAutomatic,
        id: must(shards.at(-1), 'a shard').id + 1,
      };
      const others = shards.filter(hasSlots);
      return [
        ...others.map((shard) => (shard === source ? { ...shard, lastSlot: slots.firstSlot - 1 } : shard)),
        created,
      ];
    }
    return shards.map((shard) => {
      if (shard === source) return { ...shard, ...NO_SLOTS };
      const firstSlot = Math.min(shard.firstSlot, slots.firstSlot);
      return shard.id === target
        ? { ...shard, firstSlot, lastSlot: Math.max(shard.lastSlot, slots.lastSlot) }
        : shard;
    });
  }
}
