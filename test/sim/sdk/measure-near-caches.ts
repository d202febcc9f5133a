/**
 * Fills near caches with values of many shapes, and prints the memory that closing each one frees. It runs in its own
 * process, where nothing else frees memory (near-cache-memory.test.ts).
 */
import type { Codec, CodecName, Namespace } from '../../../src/client/index.js';
import { encodeUtf8, type Prng } from '../../../src/foundation/base/index.js';
import { playing } from '../worlds/cache-world.js';

export interface Measured {
  readonly name: string;
  /** The real memory, as a multiple of the limit. */
  readonly ratio: number;
  readonly isCommon: boolean;
}

const BYTES_MAX = 256 * 1024;
const BATCH = 20;

function usedBytes(): number {
  // The second collection waits until the first one has freed its buffers.
  globalThis.gc?.();
  globalThis.gc?.();
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  return heapUsed + arrayBuffers;
}

const list = <T>(length: number, item: (i: number) => T): T[] => Array.from({ length }, (_, i) => item(i));
const word = (prng: Prng): string => `w${prng.u32().toString(36)}`;
const record = (count: number, name: (i: number) => string | number): object =>
  Object.fromEntries(list(count, (i) => [name(i), i]));

/** Its size can't be seen from outside. */
class Hidden {
  readonly #cells = list(2000, (i) => i);
  get size(): number {
    return this.#cells.length;
  }
}

interface Shape {
  readonly make: (prng: Prng) => unknown;
  readonly codecs?: readonly (CodecName | Codec<unknown>)[];
  readonly tags?: number;
  /** Whether the limit must also be put to good use. */
  readonly isCommon?: boolean;
}

const SHAPES: Record<string, Shape> = {
  numbers: { make: (prng) => prng.below(100), codecs: ['json'], isCommon: true },
  'tagged numbers': { make: (prng) => prng.below(100), codecs: ['json'], tags: 3, isCommon: true },
  'two-byte text': { make: (prng) => `€${word(prng).repeat(500)}`, codecs: ['json'], isCommon: true },
  rows: { make: (prng) => list(40, (id) => ({ id, name: word(prng), price: id + 0.5 })), isCommon: true },
  'wide rows': { make: () => list(10, () => record(24, (i) => `f${i}`)) },
  'time series': { make: (prng) => list(200, (i) => [i, prng.below(100)]), isCommon: true },
  'grown arrays': {
    make: () => 0,
    codecs: [
      {
        name: 'grown',
        encode: () => encodeUtf8('grown'),
        decode: () => list(200, (i) => [i].filter(() => true)),
      },
    ],
  },
  fractions: { make: (prng) => list(500, () => prng.below(9999) + 0.5), isCommon: true },
  'empty objects': { make: () => list(200, (i) => (i % 2 === 0 ? {} : [])), isCommon: true },
  'unique names': { make: (prng) => list(30, () => record(prng.between(1, 6), () => word(prng))) },
  dictionaries: { make: (prng) => record(200, () => word(prng)) },
  'integer names': { make: (prng) => list(5, () => record(3, () => prng.below(1500))) },
  'sparse arrays': { make: () => Object.assign([], { 2000: 1 }), codecs: ['structured'] },
  bigints: { make: (prng) => list(300, () => BigInt(prng.u32())), codecs: ['structured'], isCommon: true },
  dates: { make: () => list(100, (i) => new Date(i)), codecs: ['structured'], isCommon: true },
  bytes: { make: () => new Uint8Array(100), codecs: ['bytes'], isCommon: true },
  instances: {
    make: () => new Hidden(),
    codecs: [{ name: 'hidden', encode: () => encodeUtf8('hidden'), decode: () => new Hidden() }],
  },
  'random trees': { make: (prng) => list(20, () => tree(prng, 3)) },
};

function tree(prng: Prng, depth: number): unknown {
  const kind = prng.below(depth === 0 ? 3 : 6);
  if (kind < 3) return [prng.below(100), prng.u32() / 7, word(prng)][kind];
  const items = list(prng.below(6), () => tree(prng, depth - 1));
  const name = (i: number): string | number =>
    kind === 4 ? `f${i}` : prng.chance(0.9) ? word(prng) : prng.below(99);
  return kind === 3 ? items : Object.fromEntries(items.map((item, i) => [name(i), item]));
}

async function fill(rows: Namespace<unknown>, { make, tags = 0 }: Shape, prng: Prng): Promise<void> {
  for (let count = 0; rows.stats().nearEntries === count; count += BATCH) {
    const keys = list(BATCH, (i) => count + i);
    await Promise.all(keys.map((key) => rows.set(key, make(prng), { tags: list(tags, () => word(prng)) })));
    await rows.getMany(keys);
  }
}

const measured: Measured[] = [];
await playing(
  async (cache, world) => {
    for (const [name, shape] of Object.entries(SHAPES)) {
      const { prng } = world;
      const namespaces = (shape.codecs ?? (['json', 'structured', 'msgpack'] as const)).map((codec) =>
        cache.namespace<unknown>(`${name} in ${typeof codec === 'string' ? codec : codec.name}`, {
          codec,
          near: { bytesMax: BYTES_MAX },
          ...(prng.chance(0.5) && { compressOver: 100 }),
        }),
      );
      for (const rows of namespaces) await fill(rows, shape, prng);
      // The last calls still refer to their values.
      await world.sleep(1);
      let bytes = usedBytes();
      for (const rows of namespaces) {
        const fullBytes = bytes;
        rows.close();
        bytes = usedBytes();
        measured.push({
          name: rows.name,
          ratio: (fullBytes - bytes) / BYTES_MAX,
          isCommon: shape.isCommon === true,
        });
      }
    }
  },
  { shards: 1 },
)();
process.stdout.write(JSON.stringify(measured));
