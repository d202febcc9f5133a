/**
 * The fixture for coordinator tests. The meta group commits immediately or on demand, and the test controls the groups'
 * responses.
 */
import { MetricsRegistry, type GroupId, type NodeId } from '../../../src/foundation/base/index.js';
import type { CoordinatorSettings, CoordinatorPorts } from '../../../src/cluster/coordinator/index.js';
import {
  applyMetaCommand,
  encodeBeginPlan,
  encodePlanAction,
  type MetaState,
  type Move,
  type NewPlan,
  type PlanAction,
} from '../../../src/cluster/meta/index.js';
import type { ControlFailure, OrderResponse } from '../../../src/foundation/ports/index.js';
import { quietLogger } from './world.js';

/** Every copy fits, and its source is empty. */
export const AMPLE_MEMORY: CoordinatorPorts['copyMemory'] = {
  askUsage: (_shard, done) => done({ slots: [], slotUses: [], links: [], neededSlots: [] }),
  fits: () => true,
  sourceBytes: () => 0,
  whyOutOfMemory: () => null,
  hasRoom: () => true,
};

type Order = Parameters<CoordinatorPorts['order']>[1];

export class FakedCoordinatorWorld {
  readonly metrics = new MetricsRegistry();
  readonly dead = new Set<NodeId>();
  /** Each group's leader. A missing entry means that the leader is unknown. */
  readonly leaders = new Map<GroupId, NodeId>();
  readonly orders: Order[] = [];
  settings: CoordinatorSettings = {
    movesPerNodeMax: 2,
    pauseMsMax: 200,
    isRebalancing: false,
    repairAfterMs: Infinity,
    copyBytesPerSecondMax: Infinity,
    retireAfterMs: 0,
  };
  /** The nodes' response to an order. */
  reply: (order: Order) => OrderResponse | ControlFailure = () => ({
    code: 'UNAVAILABLE',
    message: 'nobody is asked here',
  });
  /** Selects the orders that get no response until `late` is run. */
  isSlow: (order: Order) => boolean = () => false;
  readonly late: (() => void)[] = [];
  /** Commands that the meta group hasn't committed yet. If null, it commits immediately. */
  held: (() => void)[] | null = null;

  constructor(public state: MetaState) {}

  readonly world: CoordinatorPorts = {
    state: () => this.state,
    settings: () => this.settings,
    propose: (command, done) => {
      const commit = (): void => {
        const { state, planId, rejection, code } = applyMetaCommand(this.state, command, 0);
        this.state = state;
        done(rejection === undefined ? null : { code: code ?? 'REJECTED', message: rejection }, planId ?? 0);
      };
      if (this.held === null) commit();
      else this.held.push(commit);
    },
    order: (_node, order, done) => {
      this.orders.push(order);
      const reply = (): void => {
        const reply = this.reply(order);
        if ('code' in reply) done(reply, null);
        else done(null, reply);
      };
      if (this.isSlow(order)) this.late.push(reply);
      else reply();
    },
    isAlive: (node) => !this.dead.has(node),
    canReach: (_, node) => !this.dead.has(node),
    leaderOf: (group) => this.leaders.get(group) ?? 0,
    askShard: () => undefined,
    settingsOfShard: () => ({ key: '', commands: [] }),
    copyMemory: AMPLE_MEMORY,
    wallMs: () => 0,
    monoMs: () => 0,
    after: () => undefined,
    wake: () => undefined,
    logger: quietLogger,
  };

  begin(plan: Pick<NewPlan, 'kind' | 'moves'>): void {
    this.apply(encodeBeginPlan({ id: 0, node: 0, note: '', ...plan }));
  }

  steer(plan: number, steer: PlanAction): void {
    this.apply(encodePlanAction(plan, steer));
  }

  apply(command: Uint8Array): void {
    const { state, rejection } = applyMetaCommand(this.state, command, 0);
    if (rejection !== undefined) throw new Error(rejection);
    this.state = state;
  }

  moves(plan: number): readonly Move[] {
    return this.state.plans.find(({ id }) => id === plan)?.moves ?? [];
  }
}
