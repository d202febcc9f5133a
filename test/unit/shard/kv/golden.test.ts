/**
 * The bytes of a shard's requests, results and snapshots are pinned in test/golden/kv-v1.json. This build must write
 * exactly these entries, and applying them must give the same results and state. The bytes for memory budgets, the cold
 * tier and the change feed are pinned next to their own tests.
 *
 * A new command needs no sample here, because all commands share one encoding, and its recording in test/data/resp pins
 * its replies.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { describe, expect, test } from 'vitest';
import {
  ByteReader,
  encodeUtf8,
  ENTRY_HEADER_BYTES,
  withWallOffset,
  NO_WALL_OFFSET,
} from '../../../../src/foundation/base/index.js';
import {
  appendRequeue,
  createKv,
  DATA_COMMAND_LIST,
  encodeAcknowledge,
  encodeAddLinks,
  encodeRaiseVersion,
  encodeRedeliver,
  encodeSetReadOnly,
  encodeSetCeiling,
  encodeLimitLeases,
  encodeSetWorkLimits,
  encodeEvict,
  encodeSkipVersions,
  type Kv,
} from '../../../../src/shard/kv/index.js';
import {
  appendClosed,
  beginCommand,
  encodeExpireSessions,
  SessionKind,
  ConnectionTag,
  encodeStoreScript,
  HeaderFlag,
  isCall,
  Op,
  operandsAt,
  PartFlag,
  putValue,
  putWatchStamp,
  SHAPE_AFTER_FAILURE,
  SHAPE_TRY,
  SHAPE_UNDO,
  StampKind,
  Tag,
  encodeLowerWithheld,
} from '../../../../src/shard/protocol/index.js';
import { KeyHasher } from '../../../../src/shard/store/table/hashing.js';
import { evalCommand, scriptOf, scriptRunner } from '../../../support/script-engine.js';
import { call, chunksOf, cmd, DEFAULTS, encodeEntry, loadedFrom } from './kv-driver.js';
import { encoded, RuleDriver, SCAN_FOR_RULES, setRules } from './rules/rule-driver.js';
import { ofNode } from './sessions/node-requests.js';
import { step } from './transactions/part-requests.js';
import { linkOf } from '../../../support/links.js';

const NOW_MS = 1_700_000_000_000;
const NOW_S = NOW_MS / 1000;
const OPTIONS = {
  ...DEFAULTS,
  initialClusterVersion: 7,
  versions: { min: 7, max: 8 },
  scripts: scriptRunner,
};
const DIRECTORY = new URL('../../../golden/', import.meta.url);

/** Parses comma-separated calls whose words are separated by spaces. */
function calls(text: string): Uint8Array[] {
  return text.split(',').map((line) => call(...(line.trim().split(' ') as [string])));
}

function commands(): Uint8Array[] {
  const strings = calls(`set gone x, flushall, set gone x, flushdb async,
    set a ohmytext px 5000, set a other nx get, setnx b mynewtext, setex c 60 x, psetex d 70000 y, getset d z,
    mset e 1 f 2, msetnx f 3 g 4, msetnx g 4 h 5, getdel h, getex c pxat ${NOW_MS + 9000}, getex c persist,
    append d -and-more, setrange d 20 end, incr e, decr e, incrby e 9223372036854775806, incr e, decrby f 7, incr a,
    incrbyfloat x 0.1, incrbyfloat x +2e-1, set y 12345678901234567, incrbyfloat y .5, set z 1e300, incrbyfloat z -1e-17,
    incrbyfloat a 1, incrbyfloat x 1e309, incrbyfloat x -0.30000000000000001,
    set g 6 ifeq 4 get, set g never ifdeq 0000000000000000, delex y ifne 1, delifeq g 6, set a v nx xx,
    compare-and-set i v 0 px 70000, compare-and-set i never 1099511627776, compare-and-delete i 1, compare-and-delete i 33`);
  const bits = calls(`setbit bits 300 1, bitop xor xor a b absent, bitop not not a,
    bitfield bits set i64 3 -5 get u63 0 overflow sat incrby u8 400 300 overflow fail incrby u8 400 1`);
  const keys =
    calls(`copy a copy, copy a copy db 2, rename c renamed, renamenx renamed a, rename absent c, move z 3,
    expire b 100 nx, pexpire b 90000 lt, expireat d ${NOW_S + 50}, pexpireat e ${NOW_MS + 40_000}, persist e,
    del xor absent, unlink not, swapdb 3 4`);
  const restore = call('restore', 'restored', 8000, Uint8Array.fromHex('00c00c0a003c2af8515c04bcd5'));
  const versioned = calls('set v 1, incr v, incr a, get v, getdel v').map(cmd.versioned);
  const reads =
    calls(`get a, mget a absent, strlen d, getrange d -3 -1, substr a 0 4611686018427387904, digest a,
    get-with-meta a, watch-stamp b, lcs a b, lcs a b len, lcs a b idx minmatchlen 3 withmatchlen,
    getbit bits 300, bitcount bits 2 -3 bit, bitpos bits 1 1 40 bit, bitfield_ro bits get u5 301,
    exists a absent, touch a, ttl b, pttl b, expiretime d, pexpiretime d, type a, dump a,
    object|encoding encoding a, object|freq freq a, object|idletime idletime a, object|refcount refcount a, object|help help,
    memory|usage usage a, dbsize, keys [a-c]*, scan 0 count 3, randomkey, scan-page 0 1, scan-page 0 100 [a-c]*,
    key-after 4294967295`);
  const byWallClock = calls(`set w v pxat ${NOW_MS}, pexpiretime w, pttl w`);
  return [
    encodeEntry(NOW_MS, [...strings, ...bits, ...keys, restore, ...versioned, cmd.mark()]),
    encodeEntry(NOW_MS + 1000, reads),
    withWallOffset(encodeEntry(NOW_MS + 2000, byWallClock), { ...NO_WALL_OFFSET, aheadMs: 60_000 }),
  ];
}

function transactions(): Uint8Array[] {
  const writes = cmd.transaction(calls('set a 1 px 9000, incrby a 2, get a'));
  const changed = cmd.transaction([cmd.set('a', '0')], [['a', 1]]);
  const unchanged = cmd.transaction(
    [...calls('set t text, incr t, incrby t x'), cmd.versioned(cmd.get('t'))],
    [
      ['a', 2],
      ['absent', 0],
    ],
  );
  const reads = cmd.transaction(calls('get a, dbsize, set a 0'), [['a', 2]], true);
  const inSession = cmd.inSession(cmd.transaction(calls('incr n')), { sequence: 1, grantedMs: NOW_MS });
  const batch = cmd.transaction(calls('set b:1 x, set b:2 x'));
  batch[1] = HeaderFlag.batch;
  const links = encoded((w) => encodeAddLinks(w, [linkOf('q:a:* id', { databases: 5, usedMs: 1 })]));
  return [
    encodeEntry(NOW_MS, [writes, changed, unchanged, reads]),
    encodeEntry(NOW_MS + 9000, [changed, inSession]),
    encodeEntry(NOW_MS + 9000, [batch, links]),
  ];
}

/** One marker is set, one is renewed, one is removed, and one key needs none. */
function watches(): Uint8Array[] {
  const exec = (key: string, value: number, kind: number): Uint8Array => {
    const stamp = encoded((w) => putWatchStamp(w, { value, kind, watchedMs: NOW_MS, swapCount: 0 }));
    return cmd.transaction(calls('incr n'), [[key, stamp]]);
  };
  return [
    encodeEntry(NOW_MS, calls('watch-marker a 0 1 9, watch-marker b 0 2 9, watch-marker c 0 3 9, set d 1')),
    encodeEntry(NOW_MS + 1000, [
      ...calls('set a 1, del a, watch-marker b 1 2 0, watch-marker c 2 3 0, swapdb 1 2'),
      exec('a', 1, StampKind.missing),
      exec('b', 2, StampKind.missing),
      exec('c', 3, StampKind.missing),
      exec('d', 1, StampKind.version),
    ]),
  ];
}

const LIMITER = `
local count = redis.call('INCR', KEYS[1])
if count == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end
return {count, redis.call('PTTL', KEYS[1])}`;

/** The replies to many more scripts are in test/data/resp/scripts.txt. */
function scripts(): Uint8Array[] {
  const limiter = evalCommand(LIMITER, ['limit'], ['5000']);
  const byDigest = evalCommand(LIMITER, ['limit'], ['5000'], { withText: false });
  const withRules = (rules: string): Uint8Array =>
    encoded((w) => {
      w.bytes(limiter);
      putValue(w, Buffer.from(rules));
    });
  return [
    encodeEntry(NOW_MS, [
      limiter,
      evalCommand("redis.call('SET', KEYS[1], 'gone') error('failed')", ['limit']),
      evalCommand("return redis.call('GET', KEYS[1])", ['limit'], [], { isRead: true }),
      evalCommand("redis.call('SET', KEYS[1], 1)", ['limit'], [], { isRead: true }),
      evalCommand("return {redis.call('TIME'), math.random(1000), tostring({}), {double = 0.5}, false}"),
    ]),
    encodeEntry(NOW_MS + 1000, [
      ...['+@all ~l*', '+@all %R~l*', '+@all -pttl ~*', '+@write ~limit\n+@read %R~*'].map(withRules),
      evalCommand(
        "redis.call('SELECT', 3) return redis.call('SET', KEYS[1], cjson.encode({a = 1, b = {2}}))",
        ['json'],
      ),
      evalCommand("return string.rep('x', 2^40)"),
      cmd.inSession(evalCommand(LIMITER, ['other'], ['1']), { sequence: 1, grantedMs: NOW_MS }),
    ]),
    encodeEntry(NOW_MS + 2000, [
      evalCommand(
        "redis.call('PUBLISH', 'c', 'm') return redis.call('SPUBLISH', KEYS[1], ARGV[1])",
        ['s'],
        ['n'],
      ),
      byDigest,
      encoded((w) => encodeStoreScript(w, scriptOf(LIMITER), true)),
      byDigest,
      // Steps beyond the free allowance become work debt, so the state hash pins the cost of instructions.
      evalCommand('local t = {} for i = 1, 20000 do t[i % 100 .. ""] = i end return #t'),
    ]),
  ];
}

/**
 * Starts with a version raise. Then come session writes: a stored one, a duplicate, a long one, one below the lowest
 * sequence number, a malformed one, a read, and one in another session with the same number. The ops that nodes send come last.
 */
function sessions(): Uint8Array[] {
  const grant = { session: 2 ** 52 + 3, grantedMs: NOW_MS - 5, owner: 5 };
  const inSession = (sequence: number, lowestPending: number, command: Uint8Array): Uint8Array =>
    cmd.inSession(command, { ...grant, sequence, lowestPending });
  const increment = call('incr', 'n');
  const raise = encoded((w) => encodeRaiseVersion(w, 8));
  return [
    encodeEntry(NOW_MS, [raise, raise]),
    encodeEntry(NOW_MS + 1000, [
      inSession(1, 1, increment),
      inSession(1, 1, increment),
      inSession(2, 1, cmd.set('a', 'a value of more than thirty-one bytes')),
      cmd.versioned(inSession(2 ** 40, 2, increment)),
      inSession(5, 2, cmd.getDel('a')),
      inSession(1, 1, increment),
      inSession(3, 9, increment),
      inSession(7, 2, cmd.get('n')),
      cmd.inSession(increment, { ...grant, owner: 6, sequence: 1 }),
    ]),
    encodeEntry(NOW_MS + 2000, [
      inSession(5, 2, Uint8Array.of(Op.resolve, 0, 0, 0)),
      inSession(8, 2, Uint8Array.of(Op.resolve, 0, 0, 0)),
      encoded((w) => encodeAcknowledge(w, grant.session, 3, [4])),
      inSession(9, 3, Uint8Array.of(Op.requeue, 0, 0, 0)),
      encoded((w) => encodeRedeliver(w, grant.session, 1)),
    ]),
    encodeEntry(NOW_MS + 9000, [
      encoded((w) => {
        beginCommand(w, Op.closeSessions);
        appendClosed(w, SessionKind.node, { ...grant, session: 10 }, false);
        appendClosed(w, SessionKind.connection, { ...grant, session: 11 }, true);
      }),
      encoded((w) => encodeExpireSessions(w, NOW_MS - 6)),
    ]),
  ];
}

/**
 * A node's pops under the `redeliver` rule. One is acknowledged, one is requeued, one is redelivered, and one stays
 * pending. One more pop is requeued without needing the rule.
 */
function pops(): Uint8Array[] {
  const pop = (sequence: number, session = 77): Uint8Array =>
    ofNode(call('lpop', 'q', 2), sequence, { session, grantedMs: NOW_MS });
  const requeue = encoded((w) => {
    beginCommand(w, Op.requeue);
    appendRequeue(w, 77, 2, Uint8Array.fromHex(''));
    appendRequeue(w, 77, 9, Uint8Array.fromHex('000300017a0000000131000000016d'));
  });
  return [
    encodeEntry(NOW_MS, [
      setRules(1, { q: { redeliver: true } }),
      call('rpush', 'q', ...'a b c d e f g h i'.split(' ')),
    ]),
    encodeEntry(NOW_MS + 1000, [pop(1), pop(2), pop(3), pop(1, 78)]),
    encodeEntry(NOW_MS + 2000, [encoded((w) => encodeAcknowledge(w, 77, 2, [1])), requeue]),
    encodeEntry(NOW_MS + 3000, [encoded((w) => encodeRedeliver(w, 77, 3)), call('lrange', 'q', 0, -1)]),
  ];
}

function rules(): Uint8Array[] {
  const shard = new RuleDriver({}, OPTIONS);
  shard.apply(cmd.set('a:1', 'one'), cmd.inDatabase(2, cmd.set('a:b:2', 'two')));
  shard.setRules({ 'a:': { bytesMax: 30, eviction: 'lru' }, 'a:b:': { ttlMs: 5000, eviction: 'never' } });
  shard.apply(SCAN_FOR_RULES, cmd.set('a:3', 'refused'));
  shard.settle();
  return shard.log;
}

function ordered(): Uint8Array[] {
  const shard = new RuleDriver({ 'a:': { ordered: true } }, OPTIONS);
  const page = 'scan-page 0 10 * -1 0 16383 4294967296 1';
  shard.apply(
    ...calls(`mset a:1 x a:2 x a:3 x b x, ${page} a: a; 2 0, ${page} a: a; 2 1, ${page} a:3 c 2 0`),
  );
  return shard.log;
}

function readOnly(): Uint8Array[] {
  const mode = (version: number, isOn: boolean, writer: number): Uint8Array =>
    encoded((w) => encodeSetReadOnly(w, { version, isOn, writer }));
  const asWriter = (value: string): Uint8Array => cmd.transaction([cmd.set('a', value)], [['', 7, 255]]);
  return [
    encodeEntry(NOW_MS, [mode(5, true, 7), cmd.set('a', '1'), asWriter('2')]),
    encodeEntry(NOW_MS + 1000, [mode(6, false, 0), asWriter('3'), cmd.get('a')]),
  ];
}

/** One part is finished and one stays prepared. One commit is forgotten and one stays. */
function acrossShards(): Uint8Array[] {
  const copy = step.withRemoteKeys({ guest: 'value' }, ['b'], call('rename', 'guest', 'b'));
  const compare = step.withRemoteKeys({ guest: 'value' }, ['b'], call('lcs', 'guest', 'b'));
  return [
    encodeEntry(NOW_MS, [
      step.prepare(1, calls('rpush list x y, export-key list 100')),
      step.prepare(2, calls('set a 1 px 9000')),
    ]),
    encodeEntry(NOW_MS + 1000, [
      cmd.get('a'),
      step.finish(1),
      step.decide(3, [copy]),
      step.decide(4, calls('incr n')),
    ]),
    encodeEntry(NOW_MS + 2000, [
      step.forget(3),
      step.resolve(5),
      step.read([compare]),
      step.validate(new Uint8Array(21)),
    ]),
    // These two are valid only inside a part.
    encodeEntry(NOW_MS + 3000, [copy, compare]),
  ];
}

/** The first skip goes to the entry's time, so the second changes nothing. */
function versions(): Uint8Array[] {
  const skipTo = (version: number): Uint8Array => encoded((w) => encodeSkipVersions(w, version));
  return [encodeEntry(NOW_MS, [skipTo(2 ** 33), skipTo(5), cmd.versioned(cmd.set('a', '1'))])];
}

/** Only the second key is evicted, because the first never expires and the third is a lease. */
function expiringEvictions(): Uint8Array[] {
  const values = ['1', '2', `held by ${'0'.repeat(32)}`];
  const writes = values.map((value, i) => cmd.set(`k${i}`, value, i === 0 ? {} : { px: 1000 }));
  const hasher = new KeyHasher(OPTIONS.hashSeed);
  const items = values.map((_, i) => ({ hash: hasher.hash(encodeUtf8(`k${i}`), 0, 2), version: i + 1 }));
  return [encodeEntry(NOW_MS, [...writes, encoded((w) => encodeEvict(w, items, 'expiring'))])];
}

/** The script needs more steps than it starts with, and earns them. */
function workLimits(): Uint8Array[] {
  const limits = { version: 5, requestStepsMax: 1e6, stepsPerElement: 1e6, requestMemoryBytesMax: 2 ** 24 };
  const script = evalCommand("local a = redis.call('GET', 'a') for i = 1, 1500000 do end return a");
  return [encodeEntry(NOW_MS, [encoded((w) => encodeSetWorkLimits(w, limits)), cmd.set('a', '1'), script])];
}

/** The script would exceed the ceiling, which lasts only for its entry. */
function ceiling(): Uint8Array[] {
  const script = evalCommand("return redis.call('SET', 'a', '1')");
  return [
    encodeEntry(NOW_MS, [encoded((w) => encodeSetCeiling(w, 10)), script]),
    encodeEntry(NOW_MS, [script]),
  ];
}

function limits(): Uint8Array[] {
  const lock = cmd.set('a', `held by ${'0'.repeat(32)}`, { px: 1000 });
  const withheld = [{ prefix: Uint8Array.of(97), amount: 5 }];
  return [
    encodeEntry(NOW_MS, [encoded((w) => encodeLimitLeases(w, { bytes: 10, items: 1 })), lock]),
    encodeEntry(NOW_MS, [lock, encoded((w) => encodeLowerWithheld(w, 3, withheld))]),
  ];
}

/** A tag of the session 7, unless `fields` has another. */
function tagOf(sequence: number, fields: Partial<ConnectionTag> = {}): ConnectionTag {
  const defaults = { session: 7, grantedMs: NOW_MS, owner: 9, attempt: 1, lowestPending: 1, shape: 5 };
  return Object.assign(new ConnectionTag(), defaults, { sequence }, fields);
}

function tagged(tag: ConnectionTag, request: Uint8Array): Uint8Array {
  return encoded((w) => tag.appendRequest(w, request, 0, request.length));
}

/** One session is resumed, and then rejects its first attempt. Another is ended, which undoes its pop. A third begins a new round. */
function connections(): Uint8Array[] {
  const manage = (op: Op, tag: ConnectionTag): Uint8Array =>
    encoded((w) => {
      beginCommand(w, op);
      tag.write(w);
    });
  const decide = encoded((w) => {
    w.bytes(step.decide(1, [], PartFlag.holdsLocks | PartFlag.replies));
    tagOf(4).write(w);
    putValue(w, Uint8Array.of(Tag.ok));
  });
  const fence = manage(Op.fence, tagOf(1, { attempt: 2 }));
  return [
    encodeEntry(NOW_MS, [
      tagged(tagOf(1), call('rpush', 'q', 'a', 'b', 'c', 'd')),
      tagged(tagOf(2), call('lpop', 'q', 2)),
      tagged(tagOf(3, { previous: 2, shape: 5 | SHAPE_AFTER_FAILURE }), call('llen', 'q')),
      step.prepare(1, calls('set a 1')),
      decide,
      tagged(tagOf(5, { shape: SHAPE_TRY }), call('lpop', 'absent')),
    ]),
    encodeEntry(NOW_MS + 1000, [
      fence,
      fence,
      tagged(tagOf(6), call('incr', 'a')),
      manage(Op.readReply, tagOf(2, { attempt: 2 })),
      manage(Op.releaseReplies, tagOf(2, { attempt: 2, lowestPending: 2 })),
    ]),
    encodeEntry(NOW_MS + 2000, [
      tagged(tagOf(1, { session: 8 }), call('lpop', 'q')),
      manage(Op.endSession, tagOf(1, { session: 8 })),
      ...calls('lrange q 0 -1, get a'),
    ]),
    encodeEntry(NOW_MS + 3000, [
      tagged(tagOf(1, { session: 9 }), call('lpop', 'q')),
      tagged(tagOf(2, { session: 9, round: 2 }), Uint8Array.of(Op.resolve, 0, 0, 0)),
      tagged(tagOf(2, { session: 9 }), call('lpop', 'q')),
      manage(Op.releaseReplies, tagOf(1, { session: 9, round: 2, shape: SHAPE_UNDO })),
      ...calls('lrange q 0 -1'),
    ]),
  ];
}

const LOGS = {
  commands,
  transactions,
  watches,
  scripts,
  sessions,
  pops,
  rules,
  ordered,
  'read-only': readOnly,
  'across-shards': acrossShards,
  versions,
  'work-limits': workLimits,
  ceiling,
  limits,
  connections,
  'expiring-evictions': expiringEvictions,
};

interface Sample {
  readonly entries: readonly string[];
  readonly results: readonly string[];
  readonly snapshot: readonly string[];
  readonly hash: string;
}

type Golden = Record<keyof typeof LOGS, Sample> & { readonly ids: Readonly<Record<string, number>> };

const readGolden = (file: string): unknown => JSON.parse(readFileSync(new URL(file, DIRECTORY), 'utf8'));
const golden = readGolden('kv-v1.json') as Golden;

function sampleOf(entries: readonly Uint8Array[]): Sample {
  const kv = createKv(OPTIONS);
  const results: string[] = [];
  const onResult = (_position: number, bytes: Uint8Array, start: number, end: number): void =>
    void results.push(bytes.subarray(start, end).toHex());
  entries.forEach((entry, i) => kv.apply(i + 1, 1, entry, { onResult }));
  return {
    entries: entries.map((entry) => entry.toHex()),
    results,
    snapshot: snapshotOf(kv),
    hash: kv.stateHash(),
  };
}

function snapshotOf(kv: Kv): string[] {
  return chunksOf(kv).map((chunk) => chunk.toHex());
}

function requestsOf(entry: string): Uint8Array[] {
  const reader = new ByteReader(Uint8Array.fromHex(entry), ENTRY_HEADER_BYTES - 4);
  return Array.from({ length: reader.u32() }, () => reader.bytes(reader.u32()));
}

describe.each(Object.keys(LOGS) as (keyof typeof LOGS)[])('%s', (name) => {
  test('this build writes the pinned entries, and they give the pinned results and state', () => {
    expect(sampleOf(LOGS[name]())).toEqual(golden[name]);
  });

  test('the pinned snapshot gives the same state', () => {
    expect(
      loadedFrom(
        golden[name].snapshot.map((text) => Uint8Array.fromHex(text)),
        OPTIONS,
      ).stateHash(),
    ).toBe(golden[name].hash);
  });
});

test('a command keeps its id, and the pinned log calls every pinned id', () => {
  expect(Object.fromEntries(DATA_COMMAND_LIST.map(({ name, id }) => [name, id]))).toMatchObject(golden.ids);
  const called = golden.commands.entries
    .flatMap(requestsOf)
    .filter((request) => isCall(request[0] as number))
    .map((request) => new ByteReader(request, operandsAt(request, 0)).u16());
  expect(new Set(called)).toEqual(new Set(Object.values(golden.ids)));
});

test('the golden files have a request of every op', () => {
  const others = readdirSync(DIRECTORY).flatMap(
    (file) => (readGolden(file) as { 'kv entries'?: string[] })['kv entries'] ?? [],
  );
  const own = Object.keys(LOGS).flatMap((name) => golden[name as keyof typeof LOGS].entries);
  // These reads are never in an entry.
  const { readBatch, compareCopy, listCopy, routeStatus, readWithheld } = readGolden(
    'slot-migration-v1.json',
  ) as Record<'readBatch' | 'compareCopy' | 'listCopy' | 'routeStatus' | 'readWithheld', string>;
  const changes = Uint8Array.fromHex((readGolden('kv-changes-v1.json') as { command: string }).command);
  const ops = [
    ...[...own, ...others].flatMap(requestsOf),
    changes,
    Uint8Array.fromHex(readBatch),
    Uint8Array.fromHex(compareCopy),
    Uint8Array.fromHex(listCopy),
    Uint8Array.fromHex(routeStatus),
    Uint8Array.fromHex(readWithheld),
  ].map(([op]) => op);
  expect(new Set(ops)).toEqual(new Set(Object.values(Op)));
});

// Written by hand, so that the check is independent of the code under test.
test('calls and entries have the documented layout', () => {
  const hex = (text: string): string => text.replaceAll(' ', '');
  expect(cmd.get('k').toHex()).toBe(hex('01 00 00 00 0001 00000001 6b'));
  expect(cmd.versioned(cmd.inDatabase(3, cmd.set('k', '', { px: 9 }))).toHex()).toBe(
    hex('40 02 03 00 0002 00000001 6b 00000000 00000002 7078 00000001 39'),
  );
  expect(tagged(tagOf(4, { grantedMs: 258 }), cmd.dbsize()).toHex()).toBe(
    hex('01 84 00 00 0000000000000007 0000000000000102 00000009 0001 0001000000000004 0003 00000005 0099'),
  );
  expect(withWallOffset(encodeEntry(258, [cmd.dbsize()]), { ...NO_WALL_OFFSET, aheadMs: 7 }).toHex()).toBe(
    hex('01 0000000000000102 00000001 00000006 01000000 0099 0000000000000007'),
  );
  expect(withWallOffset(encodeEntry(258, []), { aheadMs: 0, lagMs: 9, isEstimated: true }).toHex()).toBe(
    hex('01 0000000000000102 00000000 0000000000000000 0000000000000009 01'),
  );
});
