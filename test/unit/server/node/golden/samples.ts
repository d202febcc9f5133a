/**
 * One sample of everything that state machines and nodes write. test/golden/state-v1.json and meta-v10.json were
 * generated from these samples.
 */
import { ByteWriter, QuorateError } from '../../../../../src/foundation/base/index.js';
import { createKv, encodeReap, type Kv } from '../../../../../src/shard/kv/index.js';
import {
  KvError,
  putArray,
  putBytes,
  putDouble,
  putError,
  putErrorText,
  putFailed,
  putInt,
  putMap,
  putNullArray,
  putOk,
  putSet,
  putText,
} from '../../../../../src/shard/protocol/index.js';
import {
  encodeAdmit,
  encodeAdvance,
  encodeBeginPlan,
  encodeBootstrap,
  encodePrefer,
  encodeRaise,
  encodeRegister,
  encodeReport,
  encodeSetting,
  encodeShares,
  encodePlanAction,
  firstMembers,
  MetaMachine,
  NO_COORDINATION,
  type MetaState,
} from '../../../../../src/cluster/meta/index.js';
import type { StateMachine } from '../../../../../src/foundation/ports/index.js';
import {
  encodeHints,
  encodeMembership,
  encodeNumber,
  encodeRejection,
  encodeText,
  VALUE_BOOT,
  VALUE_FENCE,
  VALUE_HINTS,
  VALUE_INSTANCE,
  VALUE_MEMBER,
  VALUE_REJECTION,
} from '../../../../../src/cluster/membership/node-identity.js';
import { LeaderHints } from '../../../../../src/foundation/topology/index.js';
import { cmd, encodeEntry, dueForReap } from '../../../shard/kv/kv-driver.js';

export type Sample = string | string[];

const FIRST_MS = 1_700_000_000_000;
const LATER_MS = FIRST_MS + 5000;
const OPTIONS = {
  hashSeed: 2 ** 45 + 99,
  valueBytesMax: 1024,
  firstSlot: 1,
  lastSlot: 16_382,
  initialClusterVersion: 7,
};

export const META_STATE: MetaState = {
  clusterId: 'cluster-a',
  clusterVersion: 7,
  mapVersion: 2 ** 33 + 4,
  nextNodeId: 3,
  replicas: 2,
  nodes: [
    { id: 1, instanceId: 'one', addresses: addresses('a'), state: 'up', versions: { min: 7, max: 7 } },
    { id: 2, instanceId: 'two', addresses: addresses('b'), state: 'draining', versions: { min: 7, max: 8 } },
  ],
  shards: [
    {
      id: 1,
      firstSlot: 0,
      lastSlot: 16383,
      initialClusterVersion: 7,
      configurationVersion: 5,
      highestId: 7,
      replicas: [
        { replica: 1, node: 1, isLearner: false },
        { replica: 7, node: 2, isLearner: true },
      ],
    },
  ],
  metaGroup: firstMembers([{ replica: 3, node: 1 }]),
  settings: [],
  shares: [],
  ...NO_COORDINATION,
};

export const MEMBERSHIP = { clusterId: 'cluster-a', nodeId: 2, state: META_STATE };
export const BOOT_NUMBER = 2 ** 34 + 1;
export const REJECTION = new QuorateError('NODE_REMOVED', 'node 3 was removed');

function addresses(host: string): MetaState['nodes'][number]['addresses'] {
  return {
    grpc: `${host}:1`,
    peer: `${host}:2`,
    resp: `${host}:3`,
    respMoved: `${host}:4`,
    respSentinel: `${host}:5`,
    http: '',
  };
}

export const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex');

function written(write: (w: ByteWriter) => void): Uint8Array {
  const w = new ByteWriter();
  write(w);
  return w.take();
}

/** Two entries; the second one reaps. */
function kvEntries(): [Uint8Array, Uint8Array] {
  const keys = ['a', 'missing'];
  const first = encodeEntry(FIRST_MS, [
    cmd.set('a', 'old'),
    cmd.flush(),
    cmd.set('a', '5', { flags: 'nx get', pxAt: FIRST_MS + 60_000 }),
    cmd.mset([
      ['b', 'bee'],
      ['c', ''],
    ]),
    cmd.set('due', 'soon gone', { px: 1000 }),
    cmd.incrby('a', -7n),
    cmd.expire('b', { flags: 'nx', px: 90_000 }),
    cmd.expire('a', { pxAt: FIRST_MS + 70_000 }),
    cmd.persist('a'),
    cmd.many('del', ['c', 'missing']),
    cmd.get('a'),
    cmd.many('exists', keys),
    cmd.many('mget', keys),
    cmd.ttl('b'),
    cmd.type('a'),
    cmd.incrby('b', 1n),
    cmd.dbsize(),
  ]);
  const kv = makeKv();
  kv.apply(1, 1, first, null);
  const reap = written((w) => encodeReap(w, dueForReap(kv, LATER_MS, 10)));
  return [first, encodeEntry(LATER_MS, [reap])];
}

export function makeKv(): Kv {
  return createKv(OPTIONS);
}

export function makeMeta(): MetaMachine {
  return new MetaMachine(() => undefined);
}

/** Applies the entries, and returns their commands' results. */
export function resultsOf(machine: StateMachine, entries: readonly Uint8Array[]): string[] {
  const results: string[] = [];
  entries.forEach((entry, i) =>
    machine.apply(i + 1, 1, entry, {
      onResult: (_position, bytes, start, end) => void results.push(hex(bytes.slice(start, end))),
    }),
  );
  return results;
}

/** One item per chunk, sorted after the header, because the order of items isn't part of the format. */
export function snapshotOf(machine: StateMachine): string[] {
  const source = machine.snapshot();
  const chunks: string[] = [];
  for (let chunk = source.next(1); chunk !== null; chunk = source.next(1)) chunks.push(hex(chunk));
  return [...chunks.slice(0, 1), ...chunks.slice(1).sort()];
}

function otherResults(): Uint8Array {
  return written((w) => {
    putArray(w, 9);
    putMap(w, 1);
    putDouble(w, 0.1);
    putSet(w, 0);
    putNullArray(w);
    putErrorText(w, 'ERR syntax error');
    putOk(w);
    putInt(w, 2 ** 40);
    putInt(w, -(2n ** 63n));
    putBytes(w, Uint8Array.of(1, 2));
    putText(w, 'none');
    putError(w, KvError.wrongType);
    putFailed(w, 'NOT_LEADER', 'ask node 2', 2);
  });
}

const PROFILE = { weight: 250, labels: ['zone=a', 'host=h1'], bootNumber: BOOT_NUMBER, nonce: 'n1' };
const THREE_NODES: MetaState = {
  ...META_STATE,
  nextNodeId: 4,
  nodes: ['one', 'two', 'three'].map((instanceId, i) => ({
    id: i + 1,
    instanceId,
    addresses: addresses(instanceId),
    state: 'up',
    versions: { min: 7, max: 8 },
  })),
  profiles: [{ node: 1, ...PROFILE }],
};

/** Commands of many kinds, including two that are rejected and one that is malformed. */
function metaEntry(): Uint8Array {
  const start = { versions: { min: 7, max: 8 }, profile: PROFILE };
  const drop = [{ node: 1, replica: 1 }];
  const move = { group: 1, add: [{ node: 3, replica: 0 }], drop, staysLearner: false };
  const step = { plan: 1, move: 0, note: 'because' };
  return encodeEntry(FIRST_MS, [
    encodeBootstrap(THREE_NODES),
    encodeShares(META_STATE.mapVersion, [{ group: 1, bytesMax: 2 ** 40, itemsMax: 5 }]),
    encodeRegister({ ...start, instanceId: 'four', addresses: addresses('four') }),
    encodeRegister({
      ...start,
      instanceId: 'one',
      addresses: addresses('one'),
      profile: { ...PROFILE, nonce: 'x' },
    }),
    encodeBeginPlan({ id: 0, kind: 'migrate', node: 0, note: 'by hand', moves: [move] }),
    encodeAdvance({ ...step, from: 'planned', to: 'adding', replicas: [8] }),
    encodePlanAction(1, 'pause'),
    encodeBeginPlan({ id: 0, kind: 'drain', node: 2, note: '', moves: [] }),
    encodeAdmit(2),
    encodePrefer([{ group: 1, node: 2 }]),
    encodeReport(1, {
      configurationVersion: 6,
      highestId: 7,
      replicas: [{ replica: 1, node: 1, isLearner: false }],
    }),
    encodeSetting('eviction.policy', 'lru'),
    encodeRaise(9),
    encodeRaise(8),
    Uint8Array.of(99),
  ]);
}

/** All samples of the meta group, by name. */
export function makeMetaSamples(): Record<string, Sample> {
  const meta = makeMeta();
  const results = resultsOf(meta, [metaEntry()]);
  const hints = new LeaderHints();
  hints.update(1, 7, 5, 2);
  hints.update(0, 2 ** 33, 1, 1);
  return {
    'meta entry': hex(metaEntry()),
    'meta results': results,
    'meta snapshot': snapshotOf(meta),
    'meta state hash': meta.stateHash(),
    [VALUE_MEMBER]: hex(encodeMembership(MEMBERSHIP)),
    [VALUE_REJECTION]: hex(encodeRejection(REJECTION)),
    [VALUE_HINTS]: hex(encodeHints(hints)),
    [VALUE_FENCE]: hex(encodeNumber(BOOT_NUMBER)),
  };
}

/** All other samples, by name. */
export function makeSamples(): Record<string, Sample> {
  const kv = makeKv();
  const entries = kvEntries();
  const kvResults = resultsOf(kv, entries);
  return {
    'kv entries': entries.map(hex),
    'kv results': kvResults,
    'kv snapshot': snapshotOf(kv),
    'kv state hash': kv.stateHash(),
    'other results': hex(otherResults()),
    [VALUE_INSTANCE]: hex(encodeText('instance-a')),
    [VALUE_BOOT]: hex(encodeNumber(BOOT_NUMBER)),
  };
}
