/** A shard's cluster version is raised only by its log, so that it applies to all replicas from the same index on. */
import { describe, expect, it } from 'vitest';
import { ByteWriter, UnknownVersionError } from '../../../../../src/foundation/base/index.js';
import { createKv, encodeRaiseVersion, type Kv } from '../../../../../src/shard/kv/index.js';
import { cmd, encodeEntry } from '../kv-driver.js';

const NOW_MS = 1_700_000_000_000;
const OPTIONS = { hashSeed: 5, valueBytesMax: 1024, firstSlot: 0, lastSlot: 16_383 };

function raise(to: number): Uint8Array {
  const w = new ByteWriter();
  encodeRaiseVersion(w, to);
  return w.take();
}

function older(born = 7): Kv {
  return createKv({ ...OPTIONS, initialClusterVersion: born, versions: { min: 7, max: 7 } });
}

function newer(born = 7): Kv {
  return createKv({ ...OPTIONS, initialClusterVersion: born, versions: { min: 7, max: 8 } });
}

/** Returns the results as hex. */
function apply(kv: Kv, index: number, ...commands: Uint8Array[]): string[] {
  const results: string[] = [];
  kv.apply(index, 1, encodeEntry(NOW_MS, commands), {
    onResult: (_position, bytes, start, end) =>
      void results.push(Buffer.from(bytes.slice(start, end)).toString('hex')),
  });
  return results;
}

const int = (n: number): string => `02${n.toString(16).padStart(16, '0')}`;

function copyOf(kv: Kv, into: Kv): Kv {
  const loader = into.loader();
  const source = kv.snapshot();
  for (let chunk = source.next(64); chunk !== null; chunk = source.next(64)) loader.push(chunk);
  loader.finish();
  return into;
}

describe('raiseVersion', () => {
  it('stops a build that does not know the version, before anything of it is applied', () => {
    const kv = older();
    apply(kv, 1, cmd.set('a', '1'));
    expect(() => apply(kv, 2, raise(8), cmd.set('a', '2'))).toThrow(UnknownVersionError);
    expect(() => apply(older(), 1, raise(8))).toThrow(
      /has cluster version 8, but this build supports 7: run a newer build/,
    );
    expect([kv.clusterVersion, kv.lastVersion]).toEqual([7, 1]);
  });

  it('raises the version once and never lowers it; the version is part of the state hash', () => {
    const [a, b] = [newer(), newer()];
    expect(apply(a, 1, raise(8))).toEqual([int(8)]);
    expect(apply(b, 1, cmd.mark())).toHaveLength(1);
    expect(a.stateHash()).not.toBe(b.stateHash());
    expect(apply(a, 2, raise(7), raise(8))).toEqual([int(8), int(8)]);
    expect(a.clusterVersion).toBe(8);
  });

  it('is part of snapshots; a build that does not know the version rejects the snapshot and keeps its state', () => {
    const kv = newer();
    apply(kv, 1, raise(8), cmd.set('a', '1'));
    const copy = copyOf(kv, newer());
    expect([copy.clusterVersion, copy.stateHash()]).toEqual([8, kv.stateHash()]);
    const old = older();
    apply(old, 1, cmd.set('b', '1'));
    const hash = old.stateHash();
    expect(() => copyOf(kv, old)).toThrow(UnknownVersionError);
    expect(old.stateHash()).toBe(hash);
    // Both builds can read a snapshot of the older version.
    expect(copyOf(old, newer(8)).clusterVersion).toBe(7);
  });

  it('is malformed with missing or additional bytes', () => {
    const kv = newer();
    const malformed = '0604';
    expect(apply(kv, 1, raise(8).subarray(0, 7), Uint8Array.of(...raise(8), 0))).toEqual([
      malformed,
      malformed,
    ]);
    expect(kv.clusterVersion).toBe(7);
  });
});
