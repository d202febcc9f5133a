/** What a process near its memory limit gets back from a collection. */
import { execFileSync } from 'node:child_process';
import { expect, test } from 'vitest';

const MODULE = new URL('../../../../src/adapters/process/garbage-collection.ts', import.meta.url).href;

/** Drops about 100 MiB, and returns by how many MiB one collection then shrinks the process. */
function releasedMib(garbage: string): number {
  const program = `
    const { collectGarbageNow } = await import(${JSON.stringify(MODULE)});
    globalThis.garbage = ${garbage};
    collectGarbageNow();
    const before = process.memoryUsage.rss();
    globalThis.garbage = null;
    collectGarbageNow();
    console.log((before - process.memoryUsage.rss()) / 2 ** 20);`;
  const args = ['--import=tsx', '--input-type=module', '-e', program];
  return Number(execFileSync(process.execPath, args, { encoding: 'utf8' }));
}

test.for([
  ['objects', 'Array.from({ length: 2e6 }, (_, i) => ({ i, j: i }))'],
  ['buffers', 'Buffer.alloc(100 * 2 ** 20, 1)'],
] as const)(
  'the memory of dead %s is back with the system when the collection returns',
  ([, garbage], context) => {
    if (process.platform !== 'linux')
      context.skip('other systems count released pages as resident for a while');
    expect(releasedMib(garbage)).toBeGreaterThan(70);
  },
);
