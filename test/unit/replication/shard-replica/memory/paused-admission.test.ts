/** While an entry is paused, its writes count twice: as items, and as memory that is reserved for them. */
import { expect, test } from 'vitest';
import { ByteWriter } from '../../../../../src/foundation/base/index.js';
import { createKv, encodeSetBudget } from '../../../../../src/shard/kv/index.js';
import { callWith, RecordingSink, setCommand } from '../../../../support/loop/commands.js';
import { ReplicaUnderTest } from '../../../../support/loop/replica.js';

test.each(['none', 'lfu'] as const)(
  'a paused write causes no rejection and no eviction (policy %s)',
  (policy) => {
    const kv = createKv({ hashSeed: 7, valueBytesMax: 1024, firstSlot: 0, lastSlot: 16383, sliceSteps: 10 });
    const t = new ReplicaUnderTest([1], {}, kv).lead();
    const sink = new RecordingSink();
    const write = (token: number, command: Uint8Array): void =>
      t.replica.submitWrite(command, 0, command.length, sink, token);
    kv.setEviction(policy, 1);
    const w = new ByteWriter();
    encodeSetBudget(w, { version: 1, bytesMax: 0, itemsMax: 100 });
    write(0, w.take());
    t.settle();
    sink.take();

    write(1, callWith('mset', Array.from({ length: 90 }, (_, i) => [`key${i}`, 'value']).flat()));
    while (kv.itemCount < 50) {
      t.turn();
      t.host.persist();
    }
    expect(kv.isPaused).toBe(true);
    write(2, setCommand('other', 'value'));
    while (kv.isPaused) t.turn();
    t.settle();
    expect(sink.take()).toEqual(['1: ok', '2: ok']);
    expect(kv.itemCount).toBe(91);
  },
);
