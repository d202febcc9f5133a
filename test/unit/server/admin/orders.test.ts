/**
 * The coordinator's orders: which ones a node executes, how it replies for groups led elsewhere, and which term it
 * stores.
 */
import { expect, it } from 'vitest';
import { MetricsRegistry, type Counter } from '../../../../src/foundation/base/index.js';
import type { Host, TransferOutcome } from '../../../../src/replication/host/index.js';
import { Orders } from '../../../../src/server/admin/orders.js';
import { decodeNumber, encodeNumber, VALUE_FENCE } from '../../../../src/cluster/membership/node-identity.js';
import type { OrderRequest, OrderResponse } from '../../../../src/foundation/ports/index.js';
import type { ChangeRejection } from '../../../../src/replication/raft/index.js';
import type { LogStore } from '../../../../src/replication/storage/index.js';
import { quietLogger } from '../../../support/loop/world.js';

const ORDER: OrderRequest = {
  clusterId: 'c',
  coordinatorTerm: 7,
  plan: 1,
  group: 3,
  action: 'gone',
  expectedVersion: 0,
  add: [],
  promote: [],
  remove: [9],
  pauseMsMax: 0,
};

class World {
  readonly values = new Map<string, Uint8Array>();
  readonly metrics = new MetricsRegistry();
  /** Callbacks that wait for the next fsync. */
  readonly waiting: (() => void)[] = [];
  readonly orders: Orders;
  readonly replica: { serves: boolean; rejection: ChangeRejection };
  /** The outcome of the group's leadership transfer. */
  readonly transfer = { to: 4, hasPaused: false };
  awaitApplied = (done: (problem: string | null) => void): void => done(null);

  constructor(fence?: number) {
    if (fence !== undefined) this.values.set(VALUE_FENCE, encodeNumber(fence));
    const replica = {
      id: 9,
      group: 3,
      serves: false,
      configuration: { version: 0, highestId: 9, voters: [7, 8, 9] },
      leaderNode: 0,
      rejection: 'invalid' as ChangeRejection,
      changeMembers: () => ({ kind: 'rejected', reason: replica.rejection, problem: 'asked' }),
    };
    this.replica = replica;
    this.orders = new Orders({
      nodeId: 2,
      clusterId: 'c',
      host: {
        replica: (group: number) => (group === 3 ? replica : null),
        nodeOf: (_: number, id: number) => id,
        leaderTransfers: {
          begin: () => this.transfer.to,
          watch: (_replica: unknown, pauseMsMax: number, done: (outcome: TransferOutcome) => void) =>
            done({ isDone: false, tookMs: pauseMsMax, pausedMs: 0, hasPaused: this.transfer.hasPaused }),
        },
        isNodeDown: (node: number) => node === 6,
        whenDurable: (run: () => void) => void this.waiting.push(run),
      } as unknown as Host,
      store: {
        recovered: { values: this.values },
        putNodeValue: (name: string, value: Uint8Array) => void this.values.set(name, value),
      } as unknown as LogStore,
      clock: { monoMs: () => 0, wallMs: () => 0 },
      timers: { after: () => () => undefined, soon: () => undefined },
      logger: quietLogger,
      metaTerm: () => 7,
      membersOf: () => null,
      isStopping: (node) => node === 5,
      awaitApplied: (_leader, _learner, done) => this.awaitApplied(done),
      succeed: () => undefined,
      fenced: (kind) => this.metrics.counter('fenced_total', '', { kind }),
    });
  }

  /** Rejected orders by reason. */
  fenced(): Record<string, number> {
    const cells = this.metrics.list().flatMap((family) => family.cells);
    return Object.fromEntries(cells.map(({ labels, cell }) => [labels['kind'], (cell as Counter).value]));
  }

  ask(change: Partial<OrderRequest> = {}): OrderResponse | string | null {
    let reply: OrderResponse | string | null = null;
    this.orders.execute({ ...ORDER, ...change }, (failure, response) => {
      reply = response ?? failure?.code ?? '?';
    });
    return reply;
  }
}

it('a coordinator from an earlier term is rejected, even after a restart', () => {
  const world = new World(8);
  expect(world.ask()).toBe('STALE_COORDINATOR');
  expect(world.fenced()).toEqual({ stale_coordinator: 1 });
  expect(world.ask({ coordinatorTerm: 8 })).toMatchObject({ leader: 2 });
});

it('the first order of a term is executed once that term is durable', () => {
  const world = new World();
  expect(world.ask()).toBe(null);
  expect(decodeNumber(world.values.get(VALUE_FENCE) as Uint8Array)).toBe(7);
  expect(world.waiting.length).toBe(1);
  expect(world.ask({ coordinatorTerm: 6 })).toBe('STALE_COORDINATOR');
  expect(world.ask()).toBe(null);
  for (const run of world.waiting.splice(0)) run();
  expect(world.ask()).toMatchObject({ leader: 2 });
});

it('for a group that another node leads it only answers whether a replica is gone', () => {
  const world = new World(7);
  expect(world.ask({ remove: [8] })).toMatchObject({ leader: 0 });
  for (const action of ['observe', 'add', 'change', 'transfer_leader'] as const)
    expect(world.ask({ action }), action).toBe('NOT_LEADER');
  expect(world.ask({ clusterId: 'other' })).toBe('WRONG_CLUSTER');
  expect(world.fenced()).toEqual({ wrong_cluster: 1 });
});

it('no replica becomes a voter on a node that is stopping or down, since the replica that it replaces may be needed', () => {
  const world = new World(7);
  world.replica.serves = true;
  const promote = (id: number): unknown => world.ask({ action: 'change', promote: [id] });
  expect([promote(5), promote(6)]).toEqual(['TARGET_TOO_SLOW', 'TARGET_TOO_SLOW']);
  expect(promote(4)).toBe('REJECTED'); // the order reached the Raft core, which rejected it
});

it('the leader is exchanged only for a learner that applies the log, and only for the current coordinator', () => {
  const world = new World(7);
  world.replica.serves = true;
  const exchange = (id: number): unknown => world.ask({ action: 'change', promote: [4], remove: [id] });
  world.awaitApplied = (done) => done('the replica halted at entry 5');
  expect([exchange(9), exchange(8)]).toEqual(['TARGET_TOO_SLOW', 'REJECTED']); // the second order reached the Raft core
  world.awaitApplied = (done) => {
    world.ask({ coordinatorTerm: 8 });
    done(null);
  };
  expect(exchange(9)).toBe('STALE_COORDINATOR');
});

it('a change that expects another configuration is counted as fenced, but other rejections are not', () => {
  const world = new World(7);
  world.replica.serves = true;
  expect(world.ask({ action: 'add' })).toBe('REJECTED');
  expect(world.fenced()).toEqual({});
  world.replica.rejection = 'version_mismatch';
  expect(world.ask({ action: 'add' })).toBe('REJECTED');
  expect(world.fenced()).toEqual({ wrong_configuration_version: 1 });
});

it('a failed leader transfer reports whether it paused writes', () => {
  const world = new World(7);
  world.replica.serves = true;
  expect(world.ask({ action: 'transfer_leader' })).toBe('UNAVAILABLE');
  world.transfer.hasPaused = true;
  expect(world.ask({ action: 'transfer_leader' })).toBe('TARGET_TOO_SLOW');
  world.transfer.to = 0;
  expect(world.ask({ action: 'transfer_leader' })).toBe('UNAVAILABLE');
});

it('a finished move’s leader transfer causes no pause, because it expects an earlier configuration', () => {
  const world = new World(7);
  world.replica.serves = true;
  world.transfer.hasPaused = true;
  expect(world.ask({ action: 'transfer_leader', expectedVersion: 1 })).toBe('REJECTED');
  expect(world.fenced()).toEqual({ wrong_configuration_version: 1 });
});
