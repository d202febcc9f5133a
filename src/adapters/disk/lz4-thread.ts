/**
 * Compresses LZ4 blocks in a worker thread, in memory that both threads share. The thread and that memory take about
 * 15 MiB, so they exist only while they are in use.
 */
import { createRequire } from 'node:module';
import { Worker } from 'node:worker_threads';
import { blockBytesMax, HASH_TABLE_SIZE } from '../../foundation/base/compression/index.js';

const IDLE_MS = 5000;
const MEMORY_STEP_BYTES = 1024 * 1024;
/** V8 copies shared memory a byte at a time, unless source and target are at the same offset within a word. */
const WORD_BYTES = 8;

/** The thread gets its program as text, so that it needs no file of its own in each bundle. */
const PROGRAM = `
const { parentPort, workerData: library } = require('node:worker_threads');
const { compressBlock } = require(library);
const table = new Uint32Array(${HASH_TABLE_SIZE});
parentPort.on('message', (tasks) => {
  parentPort.postMessage(tasks.map(({ plain, block }) => compressBlock(plain, block, 0, plain.length, table.fill(0))));
});`;

/** Gets what `compressBlock` wrote for each chunk, which is valid during the call, or null if the thread has failed. */
type OnBlocks = (blocks: Uint8Array[] | null) => void;

interface Job {
  readonly memory: SharedArrayBuffer;
  readonly blocks: Uint8Array[];
  readonly done: OnBlocks;
}

export class Lz4Thread {
  private worker: Worker | null = null;
  private hasFailed = false;
  /** Oldest first, which is the order of the thread's replies. */
  private readonly jobs: Job[] = [];
  private spareMemory: SharedArrayBuffer | null = null;
  private idleTimer: NodeJS.Timeout | undefined;

  /** `blockOffset` is the offset that the caller copies the blocks to. */
  constructor(private readonly blockOffset: number) {}

  /** `done` is never called from inside this call. */
  compress(chunks: readonly Uint8Array[], done: OnBlocks): void {
    const worker = this.worker ?? this.start();
    if (worker === null) return void setImmediate(done, null);
    const memory = this.takeMemory(
      chunks.reduce((sum, { length }) => sum + length + blockBytesMax(length) + 2 * WORD_BYTES, 0),
    );
    let at = 0;
    const place = (length: number, offset: number): Uint8Array => {
      const start = at + ((offset - at) & (WORD_BYTES - 1));
      at = start + length;
      return new Uint8Array(memory, start, length);
    };
    const tasks = chunks.map((chunk) => {
      const plain = place(chunk.length, chunk.byteOffset);
      plain.set(chunk);
      return { plain, block: place(blockBytesMax(chunk.length), this.blockOffset) };
    });
    this.jobs.push({ memory, blocks: tasks.map(({ block }) => block), done });
    clearTimeout(this.idleTimer);
    worker.ref();
    worker.postMessage(tasks, []);
  }

  private takeMemory(byteCount: number): SharedArrayBuffer {
    const spare = this.spareMemory;
    this.spareMemory = null;
    if (spare !== null && spare.byteLength >= byteCount) return spare;
    return new SharedArrayBuffer(Math.ceil(byteCount / MEMORY_STEP_BYTES) * MEMORY_STEP_BYTES);
  }

  private start(): Worker | null {
    if (this.hasFailed) return null;
    try {
      // Without options and environment, the thread doesn't load the modules that the application preloads.
      const workerData = createRequire(import.meta.url).resolve('lz4js');
      this.worker = new Worker(PROGRAM, { eval: true, workerData, execArgv: [], env: {} });
    } catch {
      this.fail();
      return null;
    }
    this.worker.on('message', (lengths: number[]) => this.onCompressed(lengths));
    return this.worker.on('error', () => this.fail());
  }

  private onCompressed(lengths: readonly number[]): void {
    const job = this.jobs.shift();
    if (job === undefined) return;
    job.done(job.blocks.map((block, i) => block.subarray(0, lengths[i])));
    this.spareMemory = job.memory;
    if (this.jobs.length > 0) return;
    this.worker?.unref();
    this.idleTimer = setTimeout(() => this.stop(), IDLE_MS).unref();
  }

  private fail(): void {
    this.hasFailed = true;
    this.stop();
    for (const { done } of this.jobs.splice(0)) done(null);
  }

  private stop(): void {
    void this.worker?.terminate();
    this.worker = this.spareMemory = null;
  }
}
