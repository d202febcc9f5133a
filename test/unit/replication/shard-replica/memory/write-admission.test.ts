/**
 * Writes under a memory budget: which are proposed, which wait and which are rejected. Evictions must precede the
 * writes that need them.
 */
import { describe, expect, it, test } from 'vitest';
import {
  ByteReader,
  ByteWriter,
  ENTRY_HEADER_BYTES,
  Prng,
} from '../../../../../src/foundation/base/index.js';
import { encodeSetBudget, MARKER_LEASE_MS } from '../../../../../src/shard/kv/index.js';
import { NO_QUEUE } from '../../../../../src/replication/group/index.js';
import { isCall, KvError, MarkerAction, Op } from '../../../../../src/shard/protocol/index.js';
import { EntryKind } from '../../../../../src/replication/raft/index.js';
import type { EvictionPolicy } from '../../../../../src/shard/store/index.js';
import { SMALL_ITEMS_BYTES_MAX } from '../../../../../src/shard/store/table/segment-store.js';
import { SHORT_WAIT_MS } from '../../../../../src/replication/shard-replica/memory/decide.js';
import { NO_OUTLOOK, type Outlook } from '../../../../../src/replication/shard-replica/memory/outlook.js';
import { EVICT_COUNT_MAX } from '../../../../../src/replication/shard-replica/memory/victim-picker.js';
import { SHARD_BYTES_MAX } from '../../../../../src/shard/store/eviction/budget.js';
import {
  call,
  delCommand,
  describeCommand,
  getCommand,
  RecordingSink,
  setCommand,
} from '../../../../support/loop/commands.js';
import { ReplicaUnderTest } from '../../../../support/loop/replica.js';
import { evalCommand } from '../../../../support/script-engine.js';
import { cmd } from '../../../shard/kv/kv-driver.js';
import { setRules } from '../../../shard/kv/rules/rule-driver.js';

/** The size of an item with a 2-byte key and an 82-byte value. */
const ITEM_BYTES = 100;
const VALUE = 'v'.repeat(82);
const key = (i: number): string => String.fromCharCode(97 + Math.floor(i / 26), 97 + (i % 26));

class Shard {
  readonly t: ReplicaUnderTest;
  readonly sink = new RecordingSink();
  private version = 0;

  constructor(
    bytesMax: number,
    policy: EvictionPolicy = 'lfu',
    itemsMax = 0,
    voters: readonly number[] = [1],
    quiesceTicks = 0,
  ) {
    this.t = new ReplicaUnderTest(voters, { quiesceTicks }).lead();
    this.t.kv.setEviction(policy, 1);
    this.budget(bytesMax, itemsMax);
    this.settle();
    this.sink.take();
  }

  budget(bytesMax: number, itemsMax = 0): void {
    const w = new ByteWriter();
    encodeSetBudget(w, { version: ++this.version, bytesMax, itemsMax });
    this.write(0, w.take(), NO_QUEUE);
  }

  expectMemory(outlook: Partial<Outlook>): void {
    this.t.replica.admission.outlook = { ...NO_OUTLOOK, ...outlook };
  }

  write(token: number, command: Uint8Array, queueId = 1): void {
    this.sink.quiet = true;
    this.t.replica.submitWrite(command, 0, command.length, this.sink, token, 0, queueId);
    this.sink.quiet = false;
  }

  set(token: number, name: string, value = VALUE): void {
    this.write(token, setCommand(name, value));
  }

  /** Replies and rejections since the last call, without the returned commands. */
  told(): string[] {
    return this.sink.take().map((line) => line.replace(/^(\d+) rejected (\w+) .*$/s, '$1: rejected $2'));
  }

  settle(): void {
    this.t.settle();
    if (this.t.voters.length > 1) this.t.acknowledge();
    this.t.settle();
  }

  use(name: string, count: number): void {
    for (let i = 0; i < count; i++) this.write(0, call('getrange', name, 0, 0));
  }

  fill(count: number): void {
    for (let i = 0; i < count; i++) this.set(i, key(i));
    this.settle();
    this.sink.take();
  }

  /** For each entry starting at `from`, the names of its calls and the ops of its other requests. */
  ops(from = 0): (string | number)[][] {
    return this.t
      .entries()
      .slice(from)
      .map((data) => {
        const ops: (string | number)[] = [];
        if (data.length === 0) return ops;
        const r = new ByteReader(data, ENTRY_HEADER_BYTES, data.length);
        while (r.remaining > 0) {
          const length = r.u32();
          const op = data[r.position] as number;
          ops.push(
            isCall(op) ? (describeCommand(data, r.position, r.position + length).split(' ')[0] ?? '') : op,
          );
          r.skip(length);
        }
        return ops;
      });
  }

  tickFor(ms: number): void {
    for (let passed = 0; passed <= ms; passed += 50) {
      this.t.world.run(50);
      this.t.replica.tick(true);
      this.settle();
    }
  }
}

describe('a shard with free memory', () => {
  it('writes normally', () => {
    const shard = new Shard(10 * ITEM_BYTES);
    const before = shard.ops().length;
    for (let i = 0; i < 10; i++) shard.set(i, key(i));
    shard.settle();
    expect(shard.ops(before)).toEqual([Array.from({ length: 10 }, () => 'set')]);
    expect(shard.t.kv.charge).toBe(10 * ITEM_BYTES);
    expect(shard.sink.lines).toHaveLength(10);
  });
});

describe('a shard at its budget', () => {
  it('evicts in the same entry, before the write that needs the memory', () => {
    const shard = new Shard(10 * ITEM_BYTES);
    shard.fill(10);
    const before = shard.ops().length;
    shard.set(1, 'zz');
    shard.settle();
    expect(shard.ops(before)).toEqual([[Op.evict, 'set']]);
    expect(shard.told()).toEqual(['1: ok']);
    expect(shard.t.kv.charge).toBe(10 * ITEM_BYTES);
    expect(shard.t.host.metrics.evicted('memory').value).toBe(1);
  });

  it('finds the one evictable key among many others, in steps, while the write waits', () => {
    const shard = new Shard(1 << 30, 'volatile-lru');
    const pairs = (from: number): string[] => Array.from({ length: 2000 }, (_, i) => `${from + i}`);
    for (let i = 0; i < 100; i++) {
      shard.write(0, call('mset', ...pairs(1e6 + 2000 * i)));
      shard.settle();
    }
    const setPage = (i: number): void => shard.write(i, call('set', `page${i}`, VALUE, 'ex', '1000'));
    setPage(0);
    shard.settle();
    shard.budget(shard.t.kv.charge + 50);
    shard.settle();
    shard.told();
    for (let i = 1; i < 8; i++) {
      setPage(i);
      shard.settle();
      expect(shard.told()).toEqual([`${i}: ok`]);
    }
    expect(shard.t.kv.itemCount).toBe(100_001);
  });

  it('proposes a script at once if nothing can be evicted, since it may drain a queue', () => {
    const shard = new Shard(10 * ITEM_BYTES, 'volatile-lru');
    shard.fill(10);
    const before = shard.ops().length;
    shard.write(1, evalCommand('return 1', ['aa'], []));
    shard.settle();
    expect(shard.ops(before)).toEqual([[Op.eval]]);
  });

  it('counts writes in flight, so many writes in one turn never exceed the budget', () => {
    const shard = new Shard(10 * ITEM_BYTES);
    for (let i = 0; i < 300; i++) {
      shard.set(i, key(i));
      if (i % 7 === 0) shard.t.turn();
      expect(shard.t.kv.charge).toBeLessThanOrEqual(10 * ITEM_BYTES);
    }
    shard.tickFor(3 * SHORT_WAIT_MS);
    expect(shard.t.kv.charge).toBeLessThanOrEqual(10 * ITEM_BYTES);
    expect(shard.sink.lines).toHaveLength(300);
    expect(shard.sink.lines.every((line) => line.endsWith(': ok'))).toBe(true);
  });

  it.each([
    [10 * ITEM_BYTES, 0],
    [0, 10],
  ])('lets a write replace a value that is at least as large, with %i bytes and %i items', (bytes, items) => {
    const shard = new Shard(bytes, 'none', items);
    shard.fill(10);
    shard.set(1, key(0), 'w'.repeat(VALUE.length));
    shard.set(2, key(1), `${VALUE}v`);
    shard.set(3, 'zz', '');
    shard.set(4, key(2), '');
    shard.settle();
    expect(shard.told().sort()).toEqual([
      '1: ok',
      bytes === 0 ? '2: ok' : '2: rejected OUT_OF_MEMORY',
      '3: rejected OUT_OF_MEMORY',
      '4: ok',
    ]);
  });

  it('also enforces an item limit', () => {
    const shard = new Shard(0, 'lfu', 5);
    for (let i = 0; i < 50; i++) {
      shard.set(i, key(i));
      shard.settle();
      expect(shard.t.kv.itemCount).toBeLessThanOrEqual(5);
    }
    expect(shard.t.host.metrics.evicted('items').value).toBe(45);
  });

  it('frees memory for one large value in several entries of bounded length', () => {
    const count = 3 * EVICT_COUNT_MAX;
    const shard = new Shard(count * ITEM_BYTES);
    for (let i = 0; i < count; i++) shard.set(i, `k${String(i).padStart(4, '0')}`, 'v'.repeat(79));
    shard.settle();
    shard.sink.take();
    expect(shard.t.kv.itemCount).toBe(count);
    const before = shard.ops().length;
    shard.set(1, 'large', 'x'.repeat(count * ITEM_BYTES - 1000));
    shard.set(2, 'ba');
    shard.settle();
    expect(shard.told()).toEqual(['1: ok', '2: ok']);
    expect(shard.ops(before).length).toBeGreaterThan(2);
    expect(shard.t.kv.charge).toBeLessThanOrEqual(count * ITEM_BYTES);
  });

  it('shrinks to a smaller budget without waiting for a write', () => {
    const shard = new Shard(100 * ITEM_BYTES);
    shard.fill(100);
    shard.budget(20 * ITEM_BYTES);
    shard.tickFor(100);
    expect(shard.t.kv.itemCount).toBe(20);
    expect(shard.t.replica.quiescence.ticking).toBe(false);
  });
});

describe('an overwrite in a full shard', () => {
  it.each([
    ['a swap of databases', 32 * ITEM_BYTES, 0],
    ['a swap of databases', 0, 32],
    ['renames', 40 * ITEM_BYTES, 0],
  ])('exceeds the budget by at most a sixteenth after %s (%i bytes, %i items)', (moves, bytes, items) => {
    const shard = new Shard(bytes, 'none', items);
    shard.fill(32);
    if (moves !== 'renames') shard.write(0, call('swapdb', 0, 1));
    else for (let i = 0; i < 32; i++) shard.write(0, call('rename', key(i), key(100 + i)));
    for (let i = 0; i < 32; i++) shard.set(1, key(i));
    shard.settle();
    expect(shard.t.kv.itemCount).toBeGreaterThan(32);
    expect(shard.t.kv.charge).toBeLessThanOrEqual(((bytes || items * ITEM_BYTES) * 17) / 16);
  });

  it('passes far above the budget once such commands are applied', () => {
    const shard = new Shard(32 * ITEM_BYTES, 'none');
    shard.fill(32);
    shard.budget(4 * ITEM_BYTES);
    for (let i = 0; i < 2; i++) shard.write(0, call('swapdb', 0, 1));
    shard.settle();
    shard.sink.take();
    shard.set(1, key(0));
    shard.settle();
    expect(shard.told()).toEqual(['1: ok']);
  });
});

describe('a write that does not fit', () => {
  it('waits, along with its client’s later commands, and proceeds once memory is free', () => {
    const shard = new Shard(2 * ITEM_BYTES, 'lfu', 0, [1, 2, 3]);
    // These writes aren't applied yet, so there are no eviction candidates, and the next write waits.
    for (const [token, name] of ['aa', 'bb', 'cc', 'dd'].entries()) shard.set(token, name);
    shard.t.turn();
    shard.write(4, delCommand('aa'));
    shard.write(5, getCommand('dd'));
    shard.t.turn();
    expect(shard.ops(2).flat()).toEqual(['set', 'set']);
    for (let i = 0; i < 4; i++) shard.settle();
    expect(shard.told()).toEqual(['0: ok', '1: ok', '2: ok', '3: ok', '4: 0', `5: "${VALUE}"`]);
    expect(shard.t.kv.charge).toBeLessThanOrEqual(2 * ITEM_BYTES);
  });

  it('fails with OUT_OF_MEMORY after a bounded time; later deletes and reads still run', () => {
    const shard = new Shard(2 * ITEM_BYTES, 'lfu', 0, [1, 2, 3]);
    shard.set(0, 'aa');
    shard.set(1, 'bb');
    shard.set(2, 'cc');
    shard.write(3, delCommand('aa'));
    shard.t.turn();
    expect(shard.sink.lines).toEqual([]);
    shard.t.world.run(SHORT_WAIT_MS);
    shard.t.replica.tick(false);
    shard.t.settle();
    expect(shard.told()).toEqual(['2: rejected OUT_OF_MEMORY']);
    shard.settle();
    expect(shard.told()).toEqual(['0: ok', '1: ok', '3: 1']);
  });

  it.each([
    [2 * SHORT_WAIT_MS, '1: ok'],
    [3 * SHORT_WAIT_MS, '1: rejected OVERLOADED'],
  ])('does not call a cache full whose evictions take %i ms', (delayMs, outcome) => {
    const count = 8 * EVICT_COUNT_MAX;
    const shard = new Shard(count * ITEM_BYTES, 'lru', 0, [1, 2, 3]);
    for (let i = 0; i < count; i++) shard.set(i, `k${String(i).padStart(4, '0')}`, 'v'.repeat(79));
    for (let i = 0; i < 20; i++) shard.settle();
    expect([shard.told().length, shard.t.kv.itemCount]).toEqual([count, count]);
    shard.set(1, 'large', 'x'.repeat(count * ITEM_BYTES - 1000));
    shard.t.turn();
    shard.t.world.run(delayMs);
    shard.t.replica.tick(false);
    shard.t.turn();
    for (let i = 0; i < 20; i++) shard.settle();
    expect(shard.told()).toEqual([outcome]);
    expect(shard.t.host.metrics.overloaded('log').value).toBe(outcome === '1: ok' ? 0 : 1);
  });

  it('fails with OUT_OF_MEMORY immediately under policy none, and deletes free memory', () => {
    const shard = new Shard(2 * ITEM_BYTES, 'none');
    shard.fill(2);
    shard.set(1, 'zz');
    shard.write(2, delCommand(key(0)));
    shard.settle();
    expect(shard.told()).toEqual(['1: rejected OUT_OF_MEMORY', '2: 1']);
    shard.set(3, 'zz');
    shard.settle();
    expect(shard.told()).toEqual(['3: ok']);
  });

  it('fails immediately if nothing can be evicted, unless a write ahead of it may free memory', () => {
    const shard = new Shard(2 * ITEM_BYTES, 'volatile-lru');
    shard.fill(2);
    shard.set(1, 'zz');
    shard.settle();
    expect(shard.told()).toEqual(['1: rejected OUT_OF_MEMORY']);
    shard.write(2, delCommand(key(0)));
    shard.set(3, 'zz');
    shard.set(4, 'zy');
    shard.settle();
    expect(shard.told()).toEqual(['2: 1', '3: ok', '4: rejected OUT_OF_MEMORY']);
  });

  it('waits for a larger budget while the node has spare memory, unless it only replaces a value', () => {
    const shard = new Shard(2 * ITEM_BYTES, 'none');
    shard.expectMemory({ spare: 'freeable' });
    shard.fill(2);
    shard.set(1, key(0));
    shard.set(2, 'zz');
    shard.tickFor(2 * SHORT_WAIT_MS);
    expect(shard.told()).toEqual(['1: ok']);
    // There is no coordinator, so the budget stays. Only the first write waits for it.
    shard.tickFor(SHORT_WAIT_MS);
    shard.set(3, 'zz');
    shard.settle();
    expect(shard.told()).toEqual(['2: rejected MEMORY_SHARE_EXCEEDED', '3: rejected MEMORY_SHARE_EXCEEDED']);
    shard.expectMemory({ spare: 'none' });
    shard.set(4, 'zz');
    shard.settle();
    expect(shard.told()).toEqual(['4: rejected OUT_OF_MEMORY']);
  });

  it('wakes a quiesced group, so that the wait ends', () => {
    const shard = new Shard(2 * ITEM_BYTES, 'none', 0, [1], 20);
    shard.expectMemory({ spare: 'freeable' });
    shard.fill(2);
    shard.tickFor(30_000);
    expect(shard.t.replica.raft.quiesced).toBe(true);
    shard.set(1, 'zz');
    shard.tickFor(4 * SHORT_WAIT_MS);
    expect(shard.told()).toEqual(['1: rejected MEMORY_SHARE_EXCEEDED']);
  });

  it.each([
    [8, 0, []],
    [8, 1e6, ['1: ok']],
    [0, 0, ['1: ok']],
  ])('weighs a very large key with %i reads against spare memory that is worth %d', (reads, value, told) => {
    const shard = new Shard(10 * ITEM_BYTES);
    shard.expectMemory({ spare: 'freeable', spareValue: value });
    shard.set(0, 'aa', 'v'.repeat(950));
    shard.use('aa', reads);
    shard.settle();
    shard.told();
    shard.set(1, 'zz');
    shard.tickFor(SHORT_WAIT_MS);
    expect(shard.told()).toEqual(told);
  });

  it('evicts a very large and valuable key instead of failing, if the budget does not grow', () => {
    const shard = new Shard(10 * ITEM_BYTES);
    shard.expectMemory({ spare: 'freeable', spareValue: 0 });
    shard.set(0, 'aa', 'v'.repeat(950));
    shard.use('aa', 8);
    shard.settle();
    shard.told();
    shard.set(1, 'zz');
    shard.tickFor(2 * SHORT_WAIT_MS + 100);
    expect(shard.told()).toEqual(['1: ok']);
  });

  it.each(['lru', 'lfu'] as const)(
    'evicts other keys at once while it spares such a key, with %s',
    (policy) => {
      const shard = new Shard(20 * ITEM_BYTES, policy);
      shard.expectMemory({ spare: 'freeable', spareValue: 0 });
      shard.set(0, 'large', 'v'.repeat(1400));
      shard.use('large', 8);
      shard.fill(5);
      for (let i = 5; i < 25; i++) {
        shard.set(i, key(i));
        shard.settle();
        expect(shard.told()).toEqual([`${i}: ok`]);
      }
      shard.write(0, call('strlen', 'large'));
      shard.settle();
      expect(shard.told()).toEqual(['0: 1400']);
      // A write that these keys can't make room for leaves them alone.
      const { itemCount } = shard.t.kv;
      shard.set(1, 'medium', 'v'.repeat(800));
      shard.tickFor(100);
      expect([shard.told(), shard.t.kv.itemCount]).toEqual([[], itemCount]);
    },
  );

  it('counts what it has evicted, because the shard asks for that much memory', () => {
    const shard = new Shard(2 * ITEM_BYTES);
    shard.fill(2);
    shard.set(1, 'zz');
    shard.settle();
    expect(shard.t.replica.admission.report.evicted).toEqual({ bytes: ITEM_BYTES, items: 1 });
  });

  it('evicts during a restore or an import only once the budget has failed to grow', () => {
    const shard = new Shard(2 * ITEM_BYTES);
    shard.expectMemory({ spare: 'freeable', isLoading: true });
    shard.fill(2);
    shard.set(1, 'zz');
    shard.tickFor(3 * SHORT_WAIT_MS);
    expect(shard.ops().flat()).not.toContain(Op.evict);
    shard.set(2, 'zz');
    shard.settle();
    expect(shard.told()).toEqual(['1: rejected MEMORY_SHARE_EXCEEDED', '2: ok']);
  });

  it('is reported for a minute while the replica is the leader', () => {
    const shard = new Shard(2 * ITEM_BYTES, 'none');
    shard.fill(2);
    expect(shard.t.replica.admission.report.isOutOfMemory).toBe(false);
    shard.set(1, 'zz');
    shard.settle();
    expect(shard.t.replica.admission.report.isOutOfMemory).toBe(true);
    shard.t.world.run(60_000);
    expect(shard.t.replica.admission.report.isOutOfMemory).toBe(false);
  });

  it('is rejected if it alone is larger than the budget', () => {
    const shard = new Shard(2 * ITEM_BYTES);
    shard.fill(2);
    shard.set(1, 'zz', 'v'.repeat(2 * ITEM_BYTES - 18));
    shard.settle();
    expect(shard.told()).toEqual(['1: ok']);
    shard.set(2, 'zz', 'v'.repeat(2 * ITEM_BYTES - 17));
    shard.settle();
    expect(shard.told()).toEqual(['2: rejected TOO_LARGE']);
    expect(shard.t.kv.itemCount).toBe(1);
  });

  it('waits in a bounded queue, which drops the oldest writes first', () => {
    const shard = new Shard(ITEM_BYTES, 'lfu', 0, [1, 2, 3]);
    for (let i = 0; i < 5000; i++) shard.set(i, `${1000 + i}`, VALUE.slice(2));
    shard.t.turn();
    const rejected = shard.told();
    expect(rejected.length).toBeGreaterThan(800);
    expect(rejected.every((line) => line.endsWith('rejected OUT_OF_MEMORY'))).toBe(true);
  });
});

test('losing leadership rejects the waiting writes', () => {
  const shard = new Shard(ITEM_BYTES, 'lfu', 0, [1, 2, 3]);
  shard.set(0, 'aa');
  shard.set(1, 'bb');
  shard.t.turn();
  expect(shard.sink.lines).toEqual([]);
  shard.t.step('heartbeat', { from: 2, term: shard.t.replica.raft.term + 1 });
  shard.t.settle();
  expect(shard.told()).toEqual(['1: rejected NOT_LEADER']);
  expect(shard.t.replica.hasClientWork).toBe(false);
});

test('a follower that applies evictions from its own earlier leadership proposes nothing, and stays idle', () => {
  const shard = new Shard(3 * ITEM_BYTES, 'lfu', 0, [1, 2, 3]);
  shard.fill(3);
  for (const name of ['xx', 'yy']) {
    shard.set(0, name);
    shard.t.turn();
  }
  const { raft } = shard.t.replica;
  shard.t.step('heartbeat', { from: 2, term: raft.term + 1, commit: raft.lastIndex });
  shard.settle();
  expect(raft.role).toBe('follower');
  expect(shard.t.replica.appliedIndex).toBe(raft.lastIndex);
  expect(shard.t.replica.hasClientWork).toBe(false);
});

test('a new leader waits for what earlier ones left in the log', () => {
  const shard = new Shard(3 * ITEM_BYTES, 'lfu', 0, [1, 2, 3]);
  shard.set(0, 'aa');
  shard.set(1, 'bb');
  shard.t.turn();
  shard.t.step('heartbeat', { from: 2, term: shard.t.replica.raft.term + 1 });
  shard.t.settle();
  shard.t.replica.raft.campaign();
  shard.t.settle();
  for (const from of shard.t.others()) shard.t.step('vote_response', { from });
  expect(shard.t.replica.raft.role).toBe('leader');
  shard.t.turn();
  const before = shard.ops().flat().length;
  shard.set(2, 'cc');
  shard.set(3, 'dd');
  shard.t.turn();
  expect(shard.ops().flat().length).toBe(before);
  for (let i = 0; i < 4; i++) shard.settle();
  expect(shard.t.kv.charge).toBeLessThanOrEqual(3 * ITEM_BYTES);
  expect(shard.told()).toEqual(['0: ok', '1: ok', '2: ok', '3: ok']);
});

describe('a shard without a budget', () => {
  it('rejects writes well before the table’s capacity is reached, and still accepts deletes', () => {
    const shard = new Shard(0);
    shard.fill(2);
    const charge = { of: SHARD_BYTES_MAX - ITEM_BYTES };
    Object.defineProperty(shard.t.kv, 'charge', { get: () => charge.of });
    shard.set(1, 'zy');
    shard.settle();
    expect(shard.told()).toEqual([expect.stringMatching(/^1/)]);
    charge.of++;
    shard.set(2, 'zz');
    shard.write(3, delCommand('aa'));
    shard.settle();
    expect(shard.told()).toEqual(['2: rejected SHARD_FULL', expect.stringMatching(/^3/)]);
    expect(shard.t.kv.itemCount).toBe(2);
  });

  it('delays writes near that limit while a slot migration is running', () => {
    const shard = new Shard(0);
    Object.defineProperty(shard.t.kv, 'charge', { get: () => SHARD_BYTES_MAX - 2 ** 28 });
    shard.expectMemory({ reducedUntilMs: Infinity });
    shard.set(1, 'zy');
    shard.tickFor(150);
    expect(shard.told()).toEqual([]);
    shard.tickFor(150);
    expect(shard.told()).toEqual(['1: ok']);
  });

  it('never gets a share above that limit', () => {
    expect(SHARD_BYTES_MAX).toBeLessThan(SMALL_ITEMS_BYTES_MAX);
  });
});

describe('another client’s command that needs no memory', () => {
  /** A shard whose leader may not evict yet, so writes that need memory wait. */
  function waitingShard(): Shard {
    const shard = new Shard(2 * ITEM_BYTES, 'lfu', 0, [1, 2, 3]);
    for (const [token, name] of ['aa', 'bb', 'cc', 'dd'].entries()) shard.set(token, name);
    shard.t.turn();
    return shard;
  }

  function writeAsOther(shard: Shard, token: number, command: Uint8Array): void {
    shard.write(token, command, 2);
  }

  it('overtakes waiting writes, in a batch of such commands', () => {
    const shard = waitingShard();
    expect(shard.ops(2).flat()).toEqual(['set', 'set']);
    writeAsOther(shard, 4, delCommand('aa'));
    writeAsOther(shard, 5, delCommand('bb'));
    shard.t.turn();
    expect(shard.ops(2).flat()).toEqual(['set', 'set', 'del', 'del']);
    for (let i = 0; i < 4; i++) shard.settle();
    expect(shard.told()).toEqual(['0: ok', '1: ok', '4: 1', '5: 1', '2: ok', '3: ok']);
    expect(shard.t.replica.hasClientWork).toBe(false);
  });

  it('passes as soon as its own client has no write waiting', () => {
    const shard = new Shard(2 * ITEM_BYTES, 'none');
    shard.expectMemory({ spare: 'freeable' });
    shard.fill(2);
    shard.write(1, setCommand('xx', VALUE), 2);
    shard.set(2, 'yy', VALUE + VALUE);
    shard.write(3, getCommand('xx'), 2);
    shard.write(4, getCommand('yy'));
    shard.tickFor(100);
    expect(shard.told()).toEqual([]);
    shard.budget(3 * ITEM_BYTES);
    shard.tickFor(100);
    expect(shard.told().slice(1)).toEqual(['1: ok', `3: "${VALUE}"`]);
  });

  it('may be an overwrite, until overwrites are all that keeps the waiting write out', () => {
    const shard = new Shard(2 * ITEM_BYTES, 'none', 0, [1, 2, 3]);
    shard.expectMemory({ spare: 'freeable' });
    shard.fill(2);
    shard.set(1, 'zz');
    /** Each overwrite arrives while the one before it is in flight. */
    const overwriteFor = (rounds: number): string[] => {
      for (let i = 0; i < rounds; i++) {
        writeAsOther(shard, 2, setCommand(key(0), VALUE));
        shard.t.acknowledge();
        shard.t.settle();
      }
      return shard.told();
    };
    expect(new Set(overwriteFor(5))).toEqual(new Set(['2: ok']));
    shard.budget(3 * ITEM_BYTES);
    expect(overwriteFor(5)).toContain('1: ok');
  });

  it('is split out of a mixed batch, whose other commands keep their order', () => {
    const shard = waitingShard();
    shard.set(4, 'ee');
    writeAsOther(shard, 5, delCommand('aa'));
    shard.write(6, delCommand('bb'));
    shard.write(7, getCommand('cc'));
    writeAsOther(shard, 8, delCommand('xx'));
    shard.t.turn();
    expect(shard.ops(2).flat()).toEqual(['set', 'set', 'del', 'del']);
    for (let i = 0; i < 6; i++) shard.settle();
    const told = shard.told();
    expect(told.slice(0, 4)).toEqual(['0: ok', '1: ok', '5: 1', '8: 0']);
    expect(told.slice(4).map((line) => line[0])).toEqual(['2', '3', '4', '6', '7']);
  });

  it('goes into the first entry when it arrives with a write that must wait, which is rejected at its deadline', () => {
    const shard = new Shard(2 * ITEM_BYTES, 'lfu', 0, [1, 2, 3]);
    shard.set(0, 'aa');
    shard.set(1, 'bb');
    shard.set(2, 'cc');
    writeAsOther(shard, 3, delCommand('aa'));
    shard.t.turn();
    expect(shard.ops(2).flat()).toEqual(['set', 'set', 'del']);
    shard.t.world.run(SHORT_WAIT_MS);
    shard.t.replica.tick(false);
    shard.t.settle();
    expect(shard.told()).toEqual(['2: rejected OUT_OF_MEMORY']);
    shard.settle();
    expect(shard.told()).toEqual(['0: ok', '1: ok', '3: 1']);
  });
});

describe('while a large write waits for a larger budget', () => {
  /** A shard with a budget of ten items. Client 1 has sent a write of `items` times their size, and then a small one. */
  function waitingShard(policy: EvictionPolicy, spare: Outlook['spare'], held: number, items: number): Shard {
    const shard = new Shard(10 * ITEM_BYTES, policy);
    shard.fill(held);
    const possible = { bytesMax: 1e6, itemsMax: 0, obtainableBytes: 1e6 };
    shard.t.replica.admission.outlook = { ...NO_OUTLOOK, spare, possibleBudget: () => possible };
    shard.set(1, 'large', 'v'.repeat(items * ITEM_BYTES));
    shard.set(2, 'next');
    return shard;
  }

  function writeAsOthers(shard: Shard, count: number): string[] {
    for (let i = 0; i < count; i++) {
      shard.write(3, setCommand(key(100 + i), VALUE), 2 + i);
      shard.settle();
    }
    return shard.told();
  }

  it.each([
    ['a full cache', 'lfu', 'freeable', 10, 20, 30],
    ['a full cache', 'lru', 'freeable', 10, 20, 30],
    ['a cache that is filling', 'lfu', 'unused', 6, 5, 4],
    ['a store that is too small for it', 'none', 'freeable', 6, 20, 4],
    ['a store in which it needs the free memory', 'none', 'freeable', 6, 5, 0],
  ] as const)(
    'other clients’ small writes get what is left in %s (%s)',
    (_, policy, spare, held, items, count) => {
      const shard = waitingShard(policy, spare, held, items);
      expect(writeAsOthers(shard, 30)).toEqual(Array<string>(count).fill('3: ok'));
      expect(shard.t.kv.charge).toBeLessThanOrEqual(10 * ITEM_BYTES);
      shard.budget(100 * ITEM_BYTES);
      shard.tickFor(100);
      expect(shard.told().slice(1)).toEqual(['1: ok', '2: ok', ...Array<string>(30 - count).fill('3: ok')]);
    },
  );

  it('each client’s commands stay in order', () => {
    const shard = waitingShard('lfu', 'freeable', 10, 20);
    shard.write(3, setCommand('xx', 'first'), 2);
    shard.write(4, getCommand('xx'), 2);
    shard.write(5, setCommand('xx', 'second'), 2);
    shard.write(6, setCommand('xx', 'v'.repeat(15 * ITEM_BYTES)), 2);
    shard.write(7, setCommand('xx', 'last'), 2);
    for (let i = 0; i < 4; i++) shard.settle();
    expect(shard.told()).toEqual(['3: ok', '4: "first"', '5: ok']);
  });

  it('a stream of small writes doesn’t keep it out once it can evict them', () => {
    const shard = waitingShard('lfu', 'freeable', 10, 20);
    writeAsOthers(shard, 3);
    shard.budget(21 * ITEM_BYTES);
    expect(writeAsOthers(shard, 3)).toContain('1: ok');
  });
});

describe('while a checkpoint retains overwritten values', () => {
  const MIB = 1024 * 1024;
  const VALUE_BYTES = 16 * 1024;
  const COUNT = 400;
  /** 6.25 MiB of items. Retained values may exceed the budget by a sixteenth plus 4 MiB. */
  const BUDGET = 7 * MIB;
  const LIMIT = BUDGET * (1 + 1 / 16) + 4 * MIB;

  function overwrite(shard: Shard, from: number, to: number): void {
    for (let i = from; i < to; i++) {
      shard.set(i, `key${i % COUNT}`, 'w'.repeat(VALUE_BYTES));
      if (i % 10 === 9) shard.settle(); // more writes in flight would need memory, like new items
    }
  }

  function started(policy: EvictionPolicy): Shard {
    const shard = new Shard(BUDGET, policy);
    overwrite(shard, 0, COUNT);
    shard.sink.take();
    return shard;
  }

  it.each(['lfu', 'none'] as const)(
    'writes wait, and continue as the checkpoint progresses; policy %s',
    (policy) => {
      const shard = started(policy);
      const source = shard.t.kv.snapshot();
      overwrite(shard, 0, COUNT);
      const { kv } = shard.t;
      expect(kv.pinnedBytes).toBeGreaterThan(4 * MIB);
      expect(kv.charge + kv.pinnedBytes).toBeLessThanOrEqual(LIMIT);
      const early = shard.told().length;
      expect(early).toBeGreaterThan(COUNT / 2);
      expect(early).toBeLessThan(COUNT);
      expect(kv.itemCount).toBe(COUNT); // nothing was evicted, because that would have freed no memory
      while (source.next(MIB) !== null);
      expect(kv.pinnedBytes).toBe(0);
      shard.tickFor(50);
      expect(shard.told()).toHaveLength(COUNT - early);
    },
  );

  it('a follower stops applying entries at the same limit, until its checkpoint has progressed', () => {
    const shard = new Shard(BUDGET, 'none', 0, [1, 2, 3]);
    const { t } = shard;
    const { raft, checkpoints } = t.replica;
    const firstOverwrite = t.entries().length;
    overwrite(shard, 0, COUNT);
    const [prevIndex, prevTerm] = [raft.lastIndex, raft.term];
    const term = prevTerm + 1;
    const entries = t
      .entries()
      .slice(firstOverwrite)
      .map((data, i) => ({ index: prevIndex + 1 + i, term, kind: EntryKind.normal, data }));
    const commit = prevIndex + entries.length;
    checkpoints.start();
    t.step('append', { from: 2, term, prevIndex, prevTerm, commit, entries });
    t.settle();
    expect(t.replica.appliedIndex).toBeLessThan(commit);
    expect(t.kv.pinnedBytes).toBeGreaterThan(4 * MIB);
    expect(t.kv.charge + t.kv.pinnedBytes).toBeLessThanOrEqual(LIMIT + 11 * VALUE_BYTES);
    shard.tickFor(100);
    expect([checkpoints.written, t.replica.appliedIndex]).toEqual([1, commit]);
  });

  it('writes that waited too long are rejected, but deletes continue', () => {
    const shard = started('lfu');
    const source = shard.t.kv.snapshot();
    overwrite(shard, 0, COUNT);
    shard.sink.take();
    shard.write(1000, delCommand('key1'));
    shard.tickFor(SHORT_WAIT_MS);
    const told = shard.told();
    expect(told.filter((line) => line.endsWith('rejected OVERLOADED')).length).toBeGreaterThan(0);
    expect(told.at(-1)).toBe('1000: 1');
    source.release?.();
    shard.set(1, 'key2');
    shard.settle();
    expect(shard.told()).toEqual(['1: ok']);
  });
});

test('writes to a full prefix evict no other keys from a full shard', () => {
  const shard = new Shard(10 * ITEM_BYTES);
  shard.write(0, setRules(1, { z: { bytesMax: ITEM_BYTES } }));
  shard.set(0, 'zz');
  shard.fill(9);
  const { lastVersion } = shard.t.kv;
  for (let i = 0; i < 5; i++) shard.set(i, `z${i}`);
  shard.settle();
  expect([shard.told().length, shard.t.kv.itemCount, shard.t.kv.lastVersion]).toEqual([5, 10, lastVersion]);
});

describe('what a shard keeps for its clients', () => {
  const MIB = 1024 * 1024;
  const LARGE = 'v'.repeat(100_000);

  /** 3 MB of keys, and then 1.8 MB of markers, in a budget of 3 MiB. */
  function shardWithMarkers(policy: EvictionPolicy): Shard {
    const shard = new Shard(3 * MIB, policy);
    for (let i = 0; i < 30; i++) {
      shard.set(i, key(i), LARGE);
      shard.settle();
    }
    expect(shard.t.kv.itemCount).toBe(30);
    for (let id = 1; id <= 30; id++) {
      shard.write(id, call('watch-marker', 'k'.repeat(60_000), MarkerAction.create, id, id));
      shard.settle();
    }
    shard.tickFor(100);
    shard.told();
    return shard;
  }

  it('takes the place of keys in a cache', () => {
    const { kv } = shardWithMarkers('lru').t;
    expect([kv.itemCount, kv.charge <= 3 * MIB]).toEqual([23, true]);
  });

  it('expires although all writes are rejected', () => {
    const shard = shardWithMarkers('none');
    const set = (): string => {
      shard.set(1, 'new');
      shard.settle();
      return shard.told().join();
    };
    expect(set()).toContain('OUT_OF_MEMORY');
    for (let half = 0; half < 2; half++) {
      shard.t.world.run(MARKER_LEASE_MS / 2 + 1000);
      expect(set()).toContain('OUT_OF_MEMORY');
    }
    expect(set()).toBe('1: ok');
  });
});

describe('real growth', () => {
  const BUDGET = 1000 * 1000;
  const SLACK = BUDGET / 64;
  const LARGE = 'v'.repeat(50_000);
  const BITMAP_BYTES = 200_000;

  /** A full shard with three voters. Its small keys have an expiry, and the keys of `setup` have none. */
  function fullShard(policy: EvictionPolicy, ...setup: Uint8Array[]): Shard {
    const shard = new Shard(BUDGET, policy, 0, [1, 2, 3]);
    for (const command of setup) shard.write(0, command);
    shard.settle();
    const count = Math.floor((BUDGET - shard.t.kv.charge) / 1000);
    for (let i = 0; i < count; i++) shard.write(0, call('setex', `${1000 + i}`, 9999, 'v'.repeat(980)));
    drain(shard);
    expect(evicted(shard)).toBe(0);
    return shard;
  }

  const evicted = ({ t }: Shard): number => t.host.metrics.evicted('memory').value;
  const bitmap = (): Uint8Array => call('setbit', 'bitmap', 8 * BITMAP_BYTES - 1, 1);
  const times = (count: number, make: (i: number) => Uint8Array): Uint8Array[] =>
    Array.from({ length: count }, (_, i) => make(i));

  /** Applies one entry at a time, checks the budget after each, and returns the rejections. */
  function drain(shard: Shard, bytesMax = BUDGET): string[] {
    const { t } = shard;
    const { raft } = t.replica;
    for (t.settle(); t.replica.appliedIndex < raft.lastIndex; t.settle()) {
      t.acknowledge(t.replica.appliedIndex + 1);
      t.settle();
      expect(t.kv.charge).toBeLessThanOrEqual(bytesMax);
    }
    return shard.told().filter((line) => /rejected|error|ERR/.test(line));
  }

  /** Submits the commands, and returns how many of them are proposed before any is applied. */
  function submit(shard: Shard, commands: readonly Uint8Array[]): number {
    const before = shard.ops().length;
    for (const command of commands) shard.write(1, command);
    shard.t.settle();
    return shard
      .ops(before)
      .flat()
      .filter((op) => typeof op === 'string' || op === Op.transaction).length;
  }

  const SETBITS = times(100, (i) => call('setbit', 'bitmap', 8 * BITMAP_BYTES - 2 - i, 1));

  describe.each(['volatile-lru', 'none'] as const)('with the policy %s', (policy) => {
    it.each([
      ['SETBIT', SETBITS],
      ['SETRANGE', times(100, (i) => call('setrange', 'bitmap', BITMAP_BYTES - 1 - i, 'x'))],
      ['SET', times(4, () => setCommand('large', LARGE))],
      ['a transaction', [cmd.transaction(SETBITS)]],
      ['BITOP', [call('bitop', 'not', 'bitmap', 'bitmap')]],
      ['COPY', [call('copy', 'bitmap', 'second', 'replace')]],
    ])('%s in place evicts nothing, and does not wait', (_, commands) => {
      const shard = fullShard(
        policy,
        bitmap(),
        setCommand('large', LARGE),
        setCommand('second', LARGE.repeat(4)),
      );
      expect(submit(shard, commands)).toBe(commands.length);
      expect([drain(shard), evicted(shard)]).toEqual([[], 0]);
    });

    it('writes that may add nothing wait for those in flight', () => {
      const value = 'v'.repeat(2000);
      const shard = fullShard(policy, call('hset', 'hash', 'field', value));
      if (policy === 'none') shard.budget(BUDGET + SLACK);
      drain(shard);
      expect(
        submit(
          shard,
          times(100, () => call('hset', 'hash', 'field', value)),
        ),
      ).toBeGreaterThan(1);
      expect(drain(shard)).toEqual([]);
      expect(1000 * evicted(shard)).toBeLessThan(SLACK + 1000);
    });
  });

  it.each([
    ['new keys', (i: number) => setCommand(`new${i}`, LARGE.slice(0, 5000))],
    ['new hashes', (i: number) => call('hset', `new${i}`, 'field', LARGE.slice(0, 500))],
    ['pushes', () => call('rpush', 'list', LARGE.slice(0, 2000))],
  ])('%s do not wait for each other', (_, make) => {
    const shard = fullShard('volatile-lru', call('rpush', 'list', LARGE));
    expect(submit(shard, times(40, make))).toBe(40);
    expect(drain(shard)).toEqual([]);
    expect(shard.t.kv.charge).toBeGreaterThan(BUDGET - SLACK - 1000);
  });

  describe('a large write', () => {
    const HUGE = 'h'.repeat(200_000);
    const shardWithKeys = (): Shard =>
      fullShard('volatile-lru', setCommand('s', 'v'), call('hset', 'hash', 'field', HUGE));

    it.each([
      ['gets WRONGTYPE', call('rpush', 's', HUGE)],
      ['has a false NX', call('set', 's', HUGE, 'nx')],
      ['has a false XX', call('set', 'absent', HUGE, 'xx')],
      ['has a false IFEQ', call('set', 's', HUGE, 'ifeq', 'other')],
      ['has an old version', call('compare-and-set', 's', HUGE, 999_999)],
      ['has a syntax error', call('set', 'absent', HUGE, 'nonsense')],
      ['finds its field', call('hsetnx', 'hash', 'field', HUGE)],
      ['replaces a field', call('hset', 'hash', 'field', HUGE.toUpperCase())],
      ['rebuilds a hash', cmd.transaction([delCommand('hash'), call('hset', 'hash', 'other', HUGE)])],
    ])('that %s evicts nothing, also behind another write', (_, command) => {
      const shard = shardWithKeys();
      const name =
        command[0] === Op.call ? describeCommand(command, 0, command.length).split(' ')[0] : command[0];
      for (const ahead of [[], [call('persist', 's')]]) {
        submit(shard, [...ahead, command]);
        expect(drain(shard).filter((line) => line.includes('rejected'))).toEqual([]);
        expect([shard.ops().at(-1)?.at(-1), evicted(shard)]).toEqual([name, 0]);
      }
    });

    it('evicts only for the difference, and changes nothing before it is applied', () => {
      const shard = shardWithKeys();
      const hash = shard.t.kv.stateHash();
      submit(shard, [call('hset', 'hash', 'field', HUGE + LARGE)]);
      expect(shard.t.kv.stateHash()).toBe(hash);
      expect(drain(shard)).toEqual([]);
      expect(1000 * evicted(shard)).toBeGreaterThanOrEqual(LARGE.length - 1000);
      expect(1000 * evicted(shard)).toBeLessThan(LARGE.length + SLACK);
    });

    it.each([
      ['deleted', (shard: Shard) => submit(shard, [delCommand('s')])],
      [
        'expired',
        (shard: Shard) => {
          submit(shard, [call('pexpire', 's', 10)]);
          drain(shard);
          shard.t.world.run(20);
        },
      ],
    ])('gets its memory if the key in its way has just been %s', (_, remove) => {
      const shard = shardWithKeys();
      remove(shard);
      submit(shard, [call('set', 's', HUGE, 'nx')]);
      expect(drain(shard)).toEqual([]);
      expect(1000 * evicted(shard)).toBeGreaterThanOrEqual(HUGE.length - 1000);
    });

    it('is not kept waiting by a stream of other writes', () => {
      const shard = shardWithKeys();
      const other = (): void => shard.write(2, delCommand('absent'), 2);
      other();
      submit(shard, [call('hset', 'hash', 'field', HUGE)]);
      for (let i = 0; i < 3; i++) {
        const { lastIndex } = shard.t.replica.raft;
        other();
        shard.t.settle();
        shard.t.acknowledge(lastIndex);
        shard.t.settle();
      }
      expect([shard.told().includes('1: 0'), evicted(shard)]).toEqual([true, 0]);
    });
  });

  it('small writes to a key of another type are unsure', () => {
    const shard = fullShard('volatile-lru', setCommand('s', 'v'));
    submit(
      shard,
      times(100, () => call('rpush', 's', LARGE.slice(0, 2000))),
    );
    expect(drain(shard)).toHaveLength(100);
    expect(1000 * evicted(shard)).toBeLessThan(SLACK + 1000);
  });

  it('evicts once for many writes to one new key', () => {
    const shard = fullShard('volatile-lru');
    expect(submit(shard, SETBITS)).toBe(100);
    expect([drain(shard), evicted(shard)]).toEqual([[], BITMAP_BYTES / 1000 + 1]);
  });

  it('evicts for overwrites at most a 64th of an item limit', () => {
    const shard = new Shard(0, 'lru', 256, [1, 2, 3]);
    shard.fill(256);
    expect(
      submit(
        shard,
        times(200, (i) => setCommand(key(i), VALUE)),
      ),
    ).toBe(200);
    expect([drain(shard), shard.t.kv.itemCount]).toEqual([[], 256]);
  });

  it('keeps the memory of a value that is deleted ahead of a write in place', () => {
    const shard = fullShard('none', bitmap());
    submit(shard, [delCommand('bitmap')]);
    const deletedAt = shard.t.replica.raft.lastIndex;
    submit(shard, [bitmap()]);
    shard.t.acknowledge(deletedAt);
    shard.t.settle();
    expect(shard.t.kv.charge).toBeLessThan(BUDGET - BITMAP_BYTES);
    submit(shard, [setCommand('large', LARGE)]);
    expect(drain(shard)).toEqual(['1: rejected OUT_OF_MEMORY']);
  });

  it.each([
    ['renamed', [call('rename', 'bitmap', 'b'), bitmap()]],
    ['renamed in its transaction', [cmd.transaction([call('rename', 'bitmap', 'b'), bitmap()])]],
  ])('does not count on a value that is %s first', (_, commands) => {
    const shard = fullShard('volatile-lru', bitmap());
    submit(shard, commands);
    expect(drain(shard)).toEqual([]);
    expect(evicted(shard)).toBeGreaterThanOrEqual(BITMAP_BYTES / 1000);
  });

  it('does not count on a value that is evicted first', () => {
    const shard = new Shard(BUDGET, 'volatile-lru', 0, [1, 2, 3]);
    submit(shard, [bitmap(), call('expire', 'bitmap', 9999), setCommand('rest', 'v'.repeat(790_000))]);
    drain(shard);
    submit(shard, [setCommand('large', LARGE), bitmap()]);
    expect(drain(shard)).toEqual(['1: rejected OUT_OF_MEMORY']);
  });

  it('evicts nothing for a write that is larger than all evictable keys', () => {
    const shard = fullShard('volatile-lru', setCommand('kept', 'v'.repeat(BUDGET - BITMAP_BYTES + 5000)));
    submit(shard, [bitmap()]);
    expect([drain(shard), evicted(shard)]).toEqual([['1: rejected OUT_OF_MEMORY'], 0]);
  });

  it('evicts nothing for a write that is larger than its prefix’s limit', () => {
    const shard = fullShard('volatile-lru', setRules(1, { bit: { bytesMax: BITMAP_BYTES / 2 } }));
    submit(shard, [bitmap()]);
    shard.settle();
    expect([shard.told(), evicted(shard)]).toEqual([[`1: error ${KvError.prefixFull}`], 0]);
  });

  it('stays within the budget, and answers every write, in any order of changes to a few keys', () => {
    const random = new Prng(1);
    const shard = new Shard(100_000, 'none', 0, [1, 2, 3]);
    const { t } = shard;
    const name = (): string => key(random.below(6));
    const makers = [
      () => call('setrange', name(), random.below(40_000), 'x'),
      () => call('setrange', name(), random.below(40_000), 'x'),
      () => call('append', name(), LARGE.slice(0, random.below(5000))),
      () => call('rename', name(), name()),
      () => call('swapdb', 0, 1),
      () => delCommand(name()),
    ];
    const command = (): Uint8Array => random.pick(makers)();
    const count = 2000;
    for (let i = 0; i < count; i++) {
      shard.write(
        i,
        random.chance(0.2) ? cmd.transaction(times(3, command)) : command(),
        1 + random.below(3),
      );
      t.settle();
      if (random.chance(0.3)) continue;
      t.acknowledge(Math.min(t.replica.appliedIndex + random.below(4), t.replica.raft.lastIndex));
      t.settle();
      expect(t.kv.charge).toBeLessThanOrEqual(100_000);
    }
    while (t.replica.appliedIndex < t.replica.raft.lastIndex) shard.settle();
    const told = shard.told();
    expect([told.length, told.filter((line) => line.includes('OVERLOADED'))]).toEqual([count, []]);
    expect(told.some((line) => line.includes('OUT_OF_MEMORY'))).toBe(true);
  });

  it('is not kept waiting by a stream of commands that may move its value', () => {
    const shard = fullShard('volatile-lru', bitmap());
    const move = (): void => shard.write(2, call('rpoplpush', 'from', 'to'), 2);
    move();
    expect(submit(shard, [bitmap()])).toBe(1);
    for (let i = 0; i < 3; i++) {
      const { lastIndex } = shard.t.replica.raft;
      move();
      shard.t.settle();
      shard.t.acknowledge(lastIndex);
      shard.t.settle();
    }
    expect([shard.told().includes('1: 1'), evicted(shard)]).toEqual([true, 0]);
  });
});
