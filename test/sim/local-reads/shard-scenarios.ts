/**
 * Scenarios for a follower's reads that involve two shards: reads across shards, and reads of keys that have moved
 * (docs/design/reads.md#linearizable-reads). The key b is in shard 1, and a is in shard 2.
 */
import assert from 'node:assert/strict';

import { Gossip } from '../../../src/cluster/membership/gossip.js';
import { slotOfKey } from '../../../src/foundation/base/index.js';
import { holdBack, inBothModes, Stage } from './stage.js';

/**
 * Sends a read across shards to the follower, and runs `write` after the part with the key `early` has been read, but
 * before the other one has. Returns the reply. The follower's disk hangs from the time that `write` calls `hang`.
 */
function readAround(
  stage: Stage,
  early: 'a' | 'b',
  read: string[],
  write: (hang: () => void) => void,
): string {
  const { world, follower, reader } = stage;
  const leaders = world.leaderOf(early === 'b' ? 2 : 1).rafts.filter(({ role }) => role === 'leader');
  const requests = leaders.map((raft) => ({ raft, ...holdBack(raft, 'read_request') }));
  const replies = reader.begin(...read);
  world.run(5);
  let resume = (): void => undefined;
  write(() => (resume = world.hang(follower)));
  for (const { raft, held, end } of requests) {
    end();
    for (const request of held) raft.step(request);
  }
  const reply = replies().at(-1) as string;
  resume();
  return reply;
}

/** With leases, the follower gets one for shard 1 only, because it has no readers of shard 2 before the read. */
function writesBetweenParts(read: string[], writes: string[], replies: string[]): (seed: number) => void {
  const scenario = (stage: Stage): void => {
    stage.setUp('MSET a 0 b 0');
    const reply = readAround(stage, 'b', read, (hang) => {
      hang();
      for (const write of writes) stage.writer.ask(write);
    });
    assert.ok(replies.includes(reply), `${read.join()} returned ${reply} during ${writes.join()}`);
  };
  return inBothModes(scenario, { shards: 2 });
}

/** The disk hangs at each step of a cross-shard write, so the follower has a lock or an entry that it hasn't applied. */
function transactionBetweenParts(seed: number): void {
  const stage = new Stage(seed, 'quorum', { shards: 2 });
  const { world, writer } = stage;
  for (let hangAtMs = 0; hangAtMs < 12; hangAtMs += 1.5) {
    for (const early of ['a', 'b'] as const) {
      stage.setUp('MSET a 0 b 0');
      const reply = readAround(stage, early, ['MGET a b'], (hang) => {
        const replies = writer.begin('MSET a 1 b 1');
        world.run(hangAtMs);
        hang();
        replies();
      });
      assert.match(reply, /^\[(\d) \1\]$/, `a read saw half of a transaction: ${reply}`);
    }
  }
}

/** Meanwhile, a node gets new maps only from its own replica of the meta group. */
function withoutMapFrames<T>(run: () => T): T {
  const original = Object.getOwnPropertyDescriptor(Gossip.prototype, 'onMapFrame') as PropertyDescriptor;
  Gossip.prototype.onMapFrame = () => undefined;
  try {
    return run();
  } finally {
    Object.defineProperty(Gossip.prototype, 'onMapFrame', original);
  }
}

/** The follower's node still has the old map when it gets the read, and the key's new shard has a write. */
function movedKey(stage: Stage): void {
  const { world, writer, reader } = stage;
  stage.setUp('SET b 0');
  stage.whileHung(() => {
    const replies = withoutMapFrames(() => {
      world.moveSlots(slotOfKey(Buffer.from('b'), 0, 1), world.shard(1).lastSlot, 2);
      writer.ask('SET b 1');
      return reader.begin('GET b');
    });
    assert.deepEqual(replies(), ['1'], "a follower read a key in the key's former shard");
  });
}

export const SHARD_SCENARIOS = {
  writesBetweenParts: writesBetweenParts(['MGET b a'], ['SET b 1', 'SET a 1'], ['[0 0]', '[1 0]', '[1 1]']),
  newKeyBetweenParts: writesBetweenParts(
    ['MULTI', 'GET b', 'DBSIZE', 'EXEC'],
    ['SET {b}new 1', 'DEL a'],
    ['[0 2]', '[0 3]'],
  ),
  transactionBetweenParts,
  movedKey: inBothModes(movedKey, { shards: 2 }),
};
