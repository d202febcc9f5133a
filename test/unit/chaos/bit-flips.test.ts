/** Damage that the chaos harness does to a node's disk. */
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';

import { Prng } from '../../../src/base/index.js';
import { flipBit, oldEnoughLogs } from '../../../chaos/cluster/bit-flips.js';

let data: string;

beforeEach(() => {
  data = mkdtempSync(path.join(os.tmpdir(), 'quorate-flips-'));
  mkdirSync(`${data}/log`);
  mkdirSync(`${data}/checkpoints/g1`, { recursive: true });
});
afterEach(() => rmSync(data, { recursive: true }));

it('is one bit of the log, a table or a checkpoint, and spares the end of the log', () => {
  const files = ['log/000005.log', 'log/000004.ldb', 'checkpoints/g1/7-1.ckpt'];
  const hit = new Set<string>();
  for (let seed = 0; seed < 40; seed++) {
    for (const name of files) writeFileSync(`${data}/${name}`, new Uint8Array(50));
    const logs = oldEnoughLogs(data);
    writeFileSync(`${data}/log/000005.log`, new Uint8Array(80));
    expect(flipBit(data, logs, new Prng(seed))).toMatch(/^bit \d of byte \d+ of 50 in /);
    const changed = files.flatMap((name) =>
      [...readFileSync(`${data}/${name}`)].flatMap((byte, at) => (byte === 0 ? [] : [{ name, byte, at }])),
    );
    expect(changed).toHaveLength(1);
    const [{ name, byte, at } = { name: '', byte: 0, at: 0 }] = changed;
    expect(Math.log2(byte) % 1).toBe(0);
    expect(at).toBeLessThan(50);
    hit.add(name);
  }
  expect(hit.size).toBe(files.length);
});

it('says when there is nothing to damage', () => {
  expect(flipBit(data, oldEnoughLogs(data), new Prng(1))).toBeNull();
});
