import { describe, expect, it } from 'vitest';
import {
  appendCommand,
  beginEntry,
  ByteWriter,
  encodeUtf8,
  finishEntry,
  Prng,
} from '../../../../../src/foundation/base/index.js';
import { beginCall, putDatabase, putValue } from '../../../../../src/shard/protocol/command-encoding.js';
import { commandNamed, createKv, type Kv } from '../../../../../src/shard/kv/index.js';

const NOW_MS = 1_700_000_000_000;

function createShard(): Kv {
  return createKv({ hashSeed: 7, firstSlot: 0, lastSlot: 16383, valueBytesMax: 1 << 20 });
}

/** A call on a few keys, some too long to prefetch. One call in ten is truncated. */
function randomCall(prng: Prng, names: readonly string[]): Uint8Array {
  const w = new ByteWriter();
  const command = commandNamed(prng.pick(names));
  beginCall(w, command);
  putDatabase(w.buffer, 0, prng.pick([0, 0, 0, 3]));
  for (let at = 1; at < Math.abs(command.arity); at++)
    putValue(w, encodeUtf8(`k${prng.below(200)}`.padEnd(prng.pick([0, 0, 0, 300]), '.')));
  if (prng.below(10) === 0) w.length = 1 + prng.below(w.length - 1);
  return w.take();
}

function applyInEntries(kv: Kv, calls: readonly Uint8Array[], perEntry: number): string[] {
  const results: string[] = [];
  for (let first = 0; first < calls.length; first += perEntry) {
    const part = calls.slice(first, first + perEntry);
    const w = new ByteWriter();
    beginEntry(w);
    for (const call of part) appendCommand(w, call, 0, call.length);
    finishEntry(w, NOW_MS, part.length);
    kv.apply(first + 1, 1, w.take(), {
      onResult: (_position, bytes, start, end) => void results.push(bytes.subarray(start, end).toHex()),
    });
  }
  return results;
}

describe('prefetching', () => {
  it('changes neither the results nor the state of long entries', () => {
    const prng = new Prng(1);
    const names = ['set', 'set', 'mset', 'append', 'get', 'del', 'rename', 'lcs', 'dbsize'];
    const calls = Array.from({ length: 3000 }, () => randomCall(prng, names));
    const [single, batched] = [createShard(), createShard()];
    expect(applyInEntries(batched, calls, 101)).toEqual(applyInEntries(single, calls, 1));
    expect(batched.stateHash()).toBe(single.stateHash());
  });

  it('does not change the results of reads', () => {
    const prng = new Prng(2);
    const kv = createShard();
    const writes = Array.from({ length: 300 }, () => randomCall(prng, ['set']));
    applyInEntries(kv, writes, 100);
    const batch = new ByteWriter();
    const ends = Array.from({ length: 300 }, () => {
      batch.bytes(randomCall(prng, ['get', 'strlen', 'lcs', 'dbsize']));
      return batch.length;
    });
    const readAll = (prefetches: boolean): string => {
      const out = new ByteWriter();
      for (let i = 0, prefetchedTo = 0; i < ends.length; i++) {
        if (prefetches && i === prefetchedTo) prefetchedTo = kv.prefetchReads(batch.buffer, ends, i);
        kv.read(batch.buffer, ends[i - 1] ?? 0, ends[i] as number, NOW_MS, out);
      }
      return out.view().toHex();
    };
    const expected = readAll(false);
    expect(readAll(true)).toBe(expected);
  });
});
