/** The stored replies and fences of resumable connections are replicated state, whatever the requests are. */
import { expect, test } from 'vitest';

import { ByteWriter, Prng } from '../../../../../src/foundation/base/index.js';
import {
  appendClosed,
  beginCommand,
  SessionKind,
  beginDecide,
  ConnectionTag,
  PartFlag,
  putValue,
  SHAPE_UNDO,
  Tag,
} from '../../../../../src/shard/protocol/index.js';
import type { Kv } from '../../../../../src/shard/kv/index.js';
import { seedsToPlay } from '../../../../support/runner/run-length.js';
import { EXAMPLES, requestOf } from '../../../server/api/resp/recorded-calls.js';
import { call, chunksOf, cmd, encodeEntry, KvDriver, loadedFrom, Op } from '../kv-driver.js';

const NOW_MS = 1_000_000;

function tagOf(fields: Partial<ConnectionTag>): ConnectionTag {
  return Object.assign(
    new ConnectionTag(),
    { session: 1, grantedMs: NOW_MS, attempt: 1, lowestPending: 1 },
    fields,
  );
}

function tagged(tag: ConnectionTag, request: Uint8Array): Uint8Array {
  const w = new ByteWriter();
  tag.appendRequest(w, request, 0, request.length);
  return w.take();
}

test('every read gets the same stored reply on a replica that was loaded from a snapshot', () => {
  const leader = new KvDriver();
  const reads = EXAMPLES.filter(
    ({ command, succeeds }) => succeeds && !command.isWrite && command.keys.length > 0,
  );
  for (const [at, example] of [
    ...new Map(reads.map((each) => [`${each.command.name} ${each.words.length}`, each])).values(),
  ].entries()) {
    leader.apply(cmd.flushAll(), ...example.setup.map(requestOf));
    const follower = loadedFrom(chunksOf(leader.kv));
    const request = tagged(tagOf({ sequence: at + 1, lowestPending: at + 1 }), requestOf(example));
    const before = follower.stateHash();
    leader.read(requestOf(example));
    const reply = leader.run(request);
    follower.apply(leader.log.length, 1, encodeEntry(NOW_MS, [request]), null);
    expect(follower.stateHash()).not.toBe(before);
    expect(follower.stateHash(), example.words.join(' ')).toBe(leader.kv.stateHash());
    expect(leader.apply(cmd.flushAll(), request)[1]).toEqual(reply);
    follower.close();
  }
});

function randomRequest(prng: Prng, grantedMs: number, position: number): Uint8Array {
  const sequence = position + prng.below(9);
  const tag = tagOf({
    session: grantedMs + prng.below(4),
    grantedMs,
    attempt: position + prng.below(2),
    sequence,
    lowestPending: position,
    previous: prng.chance(0.1) ? sequence - 1 : 0,
    round: prng.chance(0.1) ? 1 : 2,
    shape: prng.chance(0.3) ? SHAPE_UNDO : 0,
  });
  const requests = [
    call('rpush', 'l', 'x'.repeat(prng.below(200)), 'y'),
    call('lpop', 'l'),
    call('rpop', 'l', 2),
    call('lrange', 'l', 0, 5),
    call('sadd', 's', sequence),
    call('spop', 's'),
    call('srandmember', 's'),
  ];
  if (prng.chance(0.05)) return tagged(tag, Uint8Array.of(Op.resolve, 0, 0, 0));
  if (prng.chance(0.6))
    return tagged(tag, prng.chance(0.1) ? cmd.transaction(requests) : prng.pick(requests));
  const w = new ByteWriter();
  if (prng.chance(0.1)) {
    beginCommand(w, Op.closeSessions);
    appendClosed(w, SessionKind.connection, tag, prng.chance(0.5));
    return w.take();
  }
  const isDecide = prng.chance(0.3);
  const head = { id: { coordinator: 1, sequence }, flags: PartFlag.replies, mapVersion: 1 };
  if (isDecide) beginDecide(w, head, []);
  else
    beginCommand(
      w,
      prng.chance(0.1) ? Op.endSession : prng.pick([Op.fence, Op.readReply, Op.releaseReplies]),
    );
  tag.write(w);
  if (isDecide) putValue(w, new Uint8Array(prng.below(40)).fill(prng.pick([Tag.ok, Tag.error])));
  return w.take();
}

test('random and damaged requests never throw, and leave replicas and their snapshots equal', () => {
  const options = { limits: { longReplyBytesMax: 256, sessionsMax: 16 } };
  for (let seed = 1; seed <= seedsToPlay(4, 200); seed++) {
    const prng = new Prng(seed);
    const { kv: leader } = new KvDriver(options);
    let follower: Kv = loadedFrom(chunksOf(leader), options);
    for (let index = 1; index <= 200; index++) {
      const timeOf = (at: number): number => NOW_MS + 30_000 * at;
      const requests = Array.from({ length: 12 }, () => {
        const request = randomRequest(prng, timeOf(index - (index % 10)), 1 + (index % 10));
        if (prng.chance(0.2)) request[1 + prng.below(request.length - 1)] = prng.below(256);
        return prng.chance(0.05) ? request.subarray(0, prng.below(request.length)) : request;
      });
      const entry = encodeEntry(timeOf(index), requests);
      leader.apply(index, 1, entry, { onResult: () => undefined });
      follower.apply(index, 1, entry, null);
      if (index % 7 === 0) {
        const chunks = chunksOf(follower);
        follower.close();
        follower = loadedFrom(chunks, options);
      }
      expect(follower.stateHash(), `seed ${seed}, entry ${index}`).toBe(leader.stateHash());
    }
    for (const kv of [leader, follower]) kv.close();
  }
});
