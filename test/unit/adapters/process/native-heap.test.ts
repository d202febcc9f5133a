import { execFileSync } from 'node:child_process';
import { expect, test } from 'vitest';
import { trimNativeHeap } from '../../../../src/adapters/process/native-heap.js';

const MODULE = new URL('../../../../src/adapters/process/native-heap.ts', import.meta.url).href;

/** Frees about 120 MiB between buffers that stay, and prints by how many MiB trimming then shrinks the process. */
const PROGRAM = `
  const { trimNativeHeap } = await import(${JSON.stringify(MODULE)});
  trimNativeHeap();
  let buffers = Array.from({ length: 4096 }, () => Buffer.alloc(32 * 1024, 1));
  buffers = buffers.filter((_, i) => i % 16 === 15);
  gc();
  const before = process.memoryUsage.rss();
  trimNativeHeap();
  console.log((before - process.memoryUsage.rss()) / 2 ** 20, buffers.every((buffer) => buffer.at(-1) === 1));
`;

test('trimming returns the memory between live buffers', (context) => {
  const { header } = process.report.getReport() as { header: { glibcVersionRuntime?: string } };
  if (process.platform !== 'linux' || header.glibcVersionRuntime === undefined) {
    expect(trimNativeHeap()).toBe(false);
    context.skip('needs Linux with glibc');
  }
  if (!trimNativeHeap()) context.skip('needs the optional package koffi');
  const flags = [
    '--import=tsx',
    '--expose-gc',
    '--no-concurrent-array-buffer-sweeping',
    '--input-type=module',
  ];
  const output = execFileSync(process.execPath, [...flags, '-e', PROGRAM], { encoding: 'utf8' });
  const [releasedMiB, isIntact] = output.trim().split(' ');
  expect(Number(releasedMiB)).toBeGreaterThan(90);
  expect(isIntact).toBe('true');
});
