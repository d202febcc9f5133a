/** The reference algorithms and the replay of `npm run bench -- hit-ratio`. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { gzipSync } from 'node:zlib';
import { expect, it, onTestFinished } from 'vitest';

import { exactLru, optimum, percentOfHits, s3Fifo } from '../../../scripts/bench/hit-ratio/references.js';
import { replayBatch } from '../../../scripts/bench/hit-ratio/replay.js';
import { generateTraces, readTraces, zipfTrace } from '../../../scripts/bench/hit-ratio/traces.js';

function range(first: number, count: number): number[] {
  return Array.from({ length: count }, (_, i) => first + i);
}

/** Tries every choice of a victim. */
function mostHits([key, ...rest]: readonly number[], cached: readonly number[], itemsMax: number): number {
  if (key === undefined) return 0;
  if (cached.includes(key)) return 1 + mostHits(rest, cached, itemsMax);
  if (cached.length < itemsMax) return mostHits(rest, [...cached, key], itemsMax);
  return Math.max(...cached.map((_, victim) => mostHits(rest, cached.with(victim, key), itemsMax)));
}

it('exact LRU evicts the key that was used longest ago', () => {
  expect(exactLru(Uint32Array.of(1, 2, 1, 3, 1, 2, 3), 2).join('')).toBe('0010100');
});

it('no choice of victims has more hits than the optimum', () => {
  for (let seed = 0; seed < 20; seed++) {
    const trace = zipfTrace(14, 8, seed);
    expect(optimum(trace, 3).filter(Boolean).length).toBe(mostHits([...trace], [], 3));
  }
});

it('S3-FIFO protects a key from a scan if it had a hit, or returned soon after its eviction', () => {
  const trace = [1, 1, 2, 3, ...range(100, 10), 2, ...range(200, 50), 1, 2, 3];
  expect(s3Fifo(Uint32Array.from(trace), 10).slice(-3).join('')).toBe('110');
});

it('S3-FIFO is between exact LRU and the optimum on the generated traces', () => {
  for (const trace of generateTraces(20_000, 200).values()) {
    expect(percentOfHits(s3Fifo(trace, 200))).toBeGreaterThan(percentOfHits(exactLru(trace, 200)) + 3);
    expect(percentOfHits(s3Fifo(trace, 200))).toBeLessThan(percentOfHits(optimum(trace, 200)));
  }
});

it('reads the start of each trace file, and rejects a file of another format', () => {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-traces-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  writeFileSync(path.join(directory, 'a.gz'), gzipSync(Buffer.from('00000102ffffffff00000003', 'hex')));
  expect([...readTraces(directory, 2)]).toEqual([['a', Uint32Array.of(258, 2 ** 32 - 1)]]);
  writeFileSync(path.join(directory, 'b.gz'), gzipSync('12\n'));
  expect(() => readTraces(directory, 2)).toThrow('b.gz');
});

it('a key that is requested several times in a batch misses once', async () => {
  const stored = new Map<string, Buffer>();
  const client = {
    get: (key: string) => Promise.resolve(stored.get(key)),
    set: (key: string, value: Buffer) => Promise.resolve(stored.set(key, value)),
  };
  expect(await replayBatch(client, ['a', 'b', 'a', 'a'], Buffer.of(1))).toBe(2);
});
