/** How a shard undoes pops: for a node that requeues them, and for one that has gone silent. */
import { createHash } from 'node:crypto';
import { describe, expect, test } from 'vitest';
import {
  EMPTY_BYTES,
  encodeUtf8,
  must,
  NO_PLACEMENTS,
  slotOfKey,
} from '../../../../../src/foundation/base/index.js';
import {
  appendRequeue,
  DATA_COMMAND_LIST,
  encodeAcknowledge,
  encodeRedeliver,
  encodeSetBudget,
  readRequeueResult,
  REQUEUE_FOR_CLIENT,
  REQUEUE_UNLESS_CLAIMED,
  UNACKNOWLEDGED_BYTES_MAX,
  UNDO_PIECE_BYTES,
  UndoPieces,
  type Kv,
} from '../../../../../src/shard/kv/index.js';
import { beginCommand, HeaderFlag, Op, Tag } from '../../../../../src/shard/protocol/index.js';
import { evalCommand } from '../../../../support/script-engine.js';
import { call, chunksOf, cmd, loadedFrom } from '../kv-driver.js';
import { encoded, RuleDriver } from '../rules/rule-driver.js';
import { ofNode, RESOLVE, resultOf } from './node-requests.js';

import type { LocalState } from '../../../../../src/shard/kv/commands/command-context.js';
import { LONG_REPLY_STORED_MS } from '../../../../../src/shard/kv/sessions/sessions.js';
import { putBytes } from '../../../../../src/shard/protocol/result.js';

const REDELIVERS = { q: { redeliver: true } };

function request(line: string): Uint8Array {
  const [name = '', ...args] = line.split(' ');
  return call(name, ...args);
}

function requeue(sequence: number, undo: Uint8Array = EMPTY_BYTES): Uint8Array {
  return encoded((w) => {
    beginCommand(w, Op.requeue);
    appendRequeue(w, 77, sequence, undo);
  });
}

function undosOf(pop: Uint8Array, result: Uint8Array): Uint8Array[] {
  const pieces = UndoPieces.of(pop, result);
  while (!pieces.divide());
  const undos = [pieces.current()];
  while (pieces.advance()) undos.push(pieces.current());
  return undos;
}

const undoOf = (pop: Uint8Array, result: Uint8Array): Uint8Array => must(undosOf(pop, result)[0], 'undo');

function redeliver(d: RuleDriver, heardAt = d.kv.unacknowledgedPops.get(77)?.heardAt ?? 0): unknown {
  return d.run(encoded((w) => encodeRedeliver(w, 77, heardAt)));
}

const acknowledge = (...sequences: number[]): Uint8Array =>
  encoded((w) => encodeAcknowledge(w, 77, 1, sequences));

const LIST = ['rpush q a b c d', 'lrange q 0 -1'] as const;
const SET = ['sadd q 1 2 3 4', 'smembers q'] as const;
const SORTED_SET = ['zadd q -inf a 0.1 b 3 c 1e300 d', 'zrange q 0 -1 withscores'] as const;
const POPS = [
  ...['lpop q', 'lpop q 3', 'rpop q', 'rpop q 9', 'blpop none q 0', 'brpop q 0'].map((pop) => [pop, ...LIST]),
  ...['lmpop 2 none q LEFT count 2', 'lmpop 1 q right count 2'].map((pop) => [pop, ...LIST]),
  ...['blmpop 0 1 q left', 'blmpop 0 2 left q RIGHT count 3'].map((pop) => [pop, ...LIST]),
  ...['spop q', 'spop q 2', 'spop q 9'].map((pop) => [pop, ...SET]),
  ...['zpopmin q', 'zpopmin q 2', 'zpopmax q 9', 'bzpopmin none q 0', 'bzpopmax q 0'].map((pop) => [
    pop,
    ...SORTED_SET,
  ]),
  ...['zmpop 2 none q min count 2', 'bzmpop 0 1 q max count 3'].map((pop) => [pop, ...SORTED_SET]),
] as [pop: string, fill: string, show: string][];

test('the commands that can be undone are the plain pops', () => {
  const marked = DATA_COMMAND_LIST.filter(({ definition }) => definition?.requeue !== undefined);
  expect(new Set(marked.map(({ name }) => name))).toEqual(new Set(POPS.map(([pop]) => pop.split(' ')[0])));
});

test.each(POPS)('%s is undone exactly, in its database', (pop, fill, show) => {
  const d = new RuleDriver();
  const inDatabase = (line: string): Uint8Array => cmd.inDatabase(3, request(line));
  const contents = (): Uint8Array => resultOf(d, inDatabase(show));
  d.run(inDatabase(fill));
  const before = contents();
  const result = resultOf(d, ofNode(inDatabase(pop), 1));
  expect(contents()).not.toEqual(before);
  expect(d.run(requeue(1, undoOf(inDatabase(pop), result)))).toBe(1n);
  expect(contents()).toEqual(before);

  d.setRules(REDELIVERS);
  expect(resultOf(d, ofNode(inDatabase(pop), 2))[0]).toBe(Tag.unacknowledged);
  expect(redeliver(d)).toBe(1n);
  expect(contents()).toEqual(before);
});

test.each([
  ['lpop q 22', 'rpush', LIST[1]],
  ['lmpop 2 none q right count 22', 'rpush', LIST[1]],
  ['zmpop 1 q max count 22', 'zadd', SORTED_SET[1]],
])('%s is undone in pieces if it is long, also after a checkpoint', (pop, push, show) => {
  const d = new RuleDriver();
  const ELEMENT_BYTES = 100_000;
  for (let i = 0; i < 24; i++)
    d.run(call(push, 'q', ...(push === 'zadd' ? [`${i / 8}`] : []), `${i}:`.padEnd(ELEMENT_BYTES, `${i}`)));
  const contents = (): string =>
    createHash('sha1')
      .update(resultOf(d, request(show)))
      .digest('hex');
  const before = contents();
  const result = resultOf(d, ofNode(request(pop), 1));
  const undos = undosOf(request(pop), result);
  expect(undos.map(({ length }) => length < UNDO_PIECE_BYTES + ELEMENT_BYTES)).toEqual([true, true]);
  for (const undo of undos) d.run(requeue(1, undo));
  expect(contents()).toBe(before);

  d.setRules(REDELIVERS);
  const recorded = resultOf(d, ofNode(request(pop), 2));
  expect([recorded[0], Buffer.compare(recorded.subarray(1), result)]).toEqual([Tag.unacknowledged, 0]);
  const hash = d.kv.stateHash();
  d.kv = loadedFrom(chunksOf(d.kv));
  expect(d.kv.stateHash()).toBe(hash);
  expect([redeliver(d), contents()]).toEqual([1n, before]);
  const { pops } = (d.kv as Kv & LocalState).state.sessions;
  expect([pops.bytes, pops.sumA, pops.sumB]).toEqual([0, 0, 0]);
});

test('a pop is rejected with an error of its own while the unacknowledged pops are full', () => {
  const d = new RuleDriver(REDELIVERS);
  d.run(request(LIST[0]));
  (d.kv as Kv & LocalState).state.sessions.pops.bytes = UNACKNOWLEDGED_BYTES_MAX;
  expect([d.run(ofNode(request('lpop q'), 1)), d.read(request('llen q'))]).toEqual(['-popsFull', 4n]);
});

test('elements are requeued despite a full prefix, a full shard or the work budget', () => {
  const d = new RuleDriver(REDELIVERS, {
    sliceSteps: 1e9,
    limits: { requestStepsMax: 400_000, stepsPerElement: 0, paidStepsPerMs: 1e9 },
  });
  const elements = Array.from({ length: 3000 }, (_, i) => `element ${i}`);
  d.run(cmd.many('rpush', ['q', ...elements]));
  expect(resultOf(d, ofNode(request('lpop q 2999'), 1))[0]).toBe(Tag.unacknowledged);
  d.setRules({ q: { redeliver: true, bytesMax: 1, eviction: 'never' } });
  d.run(encoded((w) => encodeSetBudget(w, { version: 1, bytesMax: 1, itemsMax: 0 })));
  expect(d.run(requeue(1))).toBe(1n);
  expect(d.read(request('lrange q 0 -1'))).toEqual(elements.map((element) => `$${element}`));
  expect(d.run(request('set q2 v'))).toBe('-prefixFull');
});

test('a newer score, and a key of another type, are left alone', () => {
  const d = new RuleDriver(REDELIVERS);
  d.apply(request('zadd q 1 a'), request('rpush q2 a'));
  resultOf(d, ofNode(request('zpopmin q'), 1));
  resultOf(d, ofNode(request('lpop q2'), 2));
  d.apply(request('zadd q 5 a'), request('set q2 text'));
  expect(redeliver(d)).toBe(2n);
  expect([d.read(request('zcount q 5 5')), d.read(cmd.get('q2'))]).toEqual([1n, '$text']);
});

test('unacknowledged pops return in order, once, even after a checkpoint, and the node then finds them not applied', () => {
  const d = new RuleDriver(REDELIVERS);
  d.run(request(LIST[0]));
  for (const sequence of [1, 2, 3]) resultOf(d, ofNode(request('lpop q'), sequence));
  expect(d.run(acknowledge(2, 9))).toBe(1n);
  const hash = d.kv.stateHash();
  const chunks = chunksOf(d.kv);
  expect(() => loadedFrom(chunks.filter(([kind]) => kind !== 21))).toThrow('sessions are not those');
  d.kv = loadedFrom(chunks);
  expect(d.kv.stateHash()).toBe(hash);
  expect([redeliver(d), redeliver(d), d.run(requeue(1)), d.run(acknowledge(3))]).toEqual([2n, 0n, 0n, 0n]);
  expect([d.run(ofNode(RESOLVE, 1)), d.run(ofNode(request('lpop q'), 3))]).toEqual([
    '-notApplied',
    '-notApplied',
  ]);
  expect(d.read(request(LIST[1]))).toEqual(['$a', '$c', '$d']);
});

test('a node that was active meanwhile keeps its pops, and they outlive its session', () => {
  const d = new RuleDriver(REDELIVERS);
  d.run(request(LIST[0]));
  resultOf(d, ofNode(request('lpop q'), 1));
  const heardAt = d.kv.unacknowledgedPops.get(77)?.heardAt;
  d.run(acknowledge());
  expect(redeliver(d, heardAt)).toBe(0n);
  d.nowMs += 3_600_000;
  expect(redeliver(d)).toBe(1n);
});

test('only a plain pop of a node that took something from a key with the rule is recorded', () => {
  const d = new RuleDriver({ ...REDELIVERS, 'q:': { ttlMs: 1000 } });
  d.apply(
    request('rpush q a b c d e'),
    request('rpush other a'),
    request('rpush q:inherits a'),
    request('set qs v'),
  );
  const others = [
    ...['lpop other', 'lpop qnone', 'lpop q 0', 'lpop qs', 'getdel qs', 'lmove q q2 left left'].map(request),
    cmd.transaction([request('lpop q')]),
    evalCommand("return redis.call('LPOP', KEYS[1])", ['q']),
  ];
  others.forEach((command, i) => resultOf(d, ofNode(command, i + 1)));
  d.run(cmd.inSession(request('lpop q'), { session: 5, sequence: 1 }));
  expect(d.kv.unacknowledgedPops.size).toBe(0);
  resultOf(d, ofNode(request('lpop q:inherits'), 99));
  expect(d.kv.unacknowledgedPops.size).toBe(1);
});

test.each(['sealed', 'migrated'])(
  'a shard does not touch a key that is %s, and keeps its unacknowledged pops',
  (how) => {
    const d = new RuleDriver(REDELIVERS);
    d.apply(request(LIST[0]), request('rpush stays a b'));
    for (const sequence of [1, 2, 3]) resultOf(d, ofNode(request('lpop q'), sequence));
    const { state } = d.kv as Kv & LocalState;
    const slot = slotOfKey(encodeUtf8('stays'));
    const next = { firstSlot: slot, lastSlot: slot, placements: NO_PLACEMENTS };
    state.setOwnership({ ...state.ownership, epoch: 1, next });
    state.seal();
    if (how !== 'sealed') state.setOwnership({ ...next, epoch: 2, next: null });
    const { lastVersion } = state;

    const plain = encoded((w) => {
      beginCommand(w, Op.requeue);
      const element = encoded((result) => putBytes(result, encodeUtf8('x'), 0, 1));
      for (const key of ['stays', 'q', 'stays'])
        appendRequeue(w, 77, 9, undoOf(request(`lpop ${key}`), element));
    });
    const result = resultOf(d, plain);
    expect(readRequeueResult(result, 0, result.length, 3)).toEqual({ doneCount: 1, undoneCount: 1 });
    expect([d.run(requeue(3)), d.run(requeue(3)), redeliver(d), redeliver(d)]).toEqual([1n, 0n, 2n, 0n]);
    expect(state.lastVersion).toBe(lastVersion + 1);

    const hash = d.kv.stateHash();
    d.kv = loadedFrom(chunksOf(d.kv));
    const { undos, strandedCount } = must(d.kv.unacknowledgedPops.get(77), 'pops');
    expect([d.kv.stateHash(), [...undos.keys()], strandedCount]).toEqual([hash, [3, 2, 1], 3]);
    expect([d.run(acknowledge(1, 2, 3)), d.kv.unacknowledgedPops.size]).toEqual([3n, 0]);
  },
);

/** A try of a blocking call whose own session is 77, in the session of a node. */
function ofCall(line: string, sequence = 1, lowestPending = 1): Uint8Array {
  const inner = cmd.inSession(request(line), { sequence, lowestPending });
  inner[1] = (inner[1] as number) | HeaderFlag.connectionSession;
  return ofNode(inner, sequence, { session: 78 });
}

const lookUp = (d: RuleDriver, sequence: number): unknown => d.run(cmd.inSession(RESOLVE, { sequence }));
const requeueForClient = (d: RuleDriver, sequence = 3, owner = 5): unknown =>
  d.run(cmd.inSession(requeue(1, REQUEUE_FOR_CLIENT), { sequence, owner }));
const requeueForNode = (d: RuleDriver): unknown => d.run(requeue(1, REQUEUE_UNLESS_CLAIMED));

describe("BL9 a blocking call's pop", () => {
  test.each(POPS.filter(([pop]) => pop.startsWith('b')))('%s is undone once', (pop, fill, show) => {
    for (const [first, second] of [
      [requeueForClient, requeueForNode],
      [requeueForNode, requeueForClient],
    ] as const) {
      const d = new RuleDriver();
      d.run(request(fill));
      const before = resultOf(d, request(show));
      resultOf(d, ofCall(pop));
      d.kv = loadedFrom(chunksOf(d.kv));
      expect([first(d), second(d), requeueForClient(d, 4)]).toEqual([1n, 0n, 0n]);
      expect(resultOf(d, request(show))).toEqual(before);
    }
  });

  test('is undone only by its own user once it is claimed', () => {
    const d = new RuleDriver();
    d.run(request(LIST[0]));
    resultOf(d, ofCall('blpop q 0'));
    lookUp(d, 2);
    expect([requeueForNode(d), requeueForClient(d, 3, 6)]).toEqual([0n, '-sessionExpired']);
    expect([lookUp(d, 1), requeueForClient(d), d.read(request('llen q'))]).toEqual([['$q', '$a'], 1n, 4n]);
  });

  test('leaves nothing in its session once its reply is released', () => {
    const d = new RuleDriver();
    const key = 'a-key-whose-undo-record-is-a-long-reply';
    d.run(request(`rpush ${key} a b c d e f`));
    for (const sequence of [1, 3, 5, 7, 9])
      resultOf(d, ofCall(`blpop ${key} 0`, sequence, Math.max(1, sequence - 2)));
    const { sessions } = (d.kv as Kv & LocalState).state;
    expect(sessions.get(77)?.count).toBe(4);
    const copy = (loadedFrom(chunksOf(d.kv)) as Kv & LocalState).state.sessions;
    expect(copy.sums()).toEqual(sessions.sums());
    for (const sequence of [9, 7]) expect(d.run(requeue(sequence, REQUEUE_UNLESS_CLAIMED))).toBe(1n);
    expect(d.read(request(`lrange ${key} 0 -1`))).toEqual(['$d', '$e', '$f']);
    expect(sessions.get(77)?.longBytes).toBe(0);
  });

  test('takes nothing after its client has given up', () => {
    const d = new RuleDriver();
    d.run(request(LIST[0]));
    expect([requeueForClient(d), d.run(ofCall('blpop q 0'))]).toEqual([0n, '-connectionEnded']);
    expect(d.read(request('llen q'))).toBe(4n);
  });

  test('stays in a shard without room, before and after its client claims it', () => {
    const d = new RuleDriver({}, { limits: { longReplyBytesMax: 1000 } });
    const key = 'a-key-whose-undo-record-is-a-long-reply';
    const age = (): void => {
      for (let i = 0; i < 3; i++) {
        d.nowMs += LONG_REPLY_STORED_MS / 2;
        d.run(request('set tick 1'));
      }
    };
    d.run(call('rpush', key, 'x'.repeat(2000)));
    resultOf(d, ofCall(`blpop ${key} 0`));
    age();
    expect([requeueForNode(d), d.read(call('llen', key))]).toEqual([1n, 1n]);
    resultOf(d, ofCall(`blpop ${key} 0`, 3, 3));
    lookUp(d, 4);
    age();
    expect(lookUp(d, 3)).toEqual([`$${key}`, `$${'x'.repeat(2000)}`]);
  });

  test('is not undone if the shard has no undo record, and its client is told so', () => {
    const d = new RuleDriver();
    d.run(request('rpush q victim x'));
    expect(requeueForNode(d)).toBe(0n);
    d.run(cmd.inSession(request('lpop q 2'), { sequence: 1 }));
    expect([requeueForClient(d), d.read(request('exists victim q'))]).toEqual([[0n, 0n], 0n]);
  });

  test('cannot be looked up until its elements have followed their key', () => {
    const d = new RuleDriver();
    d.run(request(LIST[0]));
    resultOf(d, ofCall('blpop q 0'));
    const { state } = d.kv as Kv & LocalState;
    state.setOwnership({ firstSlot: 0, lastSlot: 0, placements: NO_PLACEMENTS, epoch: 1, next: null });
    expect([requeueForNode(d), lookUp(d, 1), d.run(acknowledge(1))]).toEqual([1n, '-locked', 1n]);
    expect(resultOf(d, cmd.inSession(RESOLVE, { sequence: 1 }))).toEqual(Uint8Array.of(Tag.nullArray));
  });
});

test.each([[[16, 0, 0, 0]], [[0, 4, 0, 0]], [[0, 0, 0, 1, 113, 0, 0, 0, 9]]])(
  'the undo %j is malformed',
  (undo) => {
    expect(new RuleDriver().run(requeue(1, Uint8Array.from(undo)))).toBe('-malformed');
  },
);

test('a rebuilt shard undoes all pops in order, even if they are large or stranded and their key is sealed', () => {
  const d = new RuleDriver(REDELIVERS);
  const elements = Array.from({ length: 20_000 }, (_, i) => `e${i}`);
  d.apply(call('rpush', 'q', ...elements));
  const before = resultOf(d, request(LIST[1]));
  for (const [i, pop] of ['lpop q 19000', 'lpop q', 'lpop q', 'lpop q'].entries())
    resultOf(d, ofNode(request(pop), i + 1));
  const { state } = d.kv as Kv & LocalState;
  const next = { firstSlot: 0, lastSlot: 0, placements: NO_PLACEMENTS };
  state.setOwnership({ ...state.ownership, epoch: 1, next });
  state.seal();
  expect([d.run(requeue(4)), d.run(requeue(3))]).toEqual([1n, 1n]);
  expect([d.kv.unacknowledgedPops.get(77)?.strandedCount, d.kv.hasForeignPops]).toEqual([2, false]);
  expect([...d.kv.undoUnacknowledgedPops()].length).toBeGreaterThan(0);
  expect(resultOf(d, request(LIST[1]))).toEqual(before);
});

test("a requeue waits while it could take a key's size beyond 32 bits", () => {
  const d = new RuleDriver(REDELIVERS);
  d.apply(call('rpush', 'q', 'a', 'b'), call('rpush', 'r', 'c'));
  resultOf(d, ofNode(request('lpop q'), 1));
  const undo = undoOf(request('lpop r'), resultOf(d, ofNode(request('lpop r'), 2)));
  const { state } = d.kv as Kv & LocalState;
  Object.defineProperty(state, 'charge', { get: () => 2 ** 32 - 2, configurable: true });
  expect([d.run(requeue(1)), d.run(requeue(2, undo))]).toEqual([1n, [0n, 0n]]);
  expect(d.kv.unacknowledgedPops.get(77)?.strandedCount).toBe(1);
  expect([d.run(call('llen', 'q')), d.run(call('llen', 'r'))]).toEqual([1n, 0n]);
  Reflect.deleteProperty(state, 'charge');
  expect([d.run(requeue(2, undo)), d.run(call('llen', 'r'))]).toEqual([1n, 1n]);
});

test('the snapshot loads after an acknowledgment that releases its own reply', () => {
  const d = new RuleDriver({});
  const release = encoded((w) => encodeAcknowledge(w, 77, 2, []));
  d.run(ofNode(release, 1));
  expect(loadedFrom(chunksOf(d.kv)).stateHash()).toBe(d.kv.stateHash());
});
