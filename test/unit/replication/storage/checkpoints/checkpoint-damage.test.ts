/**
 * Checkpoint files with every kind of corruption, at every section boundary. Each must be rejected with an error code,
 * release the partly built state without finishing it, and appear in the log and metrics. Fallback is tested in
 * unit/cluster/replicas/checkpoint-fallback.
 */
import { describe, expect, it } from 'vitest';
import { lz4Compressor } from '../../../../../src/adapters/disk/lz4.js';
import type { Compressor, SnapshotLoader } from '../../../../../src/foundation/ports/index.js';
import {
  openCheckpoints,
  type CheckpointMeta,
  type CheckpointPointer,
  type CheckpointStore,
} from '../../../../../src/replication/storage/index.js';
import { assemble, dissect, frameOf, wrongFiles } from '../../../../support/checkpoint-surgery.js';
import { CONFIGURATION, DIRECTORY, StorageWorld } from '../harness.js';

const GROUP = 3;
const META: CheckpointMeta = {
  group: GROUP,
  index: 100,
  term: 4,
  configuration: CONFIGURATION,
  stateHash: '0123456789abcdef',
};
const POINTER: CheckpointPointer = { index: 100, term: 4, file: '100-4.ckpt' };
const PATH = `${DIRECTORY}/checkpoints/g${GROUP}/${POINTER.file}`;

function openNode(): { world: StorageWorld; store: CheckpointStore } {
  const world = new StorageWorld();
  world.open();
  return { world, store: world.checkpoints() };
}

function put(world: StorageWorld, bytes: Uint8Array): void {
  world.do((done) =>
    world.disk.files(world.owner).open(PATH, 'create', (error, file) => {
      if (error || !file) return done(error);
      file.write(0, bytes, done);
    }),
  );
}

function read(world: StorageWorld): Uint8Array {
  return world.wait<Uint8Array | null>((done) =>
    world.disk.files(world.owner).readAll(PATH, done),
  ) as Uint8Array;
}

/** A valid file with several frames. */
function makeFile(world: StorageWorld, store: CheckpointStore, meta = META): Uint8Array {
  let left = 4;
  const source = {
    next: () => (left-- > 0 ? Uint8Array.from({ length: 600 }, (_, i) => (i * left) & 0xff) : null),
    release: () => undefined,
  };
  world.wait((done) => store.write(meta, source, (error) => done(error, null)));
  return read(world);
}

function load(world: StorageWorld, store: CheckpointStore) {
  const seen = { pushed: 0, finished: 0, dropped: 0 };
  const loader: SnapshotLoader = {
    push: () => void seen.pushed++,
    finish: () => void seen.finished++,
    drop: () => void seen.dropped++,
  };
  const { error } = world.outcome<CheckpointMeta | null>((done) => store.load(GROUP, POINTER, loader, done));
  return { ...seen, code: error?.code ?? 'loaded' };
}

describe('a corrupt or wrong checkpoint file', () => {
  it('C3 C4 is rejected with an error code, a log line and a metric if any section boundary is corrupt', () => {
    const { world, store } = openNode();
    const file = makeFile(world, store);
    expect(load(world, store)).toEqual({ pushed: 4, finished: 1, dropped: 0, code: 'loaded' });
    let rejected = 0;
    for (const { what, bytes, code } of wrongFiles(file)) {
      put(world, bytes);
      const outcome = load(world, store);
      expect(outcome.code, what).toMatch(code);
      expect([outcome.finished, outcome.dropped], what).toEqual([0, 1]);
      rejected++;
      expect(world.counter('snapshots_failed_total'), what).toBe(rejected);
      const line = world.lines.at(-1);
      expect([line?.event, line?.fields['code'], line?.fields['index']], what).toEqual([
        'checkpoint failed',
        outcome.code,
        100,
      ]);
    }
    expect(rejected).toBeGreaterThan(100);
    put(world, file);
    expect(load(world, store).code).toBe('loaded');
  });

  it('C5 is rejected with an error code if it is missing or has another shard, index or term', () => {
    for (const meta of [
      { ...META, group: 4 },
      { ...META, index: 99 },
      { ...META, term: 5 },
    ]) {
      const { world, store } = openNode();
      makeFile(world, store); // creates the directory
      const path = `${DIRECTORY}/checkpoints/g${meta.group}/${meta.index}-${meta.term}.ckpt`;
      const source = { next: () => null, release: () => undefined };
      world.wait((done) => store.write(meta, source, (error) => done(error, null)));
      world.do((done) => world.disk.files(world.owner).rename(path, PATH, done));
      const outcome = load(world, store);
      expect([outcome.code, outcome.finished, outcome.dropped]).toEqual(['FOREIGN_CHECKPOINT', 0, 1]);
    }
    const { world, store } = openNode();
    expect(load(world, store).code).toBe('MISSING_CHECKPOINT');
  });

  it('is rejected if its frames are valid but its state differs from the one that was written', () => {
    const { world, store } = openNode();
    makeFile(world, store);
    let dropped = 0;
    const loader: SnapshotLoader = {
      push: () => undefined,
      finish: () => {
        throw new RangeError('snapshot: 3 items instead of 4');
      },
      drop: () => void dropped++,
    };
    const { error } = world.outcome<CheckpointMeta | null>((done) =>
      store.load(GROUP, POINTER, loader, done),
    );
    expect([error?.code, dropped]).toEqual(['CORRUPT_CHECKPOINT', 1]);
    expect(error?.message).toContain('3 items instead of 4');
    expect(world.counter('snapshots_failed_total')).toBe(1);
  });

  it('a frame that decompresses to more than its stated length takes no more memory than stated', () => {
    const { world, store } = openNode();
    const { header } = dissect(makeFile(world, store));
    // 48 blocks of 1 MiB, each of which is small in the file.
    const one = lz4Compressor.compress(new Uint8Array(1024 * 1024)).slice();
    const blocks = Array.from({ length: 48 }, () => one.subarray(7, -4));
    const bomb = new Uint8Array(Buffer.concat([one.subarray(0, 7), ...blocks, one.subarray(-4)]));
    expect(bomb.length).toBeLessThan(1024 * 1024);
    const taken: number[] = [];
    const counting: Compressor = {
      compress: (plain) => lz4Compressor.compress(plain),
      decompress: (packed, plainBytes) => {
        const before = process.memoryUsage().arrayBuffers;
        try {
          return lz4Compressor.decompress(packed, plainBytes);
        } finally {
          taken.push(process.memoryUsage().arrayBuffers - before);
        }
      },
    };
    const careful = openCheckpoints({ ...world.ports, compressor: counting });
    put(world, assemble(header, [frameOf(0, bomb, new Uint8Array(1000))]));
    expect(load(world, careful).code).toBe('CORRUPT_CHECKPOINT');
    expect(taken).toHaveLength(1);
    expect(taken[0]).toBeLessThan(1024 * 1024);
    // A block that declares more bytes than LZ4 can encode is rejected before it's decompressed.
    const small = lz4Compressor.compress(new Uint8Array(1000));
    put(world, assemble(header, [frameOf(0, small, new Uint8Array(1000), 600 * 1024 * 1024)]));
    expect(load(world, careful).code).toBe('CORRUPT_CHECKPOINT');
    expect(taken).toHaveLength(1);
  });
});
