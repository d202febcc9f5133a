/** Loaders in several processes that find nothing, fail, decline or choose their tags: rule W4 of the specification. */
import assert from 'node:assert/strict';

import type {
  LoaderContext,
  ManyLoaderContext,
  Namespace,
  NamespaceOptions,
} from '../../../src/client/index.js';
import { CacheWorld, gate } from '../worlds/cache-world.js';

export type Rows = Namespace<unknown>;

export const LOOKUP_MS = 1500;
/** A waiter learns of an outcome at its next poll. */
export const POLL_MS = 250;

/** Opens the namespace `rows` in `count` processes. */
export function inProcesses(
  seed: number,
  count: number,
  options: NamespaceOptions<unknown>,
  scenario: (rows: [Rows, Rows, Rows, ...Rows[]], world: CacheWorld) => Promise<void>,
): Promise<void> {
  const world = new CacheWorld({ seed, shards: 2 });
  return world.play(async () => {
    const rows: Rows[] = [];
    while (rows.length < count) rows.push((await world.connect()).namespace('rows', options));
    await scenario(rows as [Rows, Rows, Rows], world);
  });
}

/** Counts the lookups of a slow database. */
export class Database {
  lookups = 0;
  mostAtOnce = 0;
  private running = 0;

  constructor(
    private readonly world: CacheWorld,
    private readonly lookupMs = LOOKUP_MS,
  ) {}

  async lookUp<T>(result: () => T): Promise<T> {
    this.lookups++;
    this.mostAtOnce = Math.max(this.mostAtOnce, ++this.running);
    await this.world.sleep(this.lookupMs);
    this.running--;
    return result();
  }
}

export function fail(): never {
  throw new Error('the database is down');
}

/** Calls keep arriving in all processes, so that a new load starts as soon as one has ended. */
function sharesOutcome(seed: number, result: () => undefined, lookupsMax: number): Promise<void> {
  return inProcesses(seed, 10, {}, async (processes, world) => {
    const database = new Database(world);
    const calls: Promise<number>[] = [];
    for (let wave = 0; wave < 40; wave++) {
      for (const rows of processes)
        calls.push(world.timeOf(rows.getOrLoad(1, () => database.lookUp(result))));
      await world.sleep(world.prng.below(300));
    }
    const longestMs = Math.max(...(await Promise.all(calls)));
    assert.ok(longestMs < lookupsMax * (LOOKUP_MS + POLL_MS), `a caller waited for ${longestMs} ms`);
    assert.equal(database.mostAtOnce, 1);
  });
}

/** The row is inserted during a lookup that misses it. Nothing tells the cache. */
function missHidesNoWrite(seed: number): Promise<void> {
  return inProcesses(seed, 3, {}, async ([a, b, c], world) => {
    const slow = gate<undefined>();
    const first = a.getOrLoad(1, () => slow.promise);
    await world.sleep(100);
    const during = [a, b].map((rows) => rows.getOrLoad(1, () => 'inserted'));
    await world.sleep(1000);
    slow.open(undefined);
    assert.deepEqual(await Promise.all([first, ...during]), [undefined, 'inserted', 'inserted']);

    // The second call joins a flight that has already seen an earlier lease.
    const [one, two] = [gate<undefined>(), gate<undefined>()];
    void a.getOrLoad(2, () => one.promise);
    await world.sleep(100);
    const early = b.getOrLoad(2, () => 'inserted');
    void a.getOrLoad(2, () => two.promise);
    await world.sleep(1000);
    one.open(undefined);
    await world.sleep(20);
    const late = b.getOrLoad(2, () => 'inserted');
    await world.sleep(20);
    two.open(undefined);
    await early;
    assert.equal(await late, 'inserted');

    assert.equal(await a.getOrLoad(3, () => undefined), undefined);
    assert.equal(await c.getOrLoad(3, () => 'inserted'), 'inserted');
  });
}

/** A failure concerns neither the waiters of a later load, nor a later value. */
function oldFailureIsIgnored(seed: number): Promise<void> {
  return inProcesses(seed, 3, { ttl: '1s', staleIfError: '1m' }, async ([a, b], world) => {
    await assert.rejects(a.getOrLoad(1, fail));
    void a.getOrLoad(1, () => world.sleep(500).then(() => 'revoked'));
    await world.sleep(100);
    const waiter = b.getOrLoad(1, () => 'own');
    await world.sleep(100);
    await a.delete(1);
    assert.equal(await waiter.catch(String), 'own');
    await world.sleep(1100);
    assert.equal(await b.getOrLoad(1, () => 'new'), 'new');
  });
}

/** The loader names a tag only after it has read the row, and the tag was invalidated in between. */
function chosenTagCoversLoad(seed: number): Promise<void> {
  return inProcesses(seed, 3, {}, async ([a, b], world) => {
    const writer = await world.connect();
    let row = 0;
    const load = async ({ setOptions }: LoaderContext<unknown>): Promise<number> => {
      const read = row;
      await world.sleep(200);
      setOptions({ tags: ['t'] });
      return read;
    };
    // The tag is new, known to the process, and known from the old value.
    for (const [rows, key] of [
      [a, 1],
      [a, 2],
      [b, 1],
    ] as const) {
      const call = rows.getOrLoad(key, load);
      await world.sleep(100);
      row++;
      await writer.invalidateTag('t');
      await call;
      assert.equal(await rows.getOrLoad(key, load), row);
    }
  });
}

/** Each process asks for all keys in another order, so each gets some of the leases that the others need. */
function overlappingBatches(seed: number): Promise<void> {
  return inProcesses(seed, 6, {}, async (processes, world) => {
    const loadedKeys: string[] = [];
    const calls = processes.map(async (rows, i) => {
      const keys = Array.from({ length: 20 }, (_, j) => (i % 2 === 0 ? 5 * i + j : 5 * i + 19 - j));
      const values = await rows.getOrLoadMany(keys, async ({ keys }) => {
        loadedKeys.push(...keys);
        await world.sleep(LOOKUP_MS);
        return new Map(keys.map((key) => [key, `row ${key}`]));
      });
      assert.deepEqual(
        values,
        keys.map((key) => `row ${key}`),
      );
      assert.ok(rows.stats().loads <= 1);
    });
    const all = Promise.all(calls);
    const tookMs = await world.timeOf(all);
    await all;
    assert.ok(tookMs < LOOKUP_MS + 2 * POLL_MS, `the batches took ${tookMs} ms`);
    assert.deepEqual([loadedKeys.length, new Set(loadedKeys).size], [45, 45]);
  });
}

const KEYS = 6;

/**
 * Random calls with every kind of outcome, while nodes and clients fail. Each write to a row increments its count, and a
 * row exists while its count is odd. A call must return a state that the row had after the call began, or that a write
 * in progress is replacing. An insert doesn't tell the cache, because misses aren't cached.
 */
function randomLoads(seed: number): Promise<void> {
  const world = new CacheWorld({ seed, shards: 2 });
  const { prng, cluster, network, loop } = world;
  return world.play(async () => {
    const writer = await world.connect({ deadline: '1m', breaker: false });
    const readers = [await world.connect(), await world.connect(), await world.connect()];
    const counts = Array<number>(KEYS).fill(0);
    const acknowledged = [...counts];
    const violations: string[] = [];
    const results = { rows: 0, misses: 0, sharedFailures: 0 };
    const calls: Promise<void>[] = [];
    let isOver = false;

    const write = async (key: number): Promise<void> => {
      while (!isOver) {
        await world.sleep(prng.below(2000));
        const count = ++(counts[key] as number);
        if (count % 2 === 0)
          await (key % 2 === 0 ? writer.delete(`rows:${key}`) : writer.invalidateTag(`t${key}`));
        acknowledged[key] = count;
      }
    };
    const loadMany = async ({ keys, setOptions, skip }: Omit<ManyLoaderContext, 'signal'>) => {
      const found = keys.map((key) => [key, counts[Number(key)] as number] as const);
      await world.sleep(prng.below(400));
      if (prng.chance(0.15)) fail();
      for (const key of keys) {
        setOptions(key, { ttl: 100 + prng.below(1000), tags: Number(key) % 2 === 0 ? [] : [`t${key}`] });
        if (prng.chance(0.1)) skip(key);
      }
      return new Map(found.filter(([, count]) => count % 2 === 1));
    };
    const loadOne = async ({ key, setOptions, skip }: LoaderContext<number>): Promise<number | undefined> =>
      (await loadMany({ keys: [key], setOptions: (_, options) => setOptions(options), skip })).get(key);
    const call = async (rows: Namespace<number>): Promise<void> => {
      const keys = Array.from({ length: 1 + prng.below(3) }, () => prng.below(KEYS));
      const before = [...acknowledged];
      const values = await (
        keys.length > 1
          ? rows.getOrLoadMany(keys, loadMany)
          : Promise.all(keys.map((key) => rows.getOrLoad(key, loadOne)))
      ).catch(
        (error: unknown) => void (results.sharedFailures += Number(/another process:/.test(String(error)))),
      );
      for (const [i, value] of values?.entries() ?? []) {
        const key = keys[i] as number;
        const oldest = before[key] as number;
        results[value === undefined ? 'misses' : 'rows']++;
        const isTooOld = value === undefined ? oldest % 2 === 1 && counts[key] === oldest : value < oldest;
        if (isTooOld) violations.push(`key ${key} returned ${value} after write ${oldest}`);
      }
    };
    const read = async (rows: Namespace<number>): Promise<void> => {
      for (; !isOver; await world.sleep(prng.below(100))) calls.push(call(rows));
    };
    const clients = Promise.all([
      ...counts.map((_, key) => write(key)),
      ...readers.map((reader) => read(reader.namespace('rows', { loadTimeout: '500ms' }))),
    ]);

    for (let fault = 0; fault < 5; fault++) {
      await world.sleep(3000);
      const [machine, owner] = [prng.pick(cluster.machines), world.ownerOf(prng.pick(readers))];
      const kind = (seed + fault) % 4;
      if (kind === 0) cluster.crash(machine, 'kill');
      else if (kind === 1) network.isolate(machine.nodeId);
      else if (kind === 2) network.hideClient(owner);
      else loop.pause(owner);
      await world.sleep(200 + prng.below(3000));
      network.heal();
      network.showClient(owner, 0.5);
      loop.resume(owner);
      cluster.start(machine);
    }
    isOver = true;
    await clients;
    await Promise.all(calls);
    assert.deepEqual(violations, []);
    assert.ok(Math.min(...Object.values(results)) >= 10, JSON.stringify(results));
  });
}

export const LOADER_SCENARIOS = {
  sharesMiss: (seed: number) => sharesOutcome(seed, () => undefined, 2),
  sharesFailure: (seed: number) => sharesOutcome(seed, fail, 1),
  missHidesNoWrite,
  oldFailureIsIgnored,
  chosenTagCoversLoad,
  overlappingBatches,
  randomLoads,
};
