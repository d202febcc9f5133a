/** The YCSB workloads have their defined mixes and skew, and hits are distinguished from misses. */
import { describe, expect, it } from 'vitest';

import { memcachedDialect, respDialect } from '../../../scripts/bench/load/dialects.js';
import { OperationSource, type Operation, type WorkloadName } from '../../../scripts/bench/load/ycsb.js';

const KEYS = 10_000;
const DRAWS = 20_000;

function draw(name: WorkloadName): Operation[] {
  const source = new OperationSource(name, KEYS);
  return Array.from({ length: DRAWS }, () => {
    const operation = source.next();
    if (operation.kind === 'insert') source.onInserted(operation.key);
    return operation;
  });
}

describe('workloads', () => {
  it.each([
    ['ycsb-a', { read: 50, update: 50 }],
    ['ycsb-b', { read: 95, update: 5 }],
    ['ycsb-c', { read: 100 }],
    ['ycsb-d', { read: 95, insert: 5 }],
    ['ycsb-e', { scan: 95, insert: 5 }],
    ['ycsb-f', { read: 50, readModifyWrite: 50 }],
  ] as const)('%s has its mix, and touches only keys that exist', (name, percents) => {
    const operations = draw(name);
    for (const [kind, percent] of Object.entries(percents))
      expect(
        Math.abs((100 * operations.filter((each) => each.kind === kind).length) / DRAWS - percent),
      ).toBeLessThan(1);
    let keys = KEYS;
    const strays = operations.filter(({ kind, key, count }) =>
      kind === 'insert' ? key !== keys++ : key < 0 || count < 1 || count > 100 || key + count > keys,
    );
    expect(strays).toEqual([]);
  });

  it("ask for keys by Zipf's law: the first gets a tenth, the second half as much", () => {
    const counts = new Map<number, number>();
    for (const { key } of draw('ycsb-c')) counts.set(key, (counts.get(key) ?? 0) + 1);
    const [first = 0, second = 0] = [...counts.values()].sort((a, b) => b - a);
    expect(first / DRAWS).toBeCloseTo(0.098, 2);
    expect(second / first).toBeCloseTo(0.5, 1);
  });

  it('read mostly the newest keys in D', () => {
    const reads = draw('ycsb-d')
      .slice(DRAWS / 2)
      .filter(({ kind }) => kind === 'read');
    expect(reads.filter(({ key }) => key >= KEYS).length / reads.length).toBeGreaterThan(0.6);
  });
});

describe('dialects', () => {
  it('predict the length of a reply, and detect a miss', () => {
    const [resp, memcached] = [respDialect(2), memcachedDialect(2)];
    expect(resp.read(0, 2).replyBytes).toBe('*2\r\n$2\r\nxx\r\n$2\r\nxx\r\n'.length);
    expect(resp.problemIn(Buffer.from('*2\r\n$2\r\nxx\r\n'))).toBeNull();
    expect(resp.problemIn(Buffer.from('$-1\r\n'))).not.toBeNull();
    expect(memcached.read(7, 1).replyBytes).toBe('VALUE key:000000000007 0 2\r\nxx\r\nEND\r\n'.length);
    expect(memcached.problemIn(Buffer.from('END\r\n'))).not.toBeNull();
  });
});
