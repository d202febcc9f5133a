import { execFileSync } from 'node:child_process';
import { expect, test, type TestContext } from 'vitest';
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

/**
 * Uses and frees 28 MiB of a pool thread's heap. Prints by how many MiB the process has grown after trimming, and after
 * also lowering the limit.
 */
const THREAD_PROGRAM = `
  const libc = (await import('koffi')).default.load('libc.so.6');
  const malloc = libc.func('void *malloc(size_t)');
  const memset = libc.func('void *memset(void *, int, size_t)');
  const free = libc.func('void free(void *)');
  const { keepThreadHeapsSmall, trimNativeHeap } = await import(${JSON.stringify(MODULE)});
  const bytes = 28 * 2 ** 20;
  const allocate = (size) => new Promise((done) => malloc.async(size, (_, pointer) => done(pointer)));
  const work = async () => free(memset(await allocate(bytes), 1, bytes));
  // Leave a gap for the thread's small allocations. One that followed the block would keep it from being the top.
  const gap = await allocate(100_000);
  await allocate(2_000);
  free(gap);
  const trimmedMiB = () => (trimNativeHeap(), process.memoryUsage.rss() / 2 ** 20);
  // The first block is mapped on its own. Freeing it raises glibc's limits.
  await work();
  const before = trimmedMiB();
  await work();
  const kept = trimmedMiB() - before;
  keepThreadHeapsSmall();
  await work();
  console.log(kept, trimmedMiB() - before);
`;

/** Returns the words that the program prints. */
function runWithGlibc(context: TestContext, program: string): string[] {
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
  const env = { ...process.env, UV_THREADPOOL_SIZE: '1' };
  const output = execFileSync(process.execPath, [...flags, '-e', program], { encoding: 'utf8', env });
  return output.trim().split(' ');
}

test('trimming returns the memory between live buffers', (context) => {
  const [releasedMiB, isIntact] = runWithGlibc(context, PROGRAM);
  expect(Number(releasedMiB)).toBeGreaterThan(90);
  expect(isIntact).toBe('true');
});

test("the top of another thread's heap survives trimming, and is returned once its limit is lower", (context) => {
  const [keptMiB, leftMiB] = runWithGlibc(context, THREAD_PROGRAM).map(Number) as [number, number];
  expect(keptMiB).toBeGreaterThan(14);
  expect(keptMiB - leftMiB).toBeGreaterThan(14);
});
