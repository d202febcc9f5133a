/**
 * Freed table memory is zeroed, but never while something can read it (docs/design/security.md#freed-memory). Each value
 * repeats a unique marker, and the tests search all arenas for markers.
 */
import { expect, test } from 'vitest';

import { ByteReader, ByteWriter, copyBytes, Prng } from '../../../../src/foundation/base/index.js';
import { createKv, type Kv } from '../../../../src/shard/kv/index.js';
import { SHARED_ARENAS } from '../../../../src/shard/store/table/arenas.js';
import { LargeBuffer } from '../../../../src/shard/store/table/large-buffers.js';
import { evalCommand, scriptRunner } from '../../../support/script-engine.js';
import { freeClosedTables, moveAllTables } from '../../../support/table-memory.js';
import {
  chunksOf,
  cmd,
  DEFAULTS,
  encodeEntry,
  loadedFrom,
  restOf,
  showResult,
  type Shown,
} from '../../../unit/shard/kv/kv-driver.js';
import { step } from '../../../unit/shard/kv/transactions/part-requests.js';
import { command, isCorrupt, range, TypesDriver } from '../../../unit/shard/kv/types/types-driver.js';

const OPTIONS = { valueBytesMax: 16 << 20, scripts: scriptRunner };
/** A string of this length is borrowed, and is read in pieces. */
const LONG = 1_100_000;
const MARKER_BYTES = 8;

let markerCount = 0;
const marked = (length: number): string =>
  ''.padEnd(length, `~Z${(markerCount++).toString(36).padStart(4, '0')}Z~`);
const markerOf = (value: string): string => value.slice(0, MARKER_BYTES);

function markersIn(memory: readonly Buffer[]): string[] {
  const markers = new Set<string>();
  for (const bytes of memory) {
    const first = bytes.indexOf('~Z');
    if (first < 0) continue;
    const text = bytes.toString('latin1', first, bytes.lastIndexOf('~Z') + MARKER_BYTES);
    for (const [, marker] of text.matchAll(/(~Z\w{4}Z~)\1{0,999}/g)) markers.add(marker!);
  }
  return [...markers].sort();
}

function arenaMemory(): Buffer[] {
  return SHARED_ARENAS['arenas'].map(({ buffer, touchedBytes }) => Buffer.from(buffer, 0, touchedBytes));
}

function markersInMemory(): string[] {
  freeClosedTables();
  return markersIn(arenaMemory());
}

function expectOnlyLiveMarkers(kv: Kv): void {
  const found = markersInMemory();
  expect(found).toEqual(markersIn([Buffer.concat(chunksOf(kv, 1 << 26))]));
  expect(isCorrupt(kv)).toBe(false);
}

let pauseCount = 0;

/** Zeroes all that it may, and now and then moves all that it may. */
function onPause(): void {
  if (++pauseCount % 53 === 0) moveAllTables();
  else freeClosedTables();
}

/** Pauses often, and calls `onPause` in each pause. */
function applyEagerly(kv: Kv, ...requests: Uint8Array[]): Shown[] {
  const results: Shown[] = [];
  const entry = encodeEntry(1_000_000, requests);
  const before = Buffer.from(entry);
  kv.apply(kv.feed.index + 1, 1, entry, {
    onResult: (_, bytes, start, end) => void results.push(showResult(new ByteReader(bytes, start, end))),
  });
  for (onPause(); kv.isApplying; onPause()) kv.continueApply();
  expect(before.equals(entry)).toBe(true);
  return results;
}

const createPausingKv = (): Kv => createKv({ ...DEFAULTS, ...OPTIONS, sliceSteps: 100 });

const SCRIPT = `
  local at = 2
  while at <= #ARGV do
    redis.pcall(unpack(ARGV, at + 1, at + ARGV[at]))
    at = at + ARGV[at] + 1
  end
  if ARGV[1] == 'true' then error('failed') end`;

function scriptOf(calls: readonly string[], keys: string[], fails: boolean): Uint8Array {
  const args = calls.map((call) => call.split(' ')).flatMap((words) => [String(words.length), ...words]);
  return evalCommand(SCRIPT, keys, [String(fails), ...args]);
}

/** Reads snapshots while the shard changes, and abandons some. Loading one checks the digests of its items. */
class Snapshots {
  private readonly open: { source: ReturnType<Kv['snapshot']>; chunks: Uint8Array[] }[] = [];

  constructor(
    private readonly kv: Kv,
    private readonly random: Prng,
  ) {}

  advance(): void {
    const { open, random } = this;
    if (open.length < 2 && random.chance(0.2)) open.push({ source: this.kv.snapshot(), chunks: [] });
    for (const { source, chunks } of open) {
      const chunk = source.next(20_000);
      if (chunk !== null) chunks.push(copyBytes(chunk));
    }
    if (random.chance(0.1)) this.finish(1);
  }

  finish(count = 2): void {
    for (const { source, chunks } of this.open.reverse().splice(0, count)) {
      if (this.random.chance(0.3)) source.release();
      else loadedFrom([...chunks, ...restOf(source, 1 << 20)], OPTIONS).close();
    }
  }
}

test.each([100, 20_000, LONG])('a string of %i bytes is zeroed however it leaves the table', (length) => {
  const removals: ((d: TypesDriver) => unknown)[] = [
    (d) => d.do('del k'),
    (d) => d.do('set k other'),
    (d) => d.do('flushall'),
    (d) => d.run(cmd.transaction([cmd.expire('k', { px: 5 }), cmd.flush()])),
    (d) => [d.do('pexpire k 5'), (d.nowMs += 10), d.reap()],
    (d) => [d.setRules({ k: { bytesMax: 50, eviction: 'lru' } }), d.settle()],
    (d) => [
      d.setRules({ k: { bytesMax: 50, diskBytesMax: 1 << 30 } }),
      d.settle(),
      expect(d.do('strlen k')).toBe(BigInt(length)),
    ],
    (d) => d.kv.discardState(),
  ];
  for (const remove of removals) {
    const d = new TypesDriver({}, OPTIONS);
    const value = marked(length);
    d.do('mset other 1 k', [value]);
    d.do('strlen k');
    expect(markersInMemory()).toEqual([markerOf(value)]);
    remove(d);
    expect(markersInMemory(), String(remove)).toEqual([]);
    d.kv.close();
  }
});

test('compaction and the evacuation of an arena leave no copies', () => {
  const d = new TypesDriver();
  const values = range(3000, () => marked(200));
  d.apply(...values.map((value, i) => cmd.set(`k${i}`, value)));
  for (const remainder of [0, 1, 2]) {
    d.do(
      'del',
      range(750, (i) => `k${4 * i + remainder}`),
    );
    d.kv.maintain(30);
    expectOnlyLiveMarkers(d.kv);
  }
  const before = arenaMemory();
  while (d.kv.maintain(1000));
  moveAllTables();
  expectOnlyLiveMarkers(d.kv);
  d.kv.close();
  expect([markersInMemory(), markersIn(before)]).toEqual([[], []]);
});

test('a paused read can finish a value whose original buffer is no longer borrowed', () => {
  const kv = createPausingKv();
  const value = marked(LONG);
  applyEagerly(kv, cmd.set('k', value));
  kv.apply(2, 1, encodeEntry(1_000_000, [cmd.expire('k', { px: 1000 })]), null);
  const [get, out] = [cmd.get('k'), new ByteWriter()];
  expect(kv.read(get, 0, get.length, 1_000_000, out)).toBe('paused');
  for (; kv.isApplying; freeClosedTables()) kv.continueApply();
  while (kv.continueRead() === 'paused') moveAllTables();
  expect(showResult(new ByteReader(out.view())) === `$${value}`).toBe(true);
  kv.close();
  expect(markersInMemory()).toEqual([]);
});

test('a long value stays in place while a request or a snapshot is reading it, and moves afterward', () => {
  const kv = createPausingKv();
  const value = marked(LONG);
  applyEagerly(kv, cmd.set('k', value));
  const [get, out] = [cmd.get('k'), new ByteWriter()];
  expect(kv.read(get, 0, get.length, 1_000_000, out)).toBe('paused');
  do moveAllTables();
  while (kv.continueRead() === 'paused');
  expect(showResult(new ByteReader(out.view())) === `$${value}`).toBe(true);

  const [source, chunks] = [kv.snapshot(), [] as Uint8Array[]];
  for (let chunk = source.next(300_000); chunk !== null; chunk = source.next(300_000)) {
    chunks.push(copyBytes(chunk));
    moveAllTables();
  }
  loadedFrom(chunks, OPTIONS).close();

  const before = arenaMemory();
  moveAllTables();
  expect(markersIn(before)).toEqual([]);
  expectOnlyLiveMarkers(kv);
  kv.close();
});

test('a request with remote keys looks up its key again after a pause', () => {
  const kv = createKv({ ...DEFAULTS, sliceSteps: 1 });
  applyEagerly(kv, command('rpush own 1 2 3'));
  const pop = step.decide(1, [step.withRemoteKeys({}, ['own'], command('lpop own 3'))]);
  for (kv.apply(2, 1, encodeEntry(1_000_000, [pop]), null); kv.isApplying; kv.continueApply())
    moveAllTables();
  expect(applyEagerly(kv, command('llen own'))).toEqual([0n]);
  kv.close();
});

test('a snapshot keeps a string that is extended in place and then deleted', () => {
  const kv = createPausingKv();
  applyEagerly(kv, cmd.set('k', marked(20_000)), cmd.append('k', marked(8)));
  const [hash, source] = [kv.stateHash(), kv.snapshot()];
  applyEagerly(kv, cmd.append('k', marked(8)), command('del k'));
  const copy = loadedFrom(restOf(source, 4096));
  expect(copy.stateHash()).toBe(hash);
  copy.close();
  expect(markersInMemory()).toEqual([]);
});

test('a shard that is closed at any point of loading a snapshot keeps none of it', () => {
  const original = createPausingKv();
  applyEagerly(
    original,
    cmd.set('a', marked(100)),
    cmd.set('b', marked(20_000)),
    command(`rpush c ${marked(5000)} ${marked(5000)}`),
  );
  const chunks = chunksOf(original, 100);
  original.close();
  for (let count = 0; count <= chunks.length; count++) {
    const kv = createPausingKv();
    const loader = kv.loader();
    for (const chunk of chunks.slice(0, count)) loader.push(chunk);
    kv.close();
    expect(markersInMemory()).toEqual([]);
    for (const chunk of chunks.slice(count)) loader.push(chunk);
    loader.finish();
    expect(markersInMemory()).toEqual([]);
  }
});

test('a long string that was only partly loaded is zeroed', () => {
  const kv = createPausingKv();
  const value = marked(LONG);
  applyEagerly(kv, cmd.set('k', value));
  const loader = kv.loader();
  for (const chunk of chunksOf(kv, 100_000).slice(0, -1)) loader.push(chunk);
  kv.close();
  expect(markersInMemory()).toEqual([]);
});

test('a buffer is zeroed in bounded steps, after its last hold', () => {
  freeClosedTables();
  const buffer = new LargeBuffer(10_000);
  buffer.write(0, new Uint8Array(10_000).fill(1), 0, 10_000);
  const bytes = buffer.bytes.subarray(buffer.start, buffer.start + 10_000);
  buffer.hold().free();
  expect(SHARED_ARENAS.reclaimFreed(4000)).toBe(false);
  buffer.release();
  expect(range(3, () => SHARED_ARENAS.reclaimFreed(4000) && bytes.lastIndexOf(1))).toEqual([5999, 1999, -1]);
  expect(() => buffer.hold()).toThrow('used after it was freed');
});

test('an edit that is undone gives back the room that it took', () => {
  const kv = createPausingKv();
  applyEagerly(kv, cmd.set('k', marked(20_000)));
  const before = SHARED_ARENAS.allocatedBytes;
  applyEagerly(kv, scriptOf(['setrange k 3000000 x'], ['k'], true));
  freeClosedTables();
  expect(SHARED_ARENAS.allocatedBytes - before).toBeLessThan(2000);
  expectOnlyLiveMarkers(kv);
  kv.close();
});

const KEYS = ['a', 'b', 'c'];

/** Draws a command and runs it on the model. Returns its text, and its reply if that is a value. */
function drawStringCall(random: Prng, model: Map<string, string>, mayFlush: boolean): [string, string?] {
  const key = random.pick(KEYS);
  const other = random.pick(KEYS.filter((each) => each !== key));
  const old = model.get(key);
  const part = marked(random.pick([16, 16, 4000]));
  const kind = random.pick(['getset', 'getdel', 'getex', 'append', 'setrange', 'rename', 'copy', 'flushdb']);
  if (old === undefined || kind === 'getset') {
    model.set(key, marked(random.pick([40, 8000, 20_000, 20_000, 300_000, LONG])));
    return [`getset ${key} ${model.get(key)}`, old ?? ''];
  }
  if (kind === 'getdel' || kind === 'rename') model.delete(key);
  if (kind === 'rename' || kind === 'copy') model.set(other, old);
  if (kind === 'append') model.set(key, old + part);
  if (kind === 'setrange') model.set(key, part + old.slice(part.length));
  if (kind === 'flushdb' && mayFlush && random.chance(0.3)) {
    model.clear();
    return [kind];
  }
  const rest = { append: part, setrange: `0 ${part}`, rename: other, copy: `${other} replace` }[kind];
  if (rest !== undefined) return [`${kind} ${key} ${rest}`];
  return [kind === 'getdel' ? `getdel ${key}` : `getex ${key} px 9999`, old];
}

test.each([1, 2])('strings match a model, and only live ones stay in memory, seed %i', (seed) => {
  const random = new Prng(seed);
  const kv = createPausingKv();
  const snapshots = new Snapshots(kv, random);
  let model = new Map<string, string>();
  for (let round = 1; round <= 120; round++) {
    const mode = random.pick(['entry', 'multi', 'aborted', 'script', 'across shards']);
    const isScript = mode === 'script' || mode === 'across shards';
    const fails = isScript ? random.chance(0.5) : mode === 'aborted';
    const changed = new Map(model);
    const drawn = range(random.between(1, 4), () => drawStringCall(random, changed, !isScript));
    const calls = drawn.map(([call]) => call);
    const requests = calls.map((call) => command(call));
    if (mode === 'aborted')
      applyEagerly(kv, step.prepare(round, [cmd.transaction(requests)]), step.finish(round, false));
    else if (mode === 'script') applyEagerly(kv, scriptOf(calls, KEYS, fails));
    else if (mode === 'across shards')
      applyEagerly(
        kv,
        step.decide(round, [
          step.withRemoteKeys({ remote: marked(9000) }, KEYS, scriptOf(calls, KEYS, fails)),
        ]),
      );
    else {
      const replies = applyEagerly(kv, ...(mode === 'multi' ? [cmd.transaction(requests)] : requests)).flat();
      for (const [i, [, value]] of drawn.entries()) if (value) expect(replies[i] === `$${value}`).toBe(true);
    }
    if (!fails) model = changed;
    const values = applyEagerly(kv, ...KEYS.map(cmd.get));
    const wrongKeys = KEYS.filter((key, i) => (values[i] ?? '$') !== `$${model.get(key) ?? ''}`);
    expect(wrongKeys, `round ${round}, ${mode}`).toEqual([]);
    snapshots.advance();
    if (round % 15 !== 0) continue;
    snapshots.finish();
    expectOnlyLiveMarkers(kv);
  }
  kv.close();
  expect(markersInMemory()).toEqual([]);
});

/** `#` is a number, `?` chooses one of two keys, and `@` is a new marked value. */
const COLLECTION_CALLS = `
  rpush list? @ @ @; lpop list?; rpop list? 20; lset list? # @; lmove list? list? left right; ltrim list? 3 -12
  hset hash? f# @ f# @; hdel hash? f# f#; hpexpire hash? 9999 fields 1 f#; sadd set? @ @; spop set? 3; set string# @
  zadd zset? # @ # @; zpopmin zset?; zremrangebyrank zset? # #; xadd stream maxlen 1# * f @; del list1 hash1 zset1
  copy list0 list1 replace; copy hash0 hash1 replace; zunionstore zset1 1 zset0; del string# string#`
  .trim()
  .split(/\s*[;\n]\s*/);

test.each([1, 2])('collections stay intact, and only live elements stay in memory, seed %i', (seed) => {
  const random = new Prng(seed);
  const kv = createPausingKv();
  const snapshots = new Snapshots(kv, random);
  const expand = (call: string): string =>
    call.replace(/[#?@]/g, (mark) => {
      if (mark !== '@') return String(random.below(mark === '?' ? 2 : 200));
      return marked(random.chance(0.01) ? 20_000 : random.pick([16, 16, 64, 200, 600]));
    });
  for (const call of [
    'rpush list0 @ @',
    'hset hash0 f# @',
    'sadd set0 @',
    'zadd zset0 # @ # @',
    'xadd stream * f @',
    'set string# @',
  ])
    applyEagerly(kv, ...range(300, () => command(expand(call))));
  for (let round = 1; round <= 200; round++) {
    const calls = range(random.between(1, 6), () => expand(random.pick(COLLECTION_CALLS)));
    if (random.chance(0.4)) applyEagerly(kv, scriptOf(calls, ['list0'], random.chance(0.6)));
    else expect(applyEagerly(kv, ...calls.map((call) => command(call))).join()).not.toContain('\0');
    snapshots.advance();
    if (round % 20 !== 0) continue;
    snapshots.finish();
    expectOnlyLiveMarkers(kv);
  }
  kv.close();
  expect(markersInMemory()).toEqual([]);
});
