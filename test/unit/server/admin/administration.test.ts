/**
 * Goal: the coordinator handles administrators' calls, and every other node forwards them to it once.
 * Method: the meta group's real state machine, which applies each command immediately.
 */
import { expect, it } from 'vitest';
import { ByteWriter, MetricsRegistry, type NodeId } from '../../../../src/foundation/base/index.js';
import type { CommandSink } from '../../../../src/replication/group/index.js';
import type { Host } from '../../../../src/replication/host/index.js';
import { encodeMetaState, MetaMachine, type MetaState } from '../../../../src/cluster/meta/index.js';
import { Administration } from '../../../../src/server/admin/administration.js';
import { Coordination } from '../../../../src/server/admin/coordination.js';
import { ClusterView } from '../../../../src/cluster/membership/cluster-view.js';
import { NodeCalls } from '../../../../src/cluster/membership/node-calls.js';
import type {
  AdminRequest,
  ClusterResponse,
  ControlClient,
  ControlFailure,
  ManageRequest,
  ManageResponse,
} from '../../../../src/foundation/ports/index.js';
import type { LogStore } from '../../../../src/replication/storage/index.js';
import { makeMetaEntry, makeState } from '../../../support/loop/meta.js';
import { quietLogger } from '../../../support/loop/world.js';
import { AMPLE_MEMORY } from '../../../support/loop/coordinator-world.js';
import { NO_PLACER } from '../../../support/links.js';

const SHARD_BYTES = 6000;
const BYTES_PER_SECOND = 1000;

/** Node 1, which is the coordinator by default. */
class World {
  readonly down = new Set<NodeId>();
  /** Calls to other nodes, and how they fail. */
  readonly calls: unknown[] = [];
  failure: ControlFailure | null = null;
  private readonly machine = new MetaMachine(() => undefined);
  private readonly administration: Administration;

  /** `leader` is the meta group's leader according to node 1. */
  constructor(state: MetaState, leader = 1) {
    const w = new ByteWriter();
    w.u64(1);
    w.bytes(encodeMetaState(state));
    const loader = this.machine.loader();
    loader.push(w.take());
    loader.finish();
    const replica = {
      serves: leader === 1,
      leaderNode: leader,
      machine: this.machine,
      appliedIndex: 1,
      configuration: { version: 1 },
      raft: { term: 1, termAt: () => 1 },
      submitWrite: (command: Uint8Array, _start: number, _end: number, sink: CommandSink) =>
        this.machine.apply(1, 1, makeMetaEntry([command]), {
          onResult: (_, bytes, start, end) => sink.onResult(0, bytes, start, end),
        }),
    };
    const host = {
      nodeId: 1,
      replica: () => replica,
      snapshotTraffic: { bytesPerSecond: BYTES_PER_SECOND },
    } as unknown as Host;
    const view = new ClusterView(state, () => undefined);
    const controlClient: ControlClient = {
      call: (address, method, request, _deadlineMs, done) => {
        this.calls.push([address, method, request]);
        if (this.failure === null) done(null, 'there' as never);
        else done(this.failure, null);
      },
    };
    const common = {
      nodeId: 1,
      clusterId: state.clusterId,
      host,
      store: { recovered: { values: new Map() } } as unknown as LogStore,
      view,
      ports: {
        clock: { monoMs: () => 0, wallMs: () => 0 },
        timers: { after: () => () => undefined, soon: () => undefined },
        logger: quietLogger,
        metrics: new MetricsRegistry(),
        controlClient,
      },
      calls: new NodeCalls({ host, view, client: controlClient }),
      liveness: { isAlive: (node: NodeId) => !this.down.has(node) },
      leaderOf: () => 1,
      placer: NO_PLACER,
      succeed: () => undefined,
      isStopping: () => false,
    };
    this.administration = new Administration({
      ...common,
      whyCopyDoesNotFit: () => null,
      coordination: new Coordination({
        ...common,
        dispatcher: { askShard: () => undefined },
        copyMemory: AMPLE_MEMORY,
        events: { record: () => undefined },
        shardUsage: () => [],
        mayBecomeFull: () => true,
        whyCopyDoesNotFit: () => null,
      }),
      bytesOf: (group) => (group === 0 ? 0 : SHARD_BYTES),
      slotUsage: () => undefined,
      unserved: () => [],
    });
  }

  get state(): MetaState {
    return this.machine.state;
  }

  /** Each plan's kind and state, such as `drain running`. */
  get plans(): string[] {
    return this.state.plans.map(({ kind, state }) => `${kind} ${state}`);
  }

  stateOf(node: NodeId): string | undefined {
    return this.state.nodes.find(({ id }) => id === node)?.state;
  }

  /** Returns the response, or the error message. */
  ask(request: AdminRequest, dryRun = false): ManageResponse | string {
    const reply = this.manage({ ...request, dryRun, forwarded: false });
    return 'message' in reply ? reply.message : reply;
  }

  manage(request: ManageRequest): ManageResponse | ControlFailure {
    const replies: (ManageResponse | ControlFailure | null)[] = [];
    this.administration.manage(request, (failure, response) => replies.push(response ?? failure));
    return replies[0] as ManageResponse | ControlFailure;
  }

  cluster(): ClusterResponse | ControlFailure {
    const replies: (ClusterResponse | ControlFailure | null)[] = [];
    this.administration.cluster({ forwarded: false }, (failure, response) =>
      replies.push(response ?? failure),
    );
    return replies[0] as ClusterResponse | ControlFailure;
  }
}

it('a removal replaces a drain, and when it is aborted no plan to empty the node is left', () => {
  const world = new World(makeState(4));
  expect(world.ask({ action: 'drain', node: 3 })).toMatchObject({ plan: { id: 1, kind: 'drain' } });
  expect(world.ask({ action: 'remove', node: 3 }, true)).toMatchObject({ plan: { id: 0, kind: 'remove' } });
  expect(world.plans).toEqual(['drain running']);
  expect(world.ask({ action: 'remove', node: 3 })).toMatchObject({ plan: { id: 2, kind: 'remove' } });
  expect([world.stateOf(3), ...world.plans]).toEqual(['draining', 'drain aborting', 'remove running']);
  expect(world.ask({ action: 'abort', plan: 1 })).toMatchObject({ plan: { id: 1, state: 'aborting' } });
  expect([world.stateOf(3), ...world.plans]).toEqual(['draining', 'drain aborting', 'remove running']);
  expect(world.ask({ action: 'abort', plan: 2 })).toMatchObject({ plan: { id: 2, state: 'aborting' } });
  expect([world.stateOf(3), ...world.plans]).toEqual(['up', 'drain aborting', 'remove aborting']);
});

it('draining a node that is being removed is rejected', () => {
  const world = new World(makeState(4));
  world.ask({ action: 'remove', node: 3 });
  expect(world.ask({ action: 'drain', node: 3 })).toMatch(/^node 3 is being removed by plan 1; /);
  expect(world.ask({ action: 'remove', node: 3 })).toMatchObject({ plan: { id: 1 } });
  expect(world.plans).toEqual(['remove running']);
});

it('a drain is rejected while an earlier drain of the node is being aborted', () => {
  const world = new World(makeState(4));
  world.ask({ action: 'drain', node: 3 });
  world.ask({ action: 'undrain', node: 3 });
  expect(world.ask({ action: 'drain', node: 3 })).toMatch(
    /^plan 1 \(drain node 3\) is still being aborted; /,
  );
  expect(world.ask({ action: 'remove', node: 3 })).toMatchObject({ plan: { id: 2, state: 'running' } });
});

it('a drain begins although a node that is needed for it is down, and the answer names the problem', () => {
  const world = new World(makeState(4));
  world.down.add(4);
  const problems = [
    'each shard should have 3 replicas, but only 2 nodes accept replicas; add nodes, or lower the replicas setting',
    expect.stringMatching(
      /^node 3 is leaving, but no other node can take its replicas of 1 shard; add a node$/,
    ),
    'node 3 is leaving, but no other node can take its meta group replica; add a node',
    "node 4 is down and can't get replicas until it is back",
  ];
  expect(world.ask({ action: 'drain', node: 3 }, true)).toMatchObject({ plan: { id: 0 }, problems });
  expect(world.ask({ action: 'drain', node: 3 })).toMatchObject({ plan: { id: 1 }, problems });
  world.down.clear();
  expect(world.ask({ action: 'drain', node: 3 })).toMatchObject({ plan: { id: 1 }, problems: [] });
});

it('a rebalance names the problems that it can’t solve', () => {
  const world = new World(makeState(3));
  expect(world.ask({ action: 'rebalance' })).toEqual({ plan: null, problems: [] });
  world.down.add(2);
  expect(world.ask({ action: 'rebalance' })).toMatchObject({
    plan: null,
    problems: [expect.stringMatching(/only 2 nodes accept/), expect.stringMatching(/^node 2 is down/)],
  });
});

it('a dry run reports the bytes to move, and how long they take at the sender’s rate limit', () => {
  const world = new World(makeState(4));
  const { plan } = world.ask({ action: 'drain', node: 3 }, true) as ManageResponse;
  const shards = plan?.moves.filter(({ group }) => group !== 0) ?? [];
  expect(shards.length).toBeGreaterThan(1);
  // Node 1 leads them all.
  expect(shards.map(({ totalBytes, leftMs }) => [totalBytes, leftMs])).toEqual(
    shards.map((_, i) => [SHARD_BYTES, 6000 * (i + 1)]),
  );
});

const DRAIN: ManageRequest = { action: 'drain', node: 3, dryRun: false, forwarded: false };

it('a node that is not the coordinator forwards a call to the coordinator, once', () => {
  const state = makeState(4);
  const world = new World(state, 2);
  const [, second] = state.nodes;
  expect(world.cluster()).toBe('there');
  expect(world.manage(DRAIN)).toBe('there');
  expect(world.calls).toEqual([
    [second?.addresses.peer, 'cluster', { forwarded: true }],
    [second?.addresses.peer, 'manage', { ...DRAIN, forwarded: true }],
  ]);
  expect(world.manage({ ...DRAIN, forwarded: true })).toMatchObject({ code: 'SHARD_LEADER_UNKNOWN' });
  expect(world.calls).toHaveLength(2);
});

it('a lost reply is distinguished from a call that was never sent, and from a read-only query', () => {
  const world = new World(makeState(4), 2);
  const lost: ControlFailure = { code: 'OUTCOME_UNKNOWN', message: 'the connection broke' };
  world.failure = lost;
  expect(world.manage(DRAIN)).toEqual(lost);
  expect(world.cluster()).toEqual({ ...lost, code: 'UNAVAILABLE' });
  world.failure = { code: 'UNAVAILABLE', message: 'rejected' };
  expect(world.manage(DRAIN)).toEqual(world.failure);
});

it('the reply reports when there is no coordinator', () => {
  const world = new World(makeState(4), 0);
  expect(world.manage(DRAIN)).toMatchObject({ code: 'SHARD_LEADER_UNKNOWN' });
  expect(world.calls).toEqual([]);
});
