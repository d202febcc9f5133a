/** Control calls over real sockets: complete messages, failures with their reasons, and unresponsive addresses. */
import http from 'node:http';
import net from 'node:net';
import { afterEach, describe, expect, it } from 'vitest';

import { NameResolver } from '../../../../src/adapters/dns/name-resolver.js';
import { createGrpcControlClient } from '../../../../src/adapters/grpc/control-client.js';
import { ERROR_REASONS } from '../../../../src/foundation/base/index.js';
import type { ErrorReason } from '../../../../src/foundation/base/index.js';
import type {
  ControlFailure,
  ControlHandler,
  ControlMethod,
  ControlMethods,
  ManageRequest,
} from '../../../../src/foundation/ports/index.js';
import { grpcServer, onlyControl } from '../../../support/clients/rpc-handlers.js';
import { skipWithout } from '../../../support/platforms/features.js';
import { linkOf } from '../../../support/links.js';

const POSITION = {
  ...{ id: 3, firstSlot: 1, lastSlot: 9, index: 9, term: 2 },
  ...{ version: 2 ** 33, timeMs: 2 ** 41, keys: 5, memoryBytes: 900, stateHash: 'ab' },
};

const ADDRESSES = {
  grpc: 'h:1',
  peer: 'h:2',
  resp: '[::1]:3',
  respMoved: '[::1]:5',
  respSentinel: '[::1]:6',
  http: 'h:4',
};
const PROFILE = { weight: 50, labels: ['zone=a', 'host=h1'], bootNumber: 2 ** 40, nonce: 'n' };
const INSTANCE = {
  instanceId: 'i1',
  addresses: ADDRESSES,
  versions: { min: 2, max: 70_000 },
  profile: PROFILE,
};
const STATE = Uint8Array.from({ length: 300 }, (_, i) => i & 255);

const PLAN = {
  id: 7,
  kind: 'drain',
  state: 'running',
  node: 2,
  note: 'asked for',
  begunMs: 1_700_000_000_000,
  endedMs: 0,
  moves: [
    {
      group: 1,
      add: [{ node: 3, replica: 5 }],
      drop: [{ node: 2, replica: 4 }],
      phase: 'catching_up',
      note: '',
      sinceMs: 1_700_000_000_001,
      totalBytes: 5_000_000_000,
      sentBytes: 4_000_000_000,
      entriesBehind: 12,
      bytesPerSecond: 1_000_000,
      leftMs: 1000,
    },
  ],
};

/** One complete request and response for every call. */
const SAMPLES: {
  [M in ControlMethod]: { request: ControlMethods[M]['request']; response: ControlMethods[M]['response'] };
} = {
  hello: {
    request: { from: INSTANCE, clusterId: '' },
    response: { self: INSTANCE, clusterId: 'c', waiting: [INSTANCE, { ...INSTANCE, instanceId: 'i2' }] },
  },
  users: {
    request: { action: 'createToken', name: 'shop', rules: ['on'], tokenName: 'one', lifetimeMs: 2 ** 40 },
    response: {
      users: [{ name: 'shop', rules: ['on'], tokens: [{ name: 'one', expiresMs: 2 ** 41 }] }],
      roles: [{ name: 'admin', rules: ['+@all'], isBuiltIn: true }],
      token: 't',
    },
  },
  loadFunctions: {
    request: { libraries: [Uint8Array.of(1)], removesOthers: true, writer: 2 ** 41, isRestore: true },
    response: {},
  },
  storeFunctions: {
    request: { version: 7, table: Uint8Array.of(1), readOnly: 'on', forwarded: true },
    response: { state: Uint8Array.of(2) },
  },
  getState: { request: { clusterId: 'c', mapVersion: 2 ** 41 }, response: { state: STATE } },
  storeUsers: {
    request: { version: 7, table: Uint8Array.of(1), forwarded: true },
    response: { state: Uint8Array.of(2) },
  },
  join: {
    request: { from: INSTANCE, clusterId: 'c' },
    response: { clusterId: 'c', nodeId: 3, state: STATE },
  },
  events: {
    request: { afterId: 2 ** 40, sinceMs: 5, limit: 3, kinds: ['alert'], forwarded: true },
    response: {
      events: [
        { id: 1, atMs: 2 ** 41, kind: 'alert', severity: 'error', node: 1, shard: 2, text: 'é', count: 3 },
      ],
      lastId: 1,
      isStale: true,
    },
  },
  recordEvents: { request: { batch: Uint8Array.of(0, 255) }, response: {} },
  // control-services.test.ts compares the rows of these lists with the proto.
  topKeys: {
    request: { limit: 3, withBigKeys: true, forwarded: true },
    response: {
      ...{ isSampling: true, windowMs: 1, reads: 2, writes: 3, hot: [], big: [] },
      ...{ searchedKeys: 4, totalKeys: 5, silentNodes: [6] },
    },
  },
  slowCommands: { request: { limit: 3, forwarded: true }, response: { commands: [], silentNodes: [2] } },
  clients: { request: { limit: 3, forwarded: true }, response: { clients: [], total: 1, silentNodes: [2] } },
  slotLoad: {
    request: { sinceMs: 2 ** 41, forwarded: true },
    response: {
      ...{ isSampling: true, stepMs: 1, slotsPerRange: 2, silentNodes: [3] },
      steps: [{ atMs: 4, reads: [0, 5], writes: [6, 0] }],
    },
  },
  prefixes: {
    request: { forwarded: true, assignedShards: [1, 2] },
    response: {
      ...{ isSampling: true, windowMs: 1, silentNodes: [2], missingShards: 3 },
      prefixes: [
        {
          prefix: Uint8Array.of(58),
          isHidden: true,
          reads: 3,
          misses: 4,
          evictedKeys: 5,
          keys: 6,
          memoryBytes: 7,
          savedBytes: 8,
        },
      ],
    },
  },
  logLevel: {
    request: { node: 2, levels: ['raft=debug'], forMs: 3 },
    response: { levels: [{ component: 'raft', level: 'debug', endsInMs: 3 }] },
  },
  traceClient: { request: { node: 2, address: 'a' }, response: { commands: [], skipped: 3 } },
  profile: { request: { node: 2, isHeapProfile: true, durationMs: 3 }, response: { gzip: Uint8Array.of(1) } },
  nodeReport: { request: { node: 2 }, response: { facts: '{}', metricsPage: 'a 1', logLines: ['{}'] } },
  transactions: {
    request: { forwarded: true },
    response: {
      stuck: [{ shard: 1, primary: 2, ageMs: 3, isWholeShard: true, keyCount: 4, keys: [Uint8Array.of(5)] }],
      contended: [{ key: Uint8Array.of(6), isHidden: true, shard: 7, conflicts: 8 }],
      ...{ stuckTotal: 9, conflicts: 10, windowMs: 11, silentNodes: [2] },
    },
  },
  advice: { request: {}, response: { advice: [], windowMs: 1, silentNodes: [2] } },
  usage: {
    request: { shardsOnly: true },
    response: {
      ...{ node: 1, windowMs: 2, prefixes: [], memoryBytesMax: 3, memoryItemsMax: 4 },
      replicas: [{ group: 1, charge: 2, items: 3, evictableBytes: 4 }],
      limits: [
        {
          ...{ kind: 'slot', node: 1, shard: 2, slot: 3, prefix: '', database: 0 },
          ...{ used: 5, max: 2 ** 33, growthPerHour: 6, secondsLeft: 0 },
        },
      ],
      shards: [
        {
          ...{ shard: 1, firstSlot: 2, lastSlot: 9, bytes: 2 ** 31, isMeasured: true, load: 7 },
          byLoad: { slot: 5, smallerPercent: 49, largestSlotPercent: 3 },
          links: [linkOf('a:* b', { databases: 3, usedMs: 2 ** 41 })],
        },
      ],
    },
  },
  popularKeys: {
    request: { prefix: Uint8Array.of(1) },
    response: { keys: [{ key: Uint8Array.of(2), score: 3 }] },
  },
  slotUsage: {
    request: { group: 3 },
    response: {
      slots: [{ slot: 7, keys: 2, memoryBytes: 2 ** 33 }],
      slotUses: [0, 5],
      links: [],
      neededSlots: [7],
    },
  },
  backupBegin: { request: {}, response: { clusterId: 'c', nowMs: 2 ** 41 } },
  backupCut: {
    request: { clusterId: 'c', pauseMsMax: 45, withUsers: true },
    response: {
      ...{ clusterVersion: 6, timeMs: 2 ** 41, pauseMs: 4, usersVersion: 7 },
      content: {
        placements: [{ database: 0, prefix: '', slot: 9, isQueue: true }],
        settings: [{ name: 'rebalance', value: 'manual' }],
        users: Uint8Array.of(1),
      },
      shards: [
        {
          position: POSITION,
          leader: 2,
          isFilling: true,
          committed: ['1-2'],
          skipped: [{ index: 8, term: 2, position: 1 }],
        },
      ],
    },
  },
  cutStep: {
    request: { step: 'pause', shards: [3, 4], pauseMsMax: 45 },
    response: {
      shards: [
        {
          position: POSITION,
          ownership: Uint8Array.of(1),
          prepared: ['1-2'],
          commits: ['3-4'],
          primaries: [4],
          hasForeignPops: true,
        },
      ],
      pauseMs: 4,
    },
  },
  backupCheckpoint: { request: { clusterId: 'c', shard: 3 }, response: { handle: 2 ** 33 } },
  backupRead: {
    request: { handle: 2 ** 33, offset: 2 ** 32, release: true },
    response: {
      ...{ isReady: true, index: 9, term: 2 },
      ...{ fileBytes: 2 ** 33, crc: 2 ** 31, dataBytes: 2 ** 34, page: Uint8Array.of(1) },
    },
  },
  backupLog: {
    request: {
      clusterId: 'c',
      shard: 3,
      after: { index: 9, term: 2 },
      offset: 7,
      until: { index: 11, term: 3 },
    },
    response: { isGone: true, records: Uint8Array.of(1), after: { index: 10, term: 2 }, offset: 8 },
  },
  backupKeep: { request: { reader: 'b', logs: [{ shard: 3, after: 2 ** 33 }] }, response: {} },
  archiveProgress: { request: { id: 'b@1', target: '/b', cutMs: 2 ** 41 }, response: {} },
  backupDone: { request: { id: 'b', target: '/b', beganMs: 2 ** 41, everyMs: 1000 }, response: {} },
  holdSlotMigrations: {
    request: { action: 'renew', id: 'r' },
    response: { runningPlan: 3, mapVersion: 2 ** 40 },
  },
  restoreState: {
    request: { action: 'set', expected: 'r', restore: null, users: Uint8Array.of(1) },
    response: {
      restore: {
        ...{ id: 'r', backup: 'b', source: '/b', options: '--ttl rebase', closesCluster: true },
        ...{ shardsDone: 1, shardsTotal: 2, persistentKeys: 2 ** 33, isFinishing: true },
      },
      nowMs: 2 ** 41,
    },
  },
  restoreShard: {
    request: {
      ...{ action: 'put', shard: 3, restore: 'r', records: Uint8Array.of(1) },
      piece: { id: 'p', offset: 4, totalBytes: 5 },
      staging: { key: Uint8Array.of(2), version: 6, isLast: true },
      version: 2 ** 33,
    },
    response: { keys: 5, stagedVersion: 7, isStagingLost: true },
  },
  canStop: {
    request: { node: 2 },
    response: { node: 2, canStop: true, reasons: ['why'], waitingFor: [3] },
  },
  traceKey: {
    request: { key: Uint8Array.of(0, 255), shard: 3 },
    response: {
      deletions: [
        {
          user: 'ann',
          address: 'h:9',
          protocol: 'resp',
          command: 'flushdb',
          ageMs: 2 ** 33,
          isForAllKeys: true,
        },
      ],
      keptChanges: 12,
      isCold: true,
      hasAllChanges: true,
    },
  },
  joinToken: {
    request: { validMs: 3_600_000 },
    response: { token: 'a token', expiresMs: 1_800_000_000_000 },
  },
  init: {
    request: { shards: 16, replicas: 3, waitMs: 30_000, allowFewer: true },
    response: { clusterId: 'c', nodes: [{ id: 1, addresses: ADDRESSES }], shards: 16, replicas: 3 },
  },
  bootstrap: {
    request: {
      step: 'genesis',
      initiator: INSTANCE,
      nodeId: 2,
      state: STATE,
      declared: [{ name: 'reads', value: 'lease' }],
    },
    response: { accepted: false, reason: 'claimed by another' },
  },
  place: {
    request: { action: 'add', database: 0, prefix: '', shard: 2, isQueue: true },
    response: {
      placements: [
        { database: 0, prefix: '', slot: 1024, shard: 2, isQueue: true },
        { prefix: 'bull:', slot: 7, shard: 1, isQueue: false },
      ],
      isChanged: true,
    },
  },
  upgrade: {
    request: { action: 'finish' },
    response: {
      clusterVersion: 2,
      target: 3,
      nodes: [{ id: 7, address: 'h:1', versions: { min: 1, max: 3 } }],
      state: STATE,
    },
  },
  report: {
    request: {
      group: 4,
      members: {
        configurationVersion: 7,
        highestId: 9,
        replicas: [
          { replica: 3, node: 1, isLearner: false },
          { replica: 9, node: 2, isLearner: true },
        ],
      },
    },
    response: { state: STATE },
  },
  config: {
    request: { action: 'set', name: 'eviction.policy', value: 'lru' },
    response: {
      settings: [
        { name: 'eviction.policy', value: 'lru', isDefault: false, accepts: 'none, lru', help: 'who goes' },
      ],
      state: STATE,
    },
  },
  order: {
    request: {
      clusterId: 'c',
      coordinatorTerm: 70_000_000_000,
      plan: 3,
      group: 4,
      action: 'change',
      expectedVersion: 7,
      add: [{ node: 2, replica: 9 }],
      promote: [9, 10],
      remove: [1],
      pauseMsMax: 200,
    },
    response: {
      members: {
        configurationVersion: 8,
        highestId: 9,
        replicas: [{ replica: 9, node: 2, isLearner: true }],
      },
      isJoint: true,
      leader: 2,
      learners: [
        {
          replica: 9,
          isReplicating: true,
          entriesBehind: 5,
          sentBytes: 2 ** 40,
          totalBytes: 2 ** 41,
          rejection: 'no room',
        },
      ],
      pausedMs: 12,
    },
  },
  transfer: {
    request: { group: 2, node: 3, forwarded: true },
    response: { leader: 3, tookMs: 12, isTemporary: true },
  },
  preferLeader: { request: { group: 2, node: 3, forwarded: true }, response: { state: STATE } },
  verify: {
    request: { group: 3, timeoutMs: 60_000 },
    response: {
      group: 3,
      index: 70_000_000_000,
      differsFrom: 69_000_000_000,
      replicas: (['equal', 'differs', 'corrupt', 'unreachable'] as const).map((verdict, i) => ({
        replica: i + 1,
        node: i + 2,
        isLearner: i === 3,
        verdict,
        hash: '0123456789abcdef',
        rehashedIndex: 70_000_000_001,
        items: 12,
        detail: 'in words',
      })),
    },
  },
  nodeLoad: {
    request: { samples: 3, merge: 10, withMetricsPage: true },
    response: {
      samples: [
        {
          durationMs: 2000,
          requests: 9,
          errors: 1,
          reads: 5,
          hits: 4,
          writes: 3,
          evicted: 2,
          cpuMicros: 6,
          residentBytes: 2 ** 35,
          dataBytes: 2 ** 33,
          latencies: [0, 7, 2],
        },
      ],
      shards: [{ shard: 3, items: 10, bytes: 800 }],
      dataLimitBytes: 2 ** 34,
      residentLimitBytes: 2 ** 36,
      diskFreeBytes: 2 ** 40,
      logBytes: 4096,
      connections: 6,
      lagEntries: 8,
      metricsPage: 'quorate_ready 1\n',
    },
  },
  mark: {
    request: { group: 3 },
    response: {
      index: 5,
      members: [
        { replica: 1, node: 2, isLearner: false },
        { replica: 4, node: 3, isLearner: true },
      ],
    },
  },
  audit: {
    request: { group: 3, replica: 4, index: 70_000_000_000, waitMs: 500, mode: 'slow' },
    response: { hash: '0123456789abcdef', isCorrupt: true, rehashedIndex: 9, items: 2, noted: STATE },
  },
  fence: {
    request: { group: 3, replica: 4, term: 5, configurationVersion: 6, isCorrupt: true },
    response: { isFenced: true },
  },
  checkpoint: {
    request: { group: 3, timeoutMs: 60_000 },
    response: {
      group: 3,
      replicas: [
        {
          replica: 4,
          node: 2,
          isLearner: true,
          outcome: 'written',
          index: 70_000_000_000,
          bytes: 5_000_000_000,
          tookMs: 1200,
          detail: '',
        },
        {
          replica: 5,
          node: 3,
          isLearner: false,
          outcome: 'unreachable',
          index: 0,
          bytes: 0,
          tookMs: 0,
          detail: 'gone',
        },
      ],
    },
  },
  erase: {
    request: { action: 'start', id: 'a', forwarded: true },
    response: {
      nodes: [
        { node: 2, state: 'erasing', replicas: 4, erasedReplicas: 3, detail: 'why', keptPrefixes: ['a:'] },
      ],
    },
  },
  writeCheckpoint: {
    request: { group: 3, replica: 4, waitMs: 500 },
    response: { outcome: 'rejected', index: 0, bytes: 0, tookMs: 3, detail: 'suspect' },
  },
  status: {
    request: {},
    response: {
      clusterId: 'c',
      nodeId: 1,
      ready: false,
      missing: ['shard 1 has no leader'],
      json: '{"a":1}',
    },
  },
  cluster: {
    request: { forwarded: true },
    response: {
      clusterId: 'c',
      clusterVersion: 3,
      mapVersion: 70_000_000_000,
      readOnly: 'a restore is in progress',
      copiedUpToMs: 1_700_000_000_000,
      coordinator: 2,
      replicas: 3,
      nodes: [
        {
          id: 2,
          state: 'draining',
          isAlive: true,
          unreachableFrom: [3],
          isFlapping: true,
          addresses: ADDRESSES,
          labels: ['zone=a', 'host=h1'],
          weight: 100,
          bootNumber: 4,
          versions: { min: 1, max: 3 },
          replicas: 16,
          leaders: 5,
        },
      ],
      shards: [
        {
          id: 1,
          firstSlot: 0,
          lastSlot: 16_383,
          leader: 2,
          configurationVersion: 9,
          replicas: [{ replica: 4, node: 2, isLearner: true }],
        },
      ],
      plans: [PLAN],
    },
  },
  manage: {
    request: { action: 'migrate', group: 1, from: 2, to: 3, dryRun: true, forwarded: false },
    response: { plan: PLAN, problems: ['node 3 is down'] },
  },
};

const MANAGE: readonly ManageRequest[] = [
  ...(['admit', 'drain', 'undrain', 'remove'] as const).map((action) => ({ action, node: 3 })),
  ...(['pause', 'resume', 'abort'] as const).map((action) => ({ action, plan: 7 })),
  { action: 'recover' as const, group: 4, replica: 5 },
  { action: 'skip' as const, group: 4, index: 2 ** 40, position: 3, withoutNodes: [2, 5] },
  { action: 'split' as const, group: 4, at: 100, parts: 2, nodes: [3, 1], force: true },
  { action: 'merge' as const, group: 4, source: 5, force: false },
  { action: 'moveSlots' as const, firstSlot: 0, lastSlot: 9, to: 2, force: true },
  { action: 'rebalance' as const },
].map((request) => ({ ...request, dryRun: false, forwarded: true }));

const METHODS = Object.keys(SAMPLES) as ControlMethod[];
/** The answers of DNS. Other names don't exist. */
const answers = new Map<string, Promise<string[]>>();
const names = new NameResolver(null, (host) => answers.get(host) ?? Promise.resolve('not_found'));
const client = createGrpcControlClient(undefined, '', undefined, names);
let closers: (() => Promise<void>)[] = [];

afterEach(async () => {
  for (const close of closers) await close();
  closers = [];
});

function listen(handler: ControlHandler, address = '127.0.0.1:0'): Promise<string> {
  return new Promise((resolve, reject) => {
    grpcServer().listen(address, onlyControl(handler), (error, bound, close) => {
      closers.push(() => new Promise((closed) => close(closed)));
      if (error) reject(error);
      else resolve(bound);
    });
  });
}

/** Listens until the test is over. */
async function portOf(server: net.Server): Promise<number> {
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  closers.push(() => new Promise((closed) => server.close(() => closed())));
  return (server.address() as net.AddressInfo).port;
}

type Outcome = { failure: ControlFailure | null; response: unknown };

function call<M extends ControlMethod>(
  address: string,
  method: M,
  request: ControlMethods[M]['request'],
  deadlineMs = 5_000,
): Promise<Outcome> {
  return new Promise((resolve) => {
    client.call(address, method, request, deadlineMs, (failure, response) => resolve({ failure, response }));
  });
}

/** Converts Buffers to plain byte arrays, so that they can be compared. */
function plain(value: unknown): unknown {
  if (value instanceof Uint8Array) return [...value];
  if (Array.isArray(value)) return value.map(plain);
  if (typeof value !== 'object' || value === null) return value;
  return Object.fromEntries(Object.entries(value).map(([key, inner]) => [key, plain(inner)]));
}

describe('control over gRPC', () => {
  it('carries every request and response intact', async () => {
    const seen: unknown[] = [];
    const address = await listen((method, request, reply) => {
      seen.push(plain(request));
      reply(null, SAMPLES[method].response);
    });
    for (const method of METHODS) {
      const { failure, response } = await call(address, method, SAMPLES[method].request);
      expect(failure).toBeNull();
      expect(plain(response)).toEqual(plain(SAMPLES[method].response));
    }
    expect(seen).toEqual(METHODS.map((method) => plain(SAMPLES[method].request)));
  });

  it('carries every plan request, and an answer without a plan', async () => {
    const seen: unknown[] = [];
    const response = { plan: null, problems: [], losses: ['all'] };
    const address = await listen((_, request, reply) => {
      seen.push(request);
      reply(null, response as never);
    });
    for (const request of MANAGE) expect((await call(address, 'manage', request)).response).toEqual(response);
    expect(seen).toEqual(MANAGE);
  });

  it('carries every bootstrap step', async () => {
    const steps: string[] = [];
    const address = await listen((_, request, reply) => {
      if ('step' in request) steps.push(request.step);
      reply(null, SAMPLES.bootstrap.response as never);
    });
    for (const step of ['claim', 'genesis', 'release'] as const) {
      await call(address, 'bootstrap', { ...SAMPLES.bootstrap.request, step });
    }
    expect(steps).toEqual(['claim', 'genesis', 'release']);
  });

  it('carries empty bytes, empty lists and zeros', async () => {
    const response = { clusterId: '', nodeId: 0, state: new Uint8Array(0) };
    const address = await listen((_, __, reply) => reply(null, response as never));
    expect(plain((await call(address, 'join', { from: INSTANCE, clusterId: '' })).response)).toEqual(
      plain(response),
    );
  });

  it('carries every failure reason with its message', async () => {
    const reasons = Object.keys(ERROR_REASONS) as ErrorReason[];
    let next = 0;
    const address = await listen((_, __, reply) => {
      const code = reasons[next++] ?? 'INTERNAL';
      reply({ code, message: `because of ${code}: ünïcode %` }, null);
    });
    for (const code of reasons) {
      const { failure } = await call(address, 'status', {});
      expect(failure).toEqual({ code, message: `because of ${code}: ünïcode %` });
    }
  });

  it('reports why no node is reachable at an address', async () => {
    const web = http.createServer((_, reply) => reply.end('hello'));
    const closing = net.createServer((socket) => socket.destroy());
    const [webPort, closingPort] = [await portOf(web), await portOf(closing)];
    const failures = [];
    for (const address of [
      '127.0.0.1:1',
      'no-such-host.invalid:7600',
      `127.0.0.1:${webPort}`,
      `127.0.0.1:${closingPort}`,
    ])
      failures.push((await call(address, 'status', {})).failure);
    const isOther =
      "it closed the connection: it may be stopping, have too many connections or not allow this address, or this isn't a Quorate node's gRPC port, or it requires TLS";
    expect(failures).toEqual(
      [
        "127.0.0.1:1 can't be reached: connection refused (nothing is listening there)",
        "no-such-host.invalid:7600 can't be reached: DNS has no address for no-such-host.invalid",
        `127.0.0.1:${webPort} can't be reached: ${isOther}`,
        `127.0.0.1:${closingPort} can't be reached: ${isOther}`,
      ].map((message) => ({ code: 'UNAVAILABLE', message })),
    );
  });

  it('looks a name up again soon after its address changed', { timeout: 20_000 }, async (context) => {
    skipWithout('loopback addresses other than 127.0.0.1', context);
    const address = await listen((method, _, reply) => reply(null, SAMPLES[method].response));
    answers.set('node.example', Promise.resolve(['127.0.0.9']));
    const named = address.replace('127.0.0.1', 'node.example');
    expect((await call(named, 'status', {})).failure?.code).toBe('UNAVAILABLE');
    answers.set('node.example', Promise.resolve(['127.0.0.1']));
    await expect.poll(async () => (await call(named, 'status', {})).failure, { timeout: 15_000 }).toBeNull();
  });

  it('connects to the last known address while DNS is silent, and names DNS if there is none', async () => {
    const address = await listen((method, _, reply) => reply(null, SAMPLES[method].response));
    const named = address.replace('127.0.0.1', 'known.example');
    answers.set('known.example', Promise.resolve(['127.0.0.1']));
    await names.resolve('known.example');
    for (const host of ['known.example', 'new.example']) answers.set(host, new Promise(() => undefined));
    expect((await call(named, 'status', {})).failure).toBeNull();
    expect((await call('new.example:7600', 'status', {}, 100)).failure).toMatchObject({
      code: 'UNAVAILABLE',
      message: expect.stringContaining("new.example:7600 can't be reached: DNS "),
      isResolving: true,
    });
  });

  it('leaves an old address that never completes a connection', { timeout: 30_000 }, async (context) => {
    skipWithout('loopback addresses other than 127.0.0.1', context);
    const address = await listen((method, _, reply) => reply(null, SAMPLES[method].response));
    const silent = net.createServer((socket) => {
      socket.on('error', () => undefined).unref();
      answers.set('moved.example', Promise.resolve(['127.0.0.1']));
    });
    await new Promise<void>((resolve) => silent.listen(Number(address.split(':')[1]), '127.0.0.9', resolve));
    answers.set('moved.example', Promise.resolve(['127.0.0.9']));
    const { failure } = await call(address.replace('127.0.0.1', 'moved.example'), 'status', {}, 20_000);
    silent.close();
    expect(failure).toBeNull();
  });

  it('enforces its deadline when the peer is silent', async () => {
    const address = await listen(() => undefined);
    const { failure } = await call(address, 'status', {}, 100);
    expect(failure).toMatchObject({ code: 'OUTCOME_UNKNOWN', message: expect.stringContaining('in time') });
  });

  it('distinguishes a connection that broke during a call from one that never existed', async () => {
    let hasCome = false;
    const address = await listen(() => void (hasCome = true));
    const [, port] = address.split(':');
    const sockets: net.Socket[] = [];
    const relay = net.createServer((socket) => {
      const onward = net.connect(Number(port), '127.0.0.1');
      sockets.push(socket, onward);
      socket
        .on('error', () => undefined)
        .pipe(onward.on('error', () => undefined))
        .pipe(socket);
    });
    await new Promise<void>((resolve) => relay.listen(0, '127.0.0.1', resolve));
    const relayed = `127.0.0.1:${(relay.address() as net.AddressInfo).port}`;
    const pending = call(relayed, 'config', SAMPLES.config.request, 10_000);
    await expect.poll(() => hasCome, { timeout: 5_000 }).toBe(true);
    for (const socket of sockets) socket.destroy();
    expect((await pending).failure).toMatchObject({ code: 'OUTCOME_UNKNOWN' });
    await new Promise((resolve) => relay.close(resolve));

    // This server accepts connections and never responds, so no request was sent that could have taken effect.
    const silent = net.createServer((socket) => void sockets.push(socket));
    await new Promise<void>((resolve) => silent.listen(0, '127.0.0.1', resolve));
    const waiting = `127.0.0.1:${(silent.address() as net.AddressInfo).port}`;
    const { failure } = await call(waiting, 'config', SAMPLES.config.request, 300);
    expect(failure?.code).toBe('UNAVAILABLE');
    for (const socket of sockets) socket.destroy();
    await new Promise((resolve) => silent.close(resolve));
  });

  it('reaches a node that came back', async () => {
    const handler: ControlHandler = (method, _, reply) => reply(null, SAMPLES[method].response);
    const address = await listen(handler);
    expect((await call(address, 'status', {})).failure).toBeNull();
    await closers.pop()?.();
    // The client may send one more call on the old connection before it notices that the connection has closed.
    expect((await call(address, 'status', {})).failure?.code).toMatch(/^(UNAVAILABLE|OUTCOME_UNKNOWN)$/);
    expect((await call(address, 'status', {})).failure?.code).toBe('UNAVAILABLE');
    await listen(handler, address);
    await expect.poll(async () => (await call(address, 'status', {})).failure, { timeout: 5_000 }).toBeNull();
  });

  it('names a port in use', async () => {
    const other = net.createServer();
    await new Promise<void>((resolve) => other.listen(0, '127.0.0.1', resolve));
    const { port } = other.address() as net.AddressInfo;
    await expect(listen(() => undefined, `127.0.0.1:${port}`)).rejects.toMatchObject({
      code: 'EADDRINUSE',
      message: `127.0.0.1:${port} is in use`,
    });
    await new Promise((resolve) => other.close(resolve));
  });

  it("tells the handler how much time is left until the caller's deadline", async () => {
    const address = await listen((_method, _request, reply, timeoutMs) =>
      reply({ code: 'REJECTED', message: String(timeoutMs) }, null),
    );
    const { failure } = await call(address, 'status', {}, 3_600_000);
    expect(Math.round(Number(failure?.message) / 3_600_000)).toBe(1);
  });

  it('closes although a call is in flight', async () => {
    let hasArrived = false;
    const address = await listen(() => void (hasArrived = true));
    const pending = call(address, 'status', {}, 10_000);
    await expect.poll(() => hasArrived).toBe(true);
    await closers.pop()?.();
    expect((await pending).failure?.code).toBeDefined();
  });
});
