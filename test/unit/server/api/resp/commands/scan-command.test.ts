/**
 * SCAN returns every key that exists throughout the scan, whatever happens between calls, with bounded work and
 * replies. Runs on real state machines, while leaders change and tables grow between pages.
 */
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { NO_PLACEMENTS } from '../../../../../../src/foundation/base/index.js';
import { KvGateway } from '../kv-gateway.js';
import { multibulk, RespHarness, type FakeStream } from '../resp-harness.js';

const PAGE = /^\*2\r\n\$\d+\r\n(\d+)\r\n\*(\d+)\r\n((?:\$\d+\r\n[^\r]*\r\n)*)$/;

interface ScanReply {
  readonly cursor: string;
  readonly keys: string[];
}

function scan(harness: RespHarness, client: FakeStream, cursor: string, ...options: string[]): ScanReply {
  client.writes = []; // a full scan has many replies
  const reply = harness.ask(client, multibulk('SCAN', cursor, ...options));
  const [, next, count, list] = PAGE.exec(reply) ?? [];
  if (next === undefined) throw new Error(`no page: ${reply.slice(0, 200)}`);
  const keys = [...(list ?? '').matchAll(/\$\d+\r\n([^\r]*)\r\n/g)].map((match) => match[1] as string);
  expect(keys).toHaveLength(Number(count));
  return { cursor: next, keys };
}

/** Returns all keys from a full scan. `between` runs before each call except the first. */
function walk(
  harness: RespHarness,
  client: FakeStream,
  options: string[],
  between: (call: number) => void = () => undefined,
): string[] {
  const all: string[] = [];
  let cursor = '0';
  for (let call = 0; ; call++) {
    if (call > 0) between(call);
    const page = scan(harness, client, cursor, ...options);
    all.push(...page.keys);
    cursor = page.cursor;
    if (cursor === '0') return all;
    if (call > 100_000) throw new Error('the walk has no end');
  }
}

function put(harness: RespHarness, client: FakeStream, keys: readonly string[]): void {
  for (let i = 0; i < keys.length; i += 500) {
    client.writes = [];
    const reply = harness.ask(
      client,
      multibulk('MSET', ...keys.slice(i, i + 500).flatMap((key) => [key, 'v'])),
    );
    expect(reply).toBe('+OK\r\n');
  }
}

function names(prefix: string, count: number): string[] {
  return Array.from({ length: count }, (_, i) => `${prefix}${i}`);
}

describe('SCAN', () => {
  it('returns every key once when nothing changes, with any COUNT', () => {
    const harness = new RespHarness({}, new KvGateway(16));
    const client = harness.connect();
    const keys = names('key:', 400);
    put(harness, client, keys);
    for (const options of [[], ['COUNT', '1'], ['COUNT', '77'], ['count', '5000']]) {
      expect(walk(harness, client, options).sort()).toEqual([...keys].sort());
    }
  });

  it('returns every persistent key across leader changes and table growth', () => {
    const harness = new RespHarness({}, new KvGateway(4));
    const client = harness.connect();
    const [staying, leaving] = [names('stays:', 800), names('leaves:', 300)];
    put(harness, client, [...staying, ...leaving]);
    let added = 0;
    const found = walk(harness, client, ['COUNT', '25'], (call) => {
      if (call % 3 === 0) harness.gateway.changeLeader((call % 4) + 1);
      if (leaving.length > 0) harness.ask(client, multibulk('DEL', ...leaving.splice(0, 10)));
      if (added === 6_000) return; // more would make a scan with small pages run forever
      put(harness, client, names(`new:${call}:`, 250));
      added += 250;
    });
    expect(added).toBe(6_000);
    const returned = new Set(found);
    expect(staying.filter((key) => !returned.has(key))).toEqual([]);
    // Each key has one position, so no persistent key is returned twice.
    expect(found.filter((key) => key.startsWith('stays:'))).toHaveLength(staying.length);
  });

  it('does the same with randomly timed changes and a different node for each call', async () => {
    const event = fc.record({ leader: fc.nat(3), adds: fc.nat(60), deletes: fc.nat(5) });
    await fc.assert(
      fc.property(
        fc.integer({ min: 1, max: 4 }),
        fc.integer({ min: 0, max: 200 }),
        fc.integer({ min: 1, max: 30 }),
        fc.array(event, { minLength: 1, maxLength: 20 }),
        (shards, keyCount, count, events) => {
          const harness = new RespHarness({}, new KvGateway(shards));
          const writer = harness.connect();
          const [staying, leaving] = [names('stays:', keyCount), names('leaves:', keyCount)];
          put(harness, writer, [...staying, ...leaving]);
          const found = new Set<string>();
          let cursor = '0';
          let call = 0;
          do {
            const client = harness.connect();
            const page = scan(harness, client, cursor, 'COUNT', String(count));
            client.closed();
            for (const key of page.keys) found.add(key);
            cursor = page.cursor;
            const { leader, adds, deletes } = events[call++ % events.length] as (typeof events)[number];
            harness.gateway.changeLeader((leader % shards) + 1);
            put(harness, writer, call > events.length ? [] : names(`new:${call}:`, adds));
            const gone = leaving.splice(0, deletes);
            if (gone.length > 0) harness.ask(writer, multibulk('UNLINK', ...gone));
          } while (cursor !== '0');
          expect(staying.filter((key) => !found.has(key))).toEqual([]);
        },
      ),
      { numRuns: 15 },
    );
  });

  it('the same cursor resumes after a failed page', () => {
    const harness = new RespHarness({}, new KvGateway(2));
    const client = harness.connect();
    const keys = names('k', 100);
    put(harness, client, keys);
    const found: string[] = [];
    let cursor = '0';
    do {
      harness.gateway.failing.set(1, { reason: 'NOT_LEADER', message: '' });
      harness.gateway.failing.set(2, { reason: 'NOT_LEADER', message: '' });
      const reply = harness.ask(client, multibulk('SCAN', cursor));
      expect(reply).toMatch(/^-CLUSTERDOWN .*nothing was applied\r\n$/);
      harness.gateway.failing.clear();
      const page = scan(harness, client, cursor);
      found.push(...page.keys);
      cursor = page.cursor;
    } while (cursor !== '0');
    expect(found.sort()).toEqual([...keys].sort());
  });

  it("restarts while the shards' placements differ from the node's", () => {
    const harness = new RespHarness({}, new KvGateway(2));
    const client = harness.connect();
    const keys = names('k', 50);
    put(harness, client, keys);
    const placements = NO_PLACEMENTS.with({ prefix: 'other:', slot: 0, isQueue: false });
    harness.gateway.placeInShards(placements);
    const page = scan(harness, client, '0');
    expect([page.keys, page.cursor === '0']).toEqual([[], false]);
    const found = walk(harness, client, [], () => (harness.gateway.placements = placements));
    expect(found.sort()).toEqual(keys.sort());
  });

  it('MATCH filters the keys that are read, and pages may be empty', () => {
    const harness = new RespHarness({}, new KvGateway(4));
    const client = harness.connect();
    put(harness, client, [...names('user:', 300), ...names('order:', 20)]);
    expect(walk(harness, client, ['MATCH', 'order:*']).sort()).toEqual(names('order:', 20).sort());
    expect(walk(harness, client, ['MATCH', 'order:1?', 'COUNT', '7'])).toHaveLength(10);
    expect(walk(harness, client, ['MATCH', 'Order:*'])).toEqual([]);
    expect(walk(harness, client, ['MATCH', '*'])).toHaveLength(320);
    expect(walk(harness, client, ['MATCH', 'nosuch', 'MATCH', 'user:1'])).toEqual(['user:1']);
  });

  it('TYPE selects the keys of one type', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    put(harness, client, names('k', 50));
    harness.ask(client, 'RPUSH list a\r\nHSET hash a 1\r\nSADD set a\r\nZADD zset 1 a\r\n');
    expect(walk(harness, client, ['TYPE', 'STRING'])).toHaveLength(50);
    for (const type of ['list', 'hash', 'set', 'zset'])
      expect(walk(harness, client, ['TYPE', type])).toEqual([type]);
    expect(walk(harness, client, ['TYPE', 'nosuch'])).toEqual([]);
  });

  it('one call stays within one shard, and an empty shard is an empty page', () => {
    const harness = new RespHarness({}, new KvGateway(4));
    const client = harness.connect();
    let [cursor, calls] = ['0', 0];
    do {
      cursor = scan(harness, client, cursor, 'COUNT', '1000').cursor;
      calls++;
    } while (cursor !== '0');
    expect([calls, harness.gateway.submitted]).toEqual([4, 4]);
  });

  it('a large COUNT is read in pages of 1,000 keys, and 10,000 keys at most', () => {
    const harness = new RespHarness({}, new KvGateway(1));
    const client = harness.connect();
    put(harness, client, names('k', 11_000));
    const asked = (count: string): [reads: number, keys: number] => {
      const before = harness.gateway.submitted;
      const { keys } = scan(harness, client, '0', 'COUNT', count);
      return [harness.gateway.submitted - before, keys.length];
    };
    expect(asked('1000')).toEqual([1, 1_000]);
    expect(asked('2500')).toEqual([3, 2_500]);
    expect(asked('9223372036854775807')).toEqual([10, 10_000]);
  });

  it('ends early once it has found a megabyte', () => {
    const harness = new RespHarness({}, new KvGateway(1));
    const client = harness.connect();
    const keys = names('k', 200).map((key) => key.padEnd(20_000, 'x'));
    put(harness, client, keys);
    const { cursor, keys: found } = scan(harness, client, '0', 'COUNT', '1000');
    expect(cursor).not.toBe('0');
    expect(found.length).toBeGreaterThan(40);
    expect(found.length).toBeLessThan(120);
    expect(new Set(walk(harness, client, ['COUNT', '1000']))).toEqual(new Set(keys));
  });

  it('a page that is too large for one reply is read again with fewer keys', () => {
    const harness = new RespHarness({ outputBytesMax: 100_000 }, new KvGateway(1));
    const client = harness.connect();
    const keys = names('k', 40).map((key) => key.padEnd(5_000, 'x'));
    for (const key of keys) put(harness, client, [key]);
    expect(walk(harness, client, ['COUNT', '40']).sort()).toEqual([...keys].sort());
  });

  it.each(['-1', '+', '1.0', '', 'x', '9007199254740993', `${2 ** 53}`, '0x10', '1 '])(
    'the cursor %j is invalid',
    (cursor) => {
      const harness = new RespHarness();
      expect(harness.ask(harness.connect(), multibulk('SCAN', cursor))).toBe('-ERR invalid cursor\r\n');
      expect(harness.gateway.submitted).toBe(0);
    },
  );

  it('every cursor below 2^53 is valid, even one that no call returned', () => {
    const harness = new RespHarness();
    const client = harness.connect();
    put(harness, client, names('k', 100));
    for (const cursor of ['1', '007', '4294967295', String(2 ** 46 + 5), String(2 ** 53 - 1)]) {
      expect(scan(harness, client, cursor).keys.length).toBeLessThan(100);
    }
  });

  it('a pattern of 1,024 bytes is matched, and a longer one is rejected before any shard is queried', () => {
    const harness = new RespHarness({}, new KvGateway(1));
    const client = harness.connect();
    const key = 'k'.repeat(1024);
    put(harness, client, [key]);
    expect(scan(harness, client, '0', 'MATCH', key).keys).toEqual([key]);
    const rejection = '-ERR pattern is longer than 1024 bytes\r\n';
    expect(harness.ask(client, multibulk('SCAN', '0', 'MATCH', `${key}*`))).toBe(rejection);
    expect(harness.ask(client, multibulk('KEYS', `${key}*`))).toBe(rejection);
  });

  it('it fails while the shard map is not known', () => {
    const harness = new RespHarness();
    harness.gateway.mapKnown = false;
    for (const command of [['SCAN', '0'], ['KEYS', '*'], ['RANDOMKEY']]) {
      expect(harness.ask(harness.connect(), multibulk(...command))).toMatch(/^-CLUSTERDOWN /);
    }
  });
});

describe('SCAN through a listener that redirects', () => {
  it('covers the shards that this node leads', () => {
    const harness = new RespHarness({}, new KvGateway(6)); // this node, 3, leads shards 3 and 6
    const [plain, cluster] = [harness.connect(), harness.connect(true, 'moved')];
    const keys = names('k', 600);
    put(harness, plain, keys);
    const led = walk(harness, cluster, ['COUNT', '50']);
    expect(led.length).toBeGreaterThan(100);
    expect(led.length).toBeLessThan(300);
    expect(harness.ask(cluster, multibulk('DBSIZE'))).toBe(`:${led.length}\r\n`);
    expect(walk(harness, plain, ['COUNT', '50']).sort()).toEqual([...keys].sort());
  });

  it('resumes its cursor in a shard that another node now leads', () => {
    const harness = new RespHarness({}, new KvGateway(6));
    const [plain, cluster] = [harness.connect(), harness.connect(true, 'moved')];
    put(harness, plain, names('k', 600));
    const whole = walk(harness, cluster, ['COUNT', '1000']);
    const first = scan(harness, cluster, '0', 'COUNT', '5');
    harness.directory.leaders.set(3, 1);
    const rest: string[] = [];
    let { cursor } = first;
    while (cursor !== '0') {
      const page = scan(harness, cluster, cursor, 'COUNT', '50');
      rest.push(...page.keys);
      cursor = page.cursor;
    }
    expect([...first.keys, ...rest].sort()).toEqual([...whole].sort());
  });

  it('covers all shards after a slot migration, which may have taken keys to a node that was scanned already', () => {
    const harness = new RespHarness({}, new KvGateway(6));
    const [plain, cluster] = [harness.connect(), harness.connect(true, 'moved')];
    const keys = names('k', 600);
    put(harness, plain, keys);
    const found = walk(harness, cluster, ['COUNT', '50'], (call) => {
      if (call === 2 || call === 5) harness.directory.routingChanges++;
    });
    expect(new Set(found)).toEqual(new Set(keys));
    expect(found.length).toBeLessThanOrEqual(700);
  });

  it('misses no key if this node loses all of its shards during the scan', () => {
    const harness = new RespHarness({}, new KvGateway(6));
    const [plain, cluster] = [harness.connect(), harness.connect(true, 'moved')];
    put(harness, plain, names('k', 600));
    const led = walk(harness, cluster, ['COUNT', '1000']);
    const first = scan(harness, cluster, '0', 'COUNT', '5');
    for (const shard of [3, 6]) harness.directory.leaders.set(shard, 1);
    const found = [...first.keys];
    for (let { cursor } = first; cursor !== '0';) {
      const page = scan(harness, cluster, cursor, 'COUNT', '50');
      found.push(...page.keys);
      cursor = page.cursor;
    }
    expect(found).toEqual(expect.arrayContaining(led));
  });
});
