/**
 * No malformed control call may crash a node, lose data or replicas, go unanswered, or get an unbounded response. The
 * test takes valid requests of every kind, replaces some fields with extreme values, and sends them to both ports of
 * every node, before and after the cluster is created.
 */
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { encodeEventBatch, encodeMetaState } from '../../../src/cluster/meta/index.js';
import type { ControlFailure, ControlMethod, ControlMethods } from '../../../src/foundation/ports/index.js';
import { makeInstance, makeState } from '../../support/loop/meta.js';
import { PlainWorld } from '../worlds/plain-world.js';
import { keysOf, ShardKeys } from '../clients/shard-keys.js';

const RUN_MS_MAX = 300_000;
const SHARDS = 2;
const CALL_MS = 2_000;
/** The size of a status response with a thousand shards. */
const REPLY_BYTES_MAX = 4 * 1024 * 1024;

type Requests = { readonly [M in ControlMethod]: readonly ControlMethods[M]['request'][] };

const NUMBERS = [0, 1, 2, 3, 4, 1_000, 2 ** 31, 2 ** 32 - 1, 2 ** 40, Number.MAX_SAFE_INTEGER];
const TEXTS = ['', 'x', 'a:1', '[::1]:0', 'zone=a', 'é'.repeat(300), '\0', '__proto__'];

interface Facts {
  readonly clusterId: string;
  readonly term: number;
  readonly version: number;
}

/** A plausible request of each kind for this cluster. Requests that would delete data are omitted. */
function validRequests({ clusterId, term, version }: Facts): Requests {
  const from = makeInstance(77);
  const state = encodeMetaState(makeState(3));
  const order = {
    clusterId,
    coordinatorTerm: term,
    plan: 0,
    group: 1,
    expectedVersion: version,
    pauseMsMax: 50,
  };
  const seats = { add: [{ node: 2, replica: 9 }], promote: [9], remove: [2] };
  const event = { atMs: 1, kind: 'alert', node: 1, shard: 1, count: 1, text: 'x' };
  const asks = { dryRun: false, forwarded: false };
  const members = [1, 2, 3].map((replica) => ({ replica, node: replica, isLearner: false }));
  return {
    hello: [{ from, clusterId }],
    join: [{ from, clusterId }],
    canStop: [{ node: 1 }],
    traceKey: [{ key: Uint8Array.of(1), shard: 1 }],
    events: [{ afterId: 1, sinceMs: 0, limit: 5, kinds: ['election'], forwarded: false }],
    recordEvents: [{ batch: encodeEventBatch({ sender: 1, bootNumber: 0, sequence: 1, events: [event] }) }],
    topKeys: [{ limit: 5, withBigKeys: true, forwarded: false }],
    slowCommands: [{ limit: 5, forwarded: false }],
    clients: [{ limit: 5, forwarded: false }],
    slotLoad: [{ sinceMs: 0, forwarded: false }],
    prefixes: [
      { forwarded: false, assignedShards: [] },
      { forwarded: true, assignedShards: [0, 1, 99] },
    ],
    transactions: [{ forwarded: false }],
    advice: [{}],
    logLevel: [{ node: 2, levels: ['raft=debug'], forMs: 1000 }],
    traceClient: [{ node: 2, address: '10.0.0.1' }],
    profile: [{ node: 2, isHeapProfile: false, durationMs: 1000 }],
    nodeReport: [{ node: 2 }],
    usage: [{ shardsOnly: false }],
    popularKeys: [{ prefix: Uint8Array.of(107) }],
    slotUsage: [{ group: 1 }],
    joinToken: [{ validMs: 60_000 }],
    init: [{ shards: 4, replicas: 3, waitMs: 100, allowFewer: false }],
    bootstrap: (['claim', 'genesis', 'release'] as const).map((step) => ({
      step,
      initiator: from,
      nodeId: 2,
      state,
      declared: [{ name: 'reads', value: 'lease' }],
    })),
    report: [{ group: 1, members: { configurationVersion: version + 1, highestId: 3, replicas: members } }],
    transfer: [{ group: 1, node: 2, forwarded: false }],
    config: [
      { action: 'list', name: '', value: '' },
      { action: 'get', name: 'rebalance', value: '' },
      { action: 'set', name: 'repair.afterMs', value: '5m' },
      { action: 'reset', name: 'repair.afterMs', value: '' },
    ],
    place: [
      { action: 'list', prefix: '' },
      { action: 'add', prefix: 'fuzzed:', shard: 1 },
      { action: 'remove', database: 3, prefix: '' },
    ],
    upgrade: [{ action: 'status' }, { action: 'finish' }],
    verify: [{ group: 1, timeoutMs: 1_000 }],
    nodeLoad: [{ samples: 3, withMetricsPage: false }],
    mark: [{ group: 1 }],
    audit: [{ group: 1, replica: 1, index: 5, waitMs: 100, mode: 'full' }],
    fence: [{ group: 1, replica: 1, term: 77, configurationVersion: 77, isCorrupt: true }],
    checkpoint: [{ group: 1, timeoutMs: 1_000 }],
    writeCheckpoint: [{ group: 1, replica: 1, waitMs: 100 }],
    erase: (['start', 'status'] as const).map((action) => ({ action, id: 'a' })),
    backupBegin: [{}],
    backupCut: [{ clusterId, pauseMsMax: 45 }],
    cutStep: (['check', 'pause', 'resume'] as const).map((step) => ({ step, shards: [1], pauseMsMax: 45 })),
    backupCheckpoint: [{ clusterId, shard: 1 }],
    backupRead: [{ handle: 2 ** 32 + 1, offset: 0, release: false }],
    backupLog: [{ clusterId, shard: 1, after: { index: 2, term }, offset: 0, until: { index: 3, term } }],
    backupKeep: [{ reader: 'a', logs: [{ shard: 1, after: 2 }] }],
    archiveProgress: [{ id: 'a', target: 'b', cutMs: 5 }],
    backupDone: [{ id: 'a', target: 'b', beganMs: 5, everyMs: 1_000 }],
    holdSlotMigrations: (['take', 'renew', 'release'] as const).map((action) => ({
      action,
      id: 'a',
    })),
    restoreState: (['get', 'set'] as const).map((action) => ({
      action,
      expected: '',
      restore: null,
      users: state,
    })),
    restoreShard: (['count', 'add', 'put', 'clear'] as const).map((action) => ({
      action,
      shard: 1,
      restore: 'a',
      records: state,
      piece: { id: 'b', offset: 0, totalBytes: 1_000 },
    })),
    status: [{}],
    users: (['list', 'setUser', 'setRole', 'createToken', 'removeUser'] as const).map((action) => ({
      action,
      name: 'shop',
      rules: ['~a:*', '+get'],
      tokenName: 'one',
      lifetimeMs: 60_000,
    })),
    loadFunctions: [{ libraries: [state], removesOthers: true, writer: 0 }],
    preferLeader: [{ group: 1, node: 2 }],
    storeFunctions: [{ version: 0, table: state, readOnly: '' }],
    storeUsers: [{ version: 0, table: state }],
    getState: [{ clusterId, mapVersion: 0 }],
    cluster: [{ forwarded: false }],
    manage: [
      ...(['admit', 'drain', 'undrain', 'remove'] as const).map((action) => ({ action, node: 2, ...asks })),
      { action: 'migrate', group: 1, from: 1, to: 2, ...asks },
      { action: 'recover', group: 1, replica: 2, ...asks },
      { action: 'skip', group: 1, index: 3, position: 0, withoutNodes: [2], ...asks },
      { action: 'split', group: 1, at: 0, parts: 3, nodes: [], force: false, ...asks },
      { action: 'split', group: 2, at: 5_000, parts: 0, nodes: [3, 2, 1], force: true, ...asks },
      { action: 'merge', group: 3, source: 4, force: false, ...asks },
      { action: 'moveSlots', firstSlot: 8_192, lastSlot: 8_200, to: 2, force: false, ...asks },
      { action: 'rebalance', ...asks },
      ...(['pause', 'resume', 'abort'] as const).map((action) => ({ action, plan: 1, ...asks })),
    ],
    order: (['observe', 'add', 'transfer_leader', 'gone', 'succeed'] as const).map((action) => ({
      ...order,
      ...seats,
      action,
    })),
  };
}

const METHODS = Object.keys(validRequests({ clusterId: '', term: 0, version: 0 })) as ControlMethod[];
/** These fields select the call, so they aren't mutated. */
const KINDS = new Set(['action', 'step']);

/**
 * Replaces some fields with values of the same wire type. `odds` has one byte per field, and high bytes select a field.
 */
function mutated(value: unknown, odds: readonly number[], at = { field: 0 }): unknown {
  const odd = odds[at.field % Math.max(1, odds.length)] ?? 0;
  if (Array.isArray(value)) return odd > 250 ? [] : value.map((item) => mutated(item, odds, at));
  if (value instanceof Uint8Array)
    return odd > 128 ? value.map((byte, i) => (i === odd ? byte ^ odd : byte)) : value;
  if (typeof value === 'object' && value !== null)
    return Object.fromEntries(
      Object.entries(value).map(([key, inner]) => [key, KINDS.has(key) ? inner : mutated(inner, odds, at)]),
    );
  at.field++;
  if (odd < 160) return value;
  if (typeof value === 'number') return NUMBERS[odd % NUMBERS.length];
  if (typeof value === 'string') return TEXTS[odd % TEXTS.length];
  return typeof value === 'boolean' ? !value : value;
}

const oddCall = fc.record({
  method: fc.constantFrom(...METHODS),
  which: fc.nat(20),
  odds: fc.array(fc.nat(255), { minLength: 1, maxLength: 12 }),
  machine: fc.nat(2),
  port: fc.constantFrom('grpc' as const, 'peer' as const),
});
type OddCall = typeof oddCall extends fc.Arbitrary<infer T> ? T : never;

/** Checks that each call gets exactly one response of bounded size. */
function send(world: PlainWorld, calls: readonly OddCall[], facts: Facts): void {
  const client = world.network.control(world.loop.owner()).client;
  const requests = validRequests(facts);
  let open = calls.length;
  for (const { method, which, odds, machine, port } of calls) {
    const valid = requests[method];
    const request = mutated(valid[which % valid.length], odds) as ControlMethods[typeof method]['request'];
    const address = world.cluster.machines[machine]?.settings[port] ?? '';
    const done = (failure: ControlFailure | null, response: unknown): void => {
      open--;
      expect(JSON.stringify(response ?? failure).length).toBeLessThan(REPLY_BYTES_MAX);
      if (failure !== null) expect(failure.message).not.toBe('');
    };
    client.call(address, method, request, CALL_MS, done);
    world.run(10);
  }
  world.run(CALL_MS + 100);
  expect(open).toBe(0);
  expect(world.cluster.failure).toBeNull();
  expect(world.cluster.machines.map(({ life, endedBy }) => [life !== null, endedBy])).toEqual(
    world.cluster.machines.map(() => [true, '']),
  );
}

test(
  'malformed control calls do not harm a server that waits for a cluster',
  { timeout: RUN_MS_MAX },
  async () => {
    await fc.assert(
      fc.property(fc.array(oddCall, { minLength: 20, maxLength: 60 }), (calls) => {
        const world = new PlainWorld(SHARDS, 154, { skipsBootstrap: true });
        world.run(1_000);
        send(world, calls, { clusterId: '', term: 0, version: 0 });
      }),
      { numRuns: 15, seed: 154, endOnFailure: true },
    );
  },
);

test(
  'malformed control calls do not harm a member or lose keys or replicas',
  { timeout: RUN_MS_MAX },
  async () => {
    const keys = [1, 2].flatMap((group) => keysOf(group, SHARDS, 20));
    await fc.assert(
      fc.property(fc.array(oddCall, { minLength: 40, maxLength: 100 }), (calls) => {
        const world = new PlainWorld(SHARDS, 155);
        world.run(2_000);
        // These calls may corrupt the map, so a replica that it temporarily omits isn't an orphan.
        world.loop.afterEvent = () => world.checkers.check();
        const stored = new ShardKeys(world, keys, 50);
        const status = world.leaderOf(0).life?.node.status();
        const term = status?.replicas.find(({ group }) => group === 0)?.term ?? 0;
        send(world, calls, { clusterId: status?.clusterId ?? '', term, version: 1 });
        world.run(5_000);
        stored.check();
        stored.write();
      }),
      { numRuns: 12, seed: 154, endOnFailure: true },
    );
  },
);

test(
  'a server that waits for a cluster remembers a bounded number of others',
  { timeout: RUN_MS_MAX },
  () => {
    const world = new PlainWorld(SHARDS, 156, { skipsBootstrap: true });
    world.run(1_000);
    const client = world.network.control(world.loop.owner()).client;
    const address = world.cluster.machines[0]?.settings.grpc ?? '';
    const waitingCounts: number[] = [];
    for (let i = 0; i < 1_020; i++) {
      const hello = { from: makeInstance(1_000 + i), clusterId: '' };
      client.call(
        address,
        'hello',
        hello,
        CALL_MS,
        (_, response) => void waitingCounts.push(response?.waiting.length ?? 0),
      );
    }
    world.run(100);
    expect(waitingCounts.at(-1)).toBeGreaterThan(900);
    // Responses overtake each other, so the last one may not have the longest list.
    expect(Math.max(...waitingCounts)).toBeLessThanOrEqual(1_001);
  },
);
