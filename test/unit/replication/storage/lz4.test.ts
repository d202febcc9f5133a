import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { MetricsRegistry, Prng } from '../../../../src/foundation/base/index.js';
import { systemClock, systemTimers } from '../../../../src/adapters/index.js';
import { crc32 } from '../../../../src/adapters/hashes.js';
import { lz4Compressor, lz4CompressorWithThread } from '../../../../src/adapters/disk/lz4.js';
import { compressBlock } from '../../../../src/foundation/base/compression/index.js';
import { Lz4Thread } from '../../../../src/adapters/disk/lz4-thread.js';
import { nodeFiles } from '../../../../src/adapters/disk/node-files.js';
import type { Compressor } from '../../../../src/foundation/ports/index.js';
import { openCheckpoints } from '../../../../src/replication/storage/index.js';
import { CONFIGURATION, StorageWorld } from './harness.js';

const hasTool = spawnSync('lz4', ['--version']).status === 0;
const NO_TOOL = 'needs the lz4 tool (Debian: apt-get install lz4)';
const withThread = lz4CompressorWithThread();
const require = createRequire(import.meta.url);

function sample(prng: Prng, bytes: number): Uint8Array {
  const letters = prng.pick([1, 2, 16, 256]);
  return new Uint8Array(bytes).map(() => prng.below(letters));
}

/** Runs of random bytes and repetitions, with lengths and distances around the format's limits. */
function patchwork(prng: Prng, bytes: number): Uint8Array {
  const plain = new Uint8Array(bytes);
  for (let at = 0; at < bytes;) {
    const distance = prng.pick([0, 0, 0, 1, 2, 3, 4, 5, 8, 100, 65_535, 65_536]);
    const end = Math.min(bytes, at + prng.pick([1, 14, 128, 255, 269, 524]) + prng.below(8));
    for (; at < end; at++)
      plain[at] = distance === 0 || distance > at ? prng.below(256) : (plain[at - distance] as number);
  }
  return plain;
}

function variedChunks(): Uint8Array[] {
  const prng = new Prng(8);
  const sizes = [...Array(300).keys(), 5_000, 65_536, 70_000, 300_000];
  return [
    ...sizes.flatMap((bytes) => [sample(prng, bytes), patchwork(prng, bytes)]),
    new Uint8Array(100_000),
  ];
}

describe('LZ4', () => {
  it('decompresses to the original bytes, at every size around its limits', () => {
    const prng = new Prng(1);
    for (const bytes of [
      0, 1, 12, 13, 14, 100, 65535, 65536, 65537, 300_000, 1_048_576, 1_048_577, 4_200_000,
    ]) {
      const plain = sample(prng, bytes);
      const packed = lz4Compressor.compress(plain);
      expect(Buffer.compare(lz4Compressor.decompress(packed, bytes), plain)).toBe(0);
    }
  });

  it('compresses chunks, but not one large value, which would block the event loop', () => {
    const MIB = 1024 * 1024;
    expect(lz4Compressor.compress(new Uint8Array(MIB)).length).toBeLessThan(MIB / 100);
    expect(lz4Compressor.compress(new Uint8Array(MIB + 1)).length).toBeGreaterThan(MIB);
  });

  it.each([
    ['lz4js', 'compress', 'decompress'],
    ['lz4-napi', 'compressFrameSync', 'decompressFrameSync'],
  ])('exchanges frames with %s, which earlier releases used', (name, compress, decompress) => {
    const library = require(name) as Record<string, (bytes: Buffer) => Uint8Array>;
    const call = (method: string, bytes: Uint8Array): Uint8Array =>
      library[method]?.(Buffer.from(bytes)) as Uint8Array;
    for (const plain of variedChunks()) {
      const packed = lz4Compressor.compress(plain);
      expect(Buffer.compare(lz4Compressor.decompress(packed, plain.length), plain)).toBe(0);
      expect(Buffer.compare(call(decompress, packed), plain)).toBe(0);
      expect(Buffer.compare(lz4Compressor.decompress(call(compress, plain), plain.length), plain)).toBe(0);
    }
  });

  it('stores hexadecimal digits uncompressed, which would save almost nothing', () => {
    const prng = new Prng(6);
    const hex = Uint8Array.from({ length: 100_000 }, () => 48 + prng.below(16));
    expect(Buffer.from(lz4Compressor.compress(hex)).includes(Buffer.from(hex))).toBe(true);
  });

  it('compresses text that follows bytes which do not compress', () => {
    const prng = new Prng(6);
    const noise = Uint8Array.from({ length: 100_000 }, () => prng.below(256));
    const rows = Array.from({ length: 3000 }, (_, id) => ({ id, balance: prng.below(1000), isActive: true }));
    const text = Buffer.from(JSON.stringify(rows));
    const { length } = lz4Compressor.compress(Buffer.concat([noise, text]));
    expect(length).toBeLessThan(noise.length + text.length / 3);
  });

  it('writes the same frames in its thread, also for calls that overlap', async () => {
    const chunks = variedChunks();
    const compressAll = (some: Uint8Array[]): Promise<Uint8Array[]> =>
      new Promise((resolve) =>
        withThread.compressInBackground?.(some, (frameOf) => resolve(some.map((_, i) => frameOf(i).slice()))),
      );
    const frames = (await Promise.all([chunks.slice(0, 604), chunks.slice(604)].map(compressAll))).flat();
    chunks.forEach((plain, i) =>
      expect(Buffer.compare(frames[i] as Uint8Array, lz4Compressor.compress(plain))).toBe(0),
    );
  });

  it('has a thread that works, so that it needs no fallback to the event loop', async () => {
    const lengths = await new Promise((resolve) =>
      new Lz4Thread(0).compress([new Uint8Array(100)], (blocks) =>
        resolve(blocks?.map(({ length }) => length)),
      ),
    );
    expect(lengths).toEqual([compressBlock(new Uint8Array(100), new Uint8Array(200))]);
  });

  it.each([
    ['a match of 250 MB', [0x1f, 7, 1, 0, ...Array<number>(1_000_000).fill(255), 0, 0], /more than 1000/],
    ['literals beyond its end', [0xf0, 255, 255, 0, 7], /LZ4 block is truncated/],
    ['a match before the start', [0x10, 7, 2, 0, 0], /2 bytes before 1/],
    ['a distance of zero', [0x10, 7, 0, 0, 0], /0 bytes before 1/],
    ['no literals at its end', [0x10, 7, 1, 0], /LZ4 block is truncated/],
  ])('rejects a block with %s', (_what, block, message) => {
    const header = lz4Compressor.compress(new Uint8Array(0)).slice();
    new DataView(header.buffer).setUint32(header.length - 4, block.length, true);
    const frame = Buffer.concat([header, Uint8Array.from(block), new Uint8Array(4)]);
    expect(() => lz4Compressor.decompress(frame, 1000)).toThrow(message);
  });

  it('throws if the length is not the expected one, and on every frame that ends early', () => {
    const plain = sample(new Prng(2), 5_000);
    const packed = lz4Compressor.compress(plain);
    expect(() => lz4Compressor.decompress(packed, 4_999)).toThrow(/more than 4999/);
    expect(() => lz4Compressor.decompress(packed, 5_001)).toThrow(/expected 5001/);
    for (let length = 0; length < packed.length; length++) {
      expect(() => lz4Compressor.decompress(packed.subarray(0, length), 5_000)).toThrow();
    }
  });

  it('on any corrupt frame, throws or returns exactly the expected length', () => {
    const prng = new Prng(3);
    for (let i = 0; i < 2_000; i++) {
      const plain = sample(prng, 1 + prng.below(2_000));
      const packed = lz4Compressor.compress(plain);
      const at = prng.below(packed.length);
      packed[at] = (packed[at] as number) ^ (1 << prng.below(8));
      try {
        expect(lz4Compressor.decompress(packed, plain.length).length).toBe(plain.length);
      } catch (error) {
        expect((error as Error).message).toMatch(/LZ4/);
      }
    }
  });

  it('reads what the lz4 tool wrote, with its checksums and sizes', (context) => {
    if (!hasTool) context.skip(NO_TOOL);
    const plain = sample(new Prng(4), 200_000);
    for (const flags of [[], ['--content-size'], ['-BX'], ['--no-frame-crc'], ['-B4', '-BI']]) {
      const packed = spawnSync('lz4', ['-c', ...flags], { input: plain, maxBuffer: 1e7 }).stdout;
      expect(Buffer.compare(lz4Compressor.decompress(packed, plain.length), plain)).toBe(0);
    }
  });

  it.for(['the event loop', 'the thread'])(
    'the lz4 tool reads a whole checkpoint file from %s',
    async (name, context) => {
      const usesThread = name === 'the thread';
      if (!hasTool) context.skip(NO_TOOL);
      const directory = mkdtempSync(join(tmpdir(), 'quorate-lz4-'));
      onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
      let backgroundBytes = 0;
      const compressInBackground: Compressor['compressInBackground'] = (plain, done) => {
        for (const chunk of plain) backgroundBytes += chunk.length;
        withThread.compressInBackground?.(plain, done);
      };
      const store = openCheckpoints({
        ...new StorageWorld().ports,
        clock: systemClock,
        timers: systemTimers,
        metrics: new MetricsRegistry(),
        directory,
        files: nodeFiles,
        crc32,
        compressor: usesThread ? { ...withThread, compressInBackground } : lz4Compressor,
      });
      const prng = new Prng(5);
      const sizes = [70_000, 100, 260_000, 1_600_000, ...Array<number>(40).fill(50_000)];
      const samples = sizes.map((bytes) => sample(prng, bytes));
      // The thread takes over among the second samples.
      const filler = Array<Uint8Array>(usesThread ? 47 : 0).fill(new Uint8Array(256 * 1024));
      const chunks = [...samples, ...filler, ...samples.slice(4), ...samples];
      const reused = new Uint8Array(Math.max(...sizes));
      let at = 0;
      const meta = { group: 1, index: 9, term: 2, configuration: CONFIGURATION, stateHash: 'ff' };
      const next = (): Uint8Array | null => {
        const chunk = chunks[at++];
        if (chunk === undefined) return null;
        reused.set(chunk);
        return reused.subarray(0, chunk.length);
      };
      const source = { next, release: () => undefined };
      await new Promise<void>((resolve, reject) =>
        store.write(meta, source, (error) => (error ? reject(error) : resolve())),
      );
      const read = spawnSync('lz4', ['-d', '-c', `${directory}/checkpoints/g1/9-2.ckpt`], { maxBuffer: 1e8 });
      expect(read.status).toBe(0);
      expect(Buffer.compare(read.stdout, Buffer.concat(chunks))).toBe(0);
      expect(backgroundBytes > 0).toBe(usesThread);
      expect(backgroundBytes).toBeLessThan(4_000_000);
    },
  );
});
