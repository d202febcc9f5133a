import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { MetricsRegistry, Prng } from '../../../../src/foundation/base/index.js';
import { systemClock, systemTimers } from '../../../../src/adapters/index.js';
import { crc32 } from '../../../../src/adapters/hashes.js';
import { loadFastCompressor, lz4Compressor } from '../../../../src/adapters/disk/lz4.js';
import { nodeFiles } from '../../../../src/adapters/disk/node-files.js';
import type { Compressor } from '../../../../src/foundation/ports/index.js';
import { openCheckpoints } from '../../../../src/replication/storage/index.js';
import { CONFIGURATION, StorageWorld } from './harness.js';

const hasTool = spawnSync('lz4', ['--version']).status === 0;
const NO_TOOL = 'needs the lz4 tool (Debian: apt-get install lz4)';
const fastCompressor = loadFastCompressor(true);
const NO_NATIVE = 'needs the optional package lz4-napi';

function sample(prng: Prng, bytes: number): Uint8Array {
  const letters = prng.pick([1, 2, 16, 256]);
  return new Uint8Array(bytes).map(() => prng.below(letters));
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

  it("lz4js and lz4-napi read each other's frames", async (context) => {
    const { compressInBackground } = fastCompressor;
    if (compressInBackground === undefined) return context.skip(NO_NATIVE);
    const native = createRequire(import.meta.url)('lz4-napi') as {
      decompressFrameSync(frame: Buffer): Buffer;
    };
    const prng = new Prng(8);
    const chunks = [...Array(300).keys(), 65_536, 70_000, 300_000].map((bytes) => sample(prng, bytes));
    chunks.push(new Uint8Array(100_000));
    const frames = await new Promise<Uint8Array[]>((resolve) => compressInBackground(chunks, resolve));
    expect(frames.at(-1)?.length).toBeLessThan(1000);
    chunks.forEach((plain, i) => {
      expect(Buffer.compare(lz4Compressor.decompress(frames[i] as Uint8Array, plain.length), plain)).toBe(0);
      expect(Buffer.compare(fastCompressor.decompress(frames[i] as Uint8Array, plain.length), plain)).toBe(0);
      expect(native.decompressFrameSync(Buffer.from(lz4Compressor.compress(plain))).equals(plain)).toBe(true);
      const packed = fastCompressor.compress(plain);
      expect(Buffer.compare(packed, frames[i] as Uint8Array)).toBe(0);
    });
  });

  it('compresses in the thread pool only if asked to, and leaves the environment unchanged', () => {
    const before = { ...process.env };
    expect(loadFastCompressor(false).compressInBackground).toBeUndefined();
    expect(process.env).toEqual(before);
  });

  it.each([
    ['a match of 250 MB', [0x1f, 7, 1, 0, ...Array<number>(1_000_000).fill(255), 0, 0], /more than 1000/],
    ['literals beyond its end', [0xf0, 255, 255, 0, 7], /LZ4 block is truncated/],
    ['a match before the start', [0x10, 7, 2, 0, 0], /2 bytes before 1/],
    ['a distance of zero', [0x10, 7, 0, 0, 0], /0 bytes before 1/],
    ['no literals at its end', [0x10, 7, 1, 0], /LZ4 block is truncated/],
  ])('rejects a block with %s before decompressing it', (_what, block, message) => {
    const header = lz4Compressor.compress(new Uint8Array(0)).slice();
    new DataView(header.buffer).setUint32(header.length - 4, block.length, true);
    const frame = Buffer.concat([header, Uint8Array.from(block), new Uint8Array(4)]);
    expect(() => lz4Compressor.decompress(frame, 1000)).toThrow(message);
    expect(() => fastCompressor.decompress(frame, 1000)).toThrow(message);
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

  it('lz4-napi rejects a wrong length, and on a corrupt frame throws or returns the expected length', () => {
    const prng = new Prng(9);
    const plain = Uint8Array.from({ length: 2_000 }, () => prng.below(2));
    const packed = lz4Compressor.compress(plain).slice();
    expect(() => fastCompressor.decompress(packed, 1_999)).toThrow(/more than 1999/);
    expect(() => fastCompressor.decompress(packed, 2_001)).toThrow(/expected 2001/);
    for (let at = 0; at < packed.length; at++) {
      const damaged = packed.slice();
      damaged[at] = (damaged[at] as number) ^ (1 << prng.below(8));
      try {
        expect(fastCompressor.decompress(damaged, plain.length).length).toBe(plain.length);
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

  it.for(['lz4js', 'lz4-napi'])(
    'the lz4 tool reads a whole checkpoint file from %s',
    async (name, context) => {
      if (name === 'lz4-napi' && fastCompressor === lz4Compressor) context.skip(NO_NATIVE);
      if (!hasTool) context.skip(NO_TOOL);
      const directory = mkdtempSync(join(tmpdir(), 'quorate-lz4-'));
      onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
      let backgroundBytes = 0;
      const compressInBackground: Compressor['compressInBackground'] = (plain, done) => {
        for (const chunk of plain) backgroundBytes += chunk.length;
        fastCompressor.compressInBackground?.(plain, done);
      };
      const store = openCheckpoints({
        ...new StorageWorld().ports,
        clock: systemClock,
        timers: systemTimers,
        metrics: new MetricsRegistry(),
        directory,
        files: nodeFiles,
        crc32,
        compressor: name === 'lz4js' ? lz4Compressor : { ...fastCompressor, compressInBackground },
      });
      const prng = new Prng(5);
      const sizes = [70_000, 100, 260_000, 1_500_000, ...Array<number>(40).fill(50_000)];
      const samples = sizes.map((bytes) => sample(prng, bytes));
      // lz4-napi changes to the thread pool among the second samples.
      const filler = Array<Uint8Array>(name === 'lz4js' ? 0 : 240).fill(new Uint8Array(256 * 1024));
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
      expect(backgroundBytes > 0).toBe(name === 'lz4-napi');
      expect(backgroundBytes).toBeLessThan(4_000_000);
    },
  );
});
