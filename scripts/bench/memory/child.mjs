/**
 * The measured process: child.mjs CASE KEYS SHARDS EXPIRY(0|1). Runs with --expose-gc on the compiled code, because a
 * TypeScript loader's memory varies by megabytes. Only the code under test allocates in the loops, so that the garbage
 * collector's overhead isn't counted.
 */
import { readFileSync } from 'node:fs';
import { PerformanceObserver } from 'node:perf_hooks';
import { setTimeout as sleep } from 'node:timers/promises';

import { CompactTable } from '../../../dist/src/shard/store/table/compact-table.js';
import { Item } from '../../../dist/src/shard/store/table/item.js';
import { KeyHasher } from '../../../dist/src/shard/store/table/hashing.js';
import { reclaimFreedMemory } from '../../../dist/src/shard/store/table/reclaim.js';

// Copied from cases.ts, which this process must not load.
const KEY_BYTES = 16;
const VALUE_BYTES = 32;
/** The range over which expiry times are spread. */
const EXPIRY_SPREAD_MS = 86_400_000;

const WARM_UP_KEYS = 30_000;
/** Shorter steps aren't reported. */
const LONG_MS = 0.5;
const TURN_WRITES = 4096;
/** A node keeps more free memory until this many polls have passed without a write. */
const QUIET_POLLS = 20;
const ROUNDS_MAX = 30;
const NOISE_BYTES = 128 * 1024;
const NOW_MS = 1_800_000_000_000;

const [kind = '', keysArg = '', shardsArg = '1', expiryArg = '0'] = process.argv.slice(2);
const keyCount = Number(keysArg);
const shardCount = Number(shardsArg);
const hasExpiry = expiryArg === '1';
const key = new Uint8Array(KEY_BYTES);
const keyText = Buffer.from(key.buffer);
const value = new Uint8Array(VALUE_BYTES + 1).fill(7);
const out = new Uint8Array(VALUE_BYTES);
let random = 1;

async function run() {
  switch (kind) {
    case 'table':
      return measureMemory(new Tables());
    case 'map':
      return measureMemory(new PlainMap());
    case 'table-speed':
      return measureSpeed(new Tables());
    case 'map-speed':
      return measureSpeed(new PlainMap());
    default:
      return measureSteps();
  }
}

async function measureMemory(store) {
  warmUp(store);
  const before = await residentBytes();
  for (let n = 0; n < keyCount; n++) store.set(n);
  const fresh = await residentBytes();
  const countedFresh = store.countedBytes;
  await inTurns(keyCount, () => store.set(nextBelow(keyCount)));
  await inTurns(Math.ceil(keyCount / 5), (n) => store.remove(n * 5));
  const busy = await residentBytes();
  store.tidy();
  const used = await residentBytes();
  const left = keyCount - Math.ceil(keyCount / 5);
  return {
    freshBytes: overheadBytes(fresh - before, keyCount),
    usedBytes: overheadBytes(used - before, left),
    busyBytes: overheadBytes(busy - before, left),
    countedFreshBytes: overheadBytes(countedFresh, keyCount),
    countedUsedBytes: overheadBytes(store.countedBytes, left),
  };
}

/** Like a node, yields to the event loop every few thousand writes, so that released memory can be freed. */
async function inTurns(count, write) {
  for (let n = 0; n < count; n++) {
    write(n);
    if (n % TURN_WRITES === 0) await new Promise((resolve) => setImmediate(resolve));
  }
}

function measureSpeed(store) {
  warmUp(store);
  const fillNs = nanoseconds(() => {
    for (let n = 0; n < keyCount; n++) store.set(n);
  });
  const getNs = nanoseconds(() => {
    for (let i = 0; i < keyCount; i++) store.get(nextBelow(keyCount));
  });
  const setNs = nanoseconds(() => {
    for (let i = 0; i < keyCount; i++) store.set(nextBelow(keyCount));
  });
  return { fillNs, getNs, setNs };
}

/**
 * Runs one operation (a step) at a time, and reports the indexes of the slow steps. The step with a given index does
 * the same work in every run, so runs can be compared. Steps that include a garbage collection are reported separately.
 */
async function measureSteps() {
  const tables = new Tables();
  warmUp(tables);
  warmUp(tables);
  const steps = {};
  let collected = [];
  const observer = new PerformanceObserver((list) => {
    for (const each of list.getEntries()) collected.push([each.startTime, each.startTime + each.duration]);
  });
  observer.observe({ entryTypes: ['gc'] });
  const longest = async (name, countMax, step) => {
    const seen = [];
    collected = [];
    let count = 0;
    for (; count < countMax; count++) {
      const before = performance.now();
      if (step(count) === false) break;
      const after = performance.now();
      if (after - before >= LONG_MS) seen.push([count, before, after]);
    }
    await sleep(50); // let the observer receive its entries
    const long = [];
    let withCollection = 0;
    for (const [n, before, after] of seen) {
      if (collected.some(([from, to]) => from < after && to > before))
        withCollection = Math.max(withCollection, after - before);
      else long.push([n, Math.round((after - before) * 100) / 100]);
    }
    steps[name] = { long, withCollection, count };
  };
  await longest('growth', keyCount, (n) => tables.set(n));
  await longest('overwriting', Math.min(keyCount, 500_000), () => tables.set(nextBelow(keyCount)));
  await longest('overwriting, longer', Math.min(keyCount, 500_000), () => tables.set(nextBelow(keyCount), 1));
  await longest('reading (has no steps)', Math.min(keyCount, 500_000), () => tables.get(nextBelow(keyCount)));
  await longest('freeze', 20, () => tables.freeze());
  await longest('deletion', Math.min(Math.ceil(keyCount / 5), 1_000_000), (n) => tables.remove(n * 5));
  await longest('tidying', 50_000, () => tables.maintain());
  await longest('expiry', 2000, (n) => tables.due(n));
  await longest('clear', 1, () => tables.clear());
  await longest('growth after a clear', Math.min(keyCount, 500_000), (n) => tables.set(n));
  observer.disconnect();
  return steps;
}

function warmUp(store) {
  const count = Math.min(WARM_UP_KEYS, keyCount);
  for (let round = 0; round < 3; round++) {
    for (let n = 0; n < count; n++) store.set(n);
    for (let n = 0; n < count; n++) store.get(n);
    for (let n = 0; n < count; n++) store.set(nextBelow(count));
    for (let n = 0; n < count; n++) store.remove(n);
    store.tidy();
  }
  store.clear();
  store.tidy();
}

/** Returns the CPU time per key. Unlike wall-clock time, it excludes other work on the machine. */
function nanoseconds(run) {
  const before = process.cpuUsage();
  run();
  const { user, system } = process.cpuUsage(before);
  return ((user + system) * 1000) / keyCount;
}

/** Collects garbage until three collections in a row free nothing, because startup garbage is freed late. */
async function residentBytes() {
  let least = Infinity;
  for (let round = 0, same = 0; round < ROUNDS_MAX && same < 3; round++) {
    globalThis.gc?.();
    await sleep(150);
    const line = /^VmRSS:\s+(\d+) kB/m.exec(readFileSync('/proc/self/status', 'utf8'));
    const bytes = Number(line?.[1]) * 1024;
    same = bytes > least - NOISE_BYTES ? same + 1 : 0;
    least = Math.min(least, bytes);
  }
  return least;
}

function writeKey(into, n) {
  let rest = n;
  into.set([0x6b, 0x65, 0x79, 0x3a]);
  for (let at = KEY_BYTES - 1; at >= 4; at--) {
    into[at] = 0x30 + (rest % 10);
    rest = Math.floor(rest / 10);
  }
}

function overheadBytes(takenBytes, keys) {
  return takenBytes / keys - KEY_BYTES - VALUE_BYTES;
}

function heapBytes() {
  globalThis.gc?.();
  const { heapUsed, external } = process.memoryUsage();
  return heapUsed + external;
}

/** xorshift32. */
function nextBelow(limit) {
  random ^= random << 13;
  random ^= random >>> 17;
  random ^= random << 5;
  return (random >>> 0) % limit;
}

class Tables {
  hasher = new KeyHasher(42);
  tables = Array.from({ length: shardCount }, () => new CompactTable(this.hasher));
  item = new Item();
  found = new Item();
  version = 0;

  set(n, moreBytes = 0) {
    const { item } = this;
    writeKey(key, n);
    item.hash = this.hasher.hash(key, 0, KEY_BYTES);
    item.version = ++this.version;
    item.expiryMs = hasExpiry ? NOW_MS + ((n * 7919) % EXPIRY_SPREAD_MS) : 0;
    item.setKey(key, 0, KEY_BYTES);
    item.setValue(value, 0, VALUE_BYTES + moreBytes);
    this.tableOf(n).put(item);
  }

  get(n) {
    writeKey(key, n);
    const { found } = this;
    if (!this.tableOf(n).find(this.hasher.hash(key, 0, KEY_BYTES), key, 0, KEY_BYTES, found))
      throw new Error(`key ${n} is missing`);
    for (let i = 0; i < VALUE_BYTES; i++) out[i] = found.valueBytes[found.valueStart + i];
  }

  remove(n) {
    writeKey(key, n);
    const table = this.tableOf(n);
    const { found } = this;
    if (table.find(this.hasher.hash(key, 0, KEY_BYTES), key, 0, KEY_BYTES, found)) table.remove(found);
  }

  clear() {
    for (const table of this.tables) table.clear();
  }

  tidy() {
    this.found.release();
    for (const table of this.tables) while (table.maintain(200));
    for (let poll = 0; poll <= QUIET_POLLS; poll++) while (reclaimFreedMemory());
  }

  maintain() {
    return this.tables.some((table) => table.maintain(200));
  }

  freeze() {
    for (const table of this.tables) table.freeze().release();
  }

  due(portion) {
    const table = this.tables[portion % shardCount];
    table.due(NOW_MS + (EXPIRY_SPREAD_MS * portion) / 1000, 256);
  }

  get countedBytes() {
    return this.tables.reduce((sum, table) => sum + table.memoryBytes, 0);
  }

  tableOf(n) {
    return this.tables[n % shardCount];
  }
}

/** The baseline without a custom table: a string for each key and a Buffer for each value. */
class PlainMap {
  map = new Map();
  emptyBytes = heapBytes();

  get countedBytes() {
    return heapBytes() - this.emptyBytes;
  }

  set(n) {
    writeKey(key, n);
    this.map.set(keyText.toString('latin1'), Buffer.from(value.subarray(0, VALUE_BYTES)));
  }

  get(n) {
    writeKey(key, n);
    const found = this.map.get(keyText.toString('latin1'));
    if (found === undefined) throw new Error(`key ${n} is missing`);
    for (let i = 0; i < VALUE_BYTES; i++) out[i] = found[i];
  }

  remove(n) {
    writeKey(key, n);
    this.map.delete(keyText.toString('latin1'));
  }

  clear() {
    this.map.clear();
  }

  tidy() {
    // A Map needs no maintenance, because the garbage collector frees its memory.
  }
}

console.log(JSON.stringify(await run()));
