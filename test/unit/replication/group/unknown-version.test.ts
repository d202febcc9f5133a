/**
 * When an older build finds an entry from a newer one, the node exits before applying it. The replica doesn't become
 * suspect.
 */
import { expect, it } from 'vitest';
import { ByteWriter } from '../../../../src/foundation/base/index.js';
import { createKv, encodeRaiseVersion, type Kv } from '../../../../src/shard/kv/index.js';
import { ReplicaUnderTest } from '../../../support/loop/replica.js';
import { cmd } from '../../shard/kv/kv-driver.js';

function older(): Kv {
  const versions = { min: 7, max: 7 };
  return createKv({
    hashSeed: 7,
    valueBytesMax: 1024,
    firstSlot: 0,
    lastSlot: 16_383,
    initialClusterVersion: 7,
    versions,
  });
}

function raise(): Uint8Array {
  const w = new ByteWriter();
  encodeRaiseVersion(w, 8);
  return w.take();
}

it('the node exits at the version raise, and applies no later entry', () => {
  const kv = older();
  const under = new ReplicaUnderTest([1], {}, kv).lead();
  const sink = { onResult: () => undefined, onRejected: () => undefined };
  const write = (command: Uint8Array): void => {
    under.replica.submitWrite(command, 0, command.length, sink, 0);
  };
  write(cmd.set('a', 'before'));
  under.settle();
  const hash = kv.stateHash();
  const { appliedIndex } = under.replica;
  write(raise());
  expect(() => under.settle()).toThrow(
    `fatal rejected: group 1, entry ${appliedIndex + 1}: the log of a shard has cluster version 8, but this build supports 7`,
  );
  write(cmd.set('a', 'after'));
  under.settle();
  expect([under.replica.appliedIndex, under.replica.stateHash, kv.lastVersion]).toEqual([
    appliedIndex,
    hash,
    1,
  ]);
  expect(under.replica.suspect).toBeNull();
});
