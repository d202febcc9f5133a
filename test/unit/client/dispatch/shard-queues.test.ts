/** The order in which a client sends and retries operations. Tests only the rules, without streams or timers. */
import { describe, expect, it } from 'vitest';
import {
  EMPTY_BYTES,
  encodeUtf8,
  Prng,
  QuorateError,
  type ErrorReason,
} from '../../../../src/foundation/base/index.js';
import { Consistency, OperationKind } from '../../../../src/foundation/cache-codec/index.js';
import type { ClientOperation } from '../../../../src/client/connections/operation.js';
import { NO_INDEX } from '../../../../src/client/dispatch/operation-table.js';
import { Lane, ShardQueues, type ShardQueue } from '../../../../src/client/dispatch/shard-queues.js';
import { BATCH_WAIT_MS } from '../../../../src/client/dispatch/write-batch.js';
import { expectEqual } from '../../../support/expect-equal.js';

type Kind = 'get' | 'set' | 'transaction' | 'clear' | 'scan';

function operation(kind: Kind, key: string, fields: Partial<ClientOperation> = {}): ClientOperation {
  return {
    kind: OperationKind[kind],
    key: encodeUtf8(key),
    value: EMPTY_BYTES,
    expiryKind: 0,
    expiryMs: 0,
    condition: 0,
    keepTtl: false,
    expectedVersion: 0,
    delta: 0,
    withMeta: false,
    consistency: Consistency.linearizable,
    onReply: () => undefined,
    onFailure: () => undefined,
    ...fields,
  };
}

const DEADLINE = 1_000;

/** Streams are represented by strings. Each operation is identified by its name, `KIND KEY`. */
class Client {
  readonly queues: ShardQueues<string>;
  private readonly names = new Map<number, string>();
  private splitSlot = 0;
  now = 0;

  constructor(usesSessions = false) {
    this.queues = new ShardQueues(usesSessions);
    if (usesSessions)
      this.queues.sessions.onGranted({ session: 7, grantedMs: 1, lifetimeMs: 600_000, routingVersion: 0 }, 0);
  }

  call(kind: Kind, key: string, fields: Partial<ClientOperation> = {}): number {
    const pendingIndex = this.queues.add(operation(kind, key, fields), this.now + DEADLINE, null);
    this.names.set(pendingIndex, `${kind} ${key}`);
    return pendingIndex;
  }

  /** Sends all eligible operations to this stream. Returns their names, and the names of those that failed first. */
  send(stream: string): string[] {
    const { queues } = this;
    const sent: string[] = [];
    for (const queue of this.readyQueues()) {
      if (queues.sendableAt(queue, this.now) > this.now || !queues.begin(queue, stream)) continue;
      for (
        let pendingIndex = queues.next(queue);
        pendingIndex !== NO_INDEX;
        pendingIndex = queues.next(queue)
      ) {
        const name = this.names.get(pendingIndex) as string;
        const failure = queues.failureBeforeSending(pendingIndex, this.now);
        if (failure !== null) {
          sent.push(`${name}: ${failure.code}`);
          queues.release(pendingIndex);
          continue;
        }
        expect(queues.enterSession(pendingIndex, this.now)).toBe('done');
        queues.onSent(pendingIndex);
        sent.push(queues.table.isInDoubt(pendingIndex) ? `resolve ${name}` : name);
      }
    }
    return sent;
  }

  private *readyQueues(): Iterable<ShardQueue<string>> {
    while (this.queues.hasReady) yield* this.queues.takeReady();
  }

  /** The client gets a map in which `slot` and all higher slots belong to shard 2, and the rest to shard 1. */
  splitAt(slot: number): void {
    this.splitSlot = slot;
    this.queues.onSlotsMoved();
    this.remap();
  }

  remap(): void {
    this.queues.remap((slot) => (slot < this.splitSlot ? 1 : 2));
  }

  reject(pendingIndex: number, reason: ErrorReason = 'UNAVAILABLE'): QuorateError | null {
    return this.queues.onRejected(pendingIndex, reason, new QuorateError(reason, 'rejected'), this.now);
  }
}

describe('streams', () => {
  it('change only when the queue has no pending operations', () => {
    const client = new Client();
    const first = client.call('set', 'a');
    expect(client.send('one')).toEqual(['set a']);
    client.call('set', 'b');
    expect(client.send('two')).toEqual([]);
    client.queues.release(first);
    expect(client.send('two')).toEqual(['set b']);
  });

  it('deliver results only for their own operations', () => {
    const client = new Client();
    const { queues } = client;
    const pendingIndex = client.call('get', 'a');
    const id = queues.table.idOf(pendingIndex);
    expect(queues.sentOn('one', id)).toBe(NO_INDEX);
    client.send('one');
    expect([queues.sentOn('one', id), queues.sentOn('two', id)]).toEqual([pendingIndex, NO_INDEX]);
    client.reject(pendingIndex);
    client.send('one');
    expect([queues.sentOn('one', id), queues.sentOn('one', queues.table.idOf(pendingIndex))]).toEqual([
      NO_INDEX,
      pendingIndex,
    ]);
  });
});

describe('rejected operations', () => {
  it('wait for in-flight operations, are retried alone, and hold back unsent operations', () => {
    const client = new Client();
    const { queues } = client;
    const [a, b] = [client.call('set', 'a'), client.call('set', 'b')];
    client.send('one');
    expect(client.reject(a)).toBeNull();
    client.call('set', 'c');
    expect(client.send('one')).toEqual([]);
    queues.release(b);
    expect(client.send('one')).toEqual(['set a']);
    client.call('set', 'd');
    expect(client.send('one')).toEqual([]);
    queues.release(a);
    expect(client.send('one')).toEqual(['set c', 'set d']);
  });

  it("wait for their queue's backoff", () => {
    const client = new Client();
    const { queues } = client;
    const pendingIndex = client.call('set', 'a');
    client.send('one');
    client.reject(pendingIndex);
    const queue = queues.queueOf(pendingIndex);
    expect([queues.countRejection(queue), queues.countRejection(queue)]).toEqual([1, 0]);
    queue.pausedUntil = 50;
    expect([queues.sendableAt(queue, 49), queues.sendableAt(queue, 50)]).toEqual([50, 0]);
  });

  it('are not sent again when a later operation on their key was answered', () => {
    const client = new Client();
    const [first, other, second] = [
      client.call('set', 'a'),
      client.call('set', 'b'),
      client.call('get', 'a'),
    ];
    client.send('one');
    client.reject(first);
    client.reject(other);
    client.queues.release(second);
    expect(client.send('one')).toEqual(['set a: UNAVAILABLE', 'set b']);
  });

  // The last operation is answered, and all earlier ones are rejected. A transaction is named by its keys.
  it.for([
    ['set b, set c, transaction ab', 'set b: UNAVAILABLE, set c'],
    ['transaction ab, transaction ac, get b', 'transaction a: UNAVAILABLE, transaction a'],
    ['transaction ab, transaction ad, transaction cb', 'transaction a: UNAVAILABLE, transaction a'],
    ['set a, get a, clear x', 'set a: UNAVAILABLE, get a'],
    ['clear x, set a', 'clear x: UNAVAILABLE'],
  ] as const)('consider all keys of a transaction or a clear: %s', ([calls, repeated]) => {
    const client = new Client();
    const indexes = calls.split(', ').map((call) => {
      const [kind, [key, ...others]] = call.split(' ') as [Kind, string];
      return client.call(kind, key as string, { otherKeys: others.map(encodeUtf8) });
    });
    client.send('one');
    const last = indexes.pop() as number;
    for (const pendingIndex of indexes) client.reject(pendingIndex);
    client.queues.release(last);
    expect(client.send('one').join(', ')).toBe(repeated);
  });

  it('are found behind a transaction that was superseded on another key, and not by an earlier one', () => {
    const client = new Client();
    const withB = { otherKeys: [encodeUtf8('b')] };
    const rejected = [client.call('set', 'a'), client.call('transaction', 'a', withB)];
    const replied = [
      client.call('get', 'b'),
      client.call('get', 'a'),
      client.call('transaction', 'c', withB),
    ];
    rejected.push(client.call('set', 'b'), client.call('transaction', 'd', withB));
    client.send('one');
    for (const pendingIndex of rejected) client.reject(pendingIndex);
    for (const pendingIndex of replied) client.queues.release(pendingIndex);
    expect(client.send('one')).toEqual([
      'set a: UNAVAILABLE',
      'transaction a: UNAVAILABLE',
      'set b',
      'transaction d',
    ]);
  });

  it('fail when a retry cannot help', () => {
    const client = new Client();
    const pendingIndex = client.call('set', 'a');
    client.send('one');
    expect(client.reject(pendingIndex, 'TOO_LARGE')).toMatchObject({ code: 'TOO_LARGE' });
  });

  it('fail when their deadline has passed', () => {
    const client = new Client();
    client.call('set', 'a');
    client.now = DEADLINE;
    expect(client.send('one')).toEqual(['set a: DEADLINE_EXCEEDED']);
  });
});

describe('lost operations', () => {
  it('are retried if they are reads, but not if they are writes without a session', () => {
    const client = new Client();
    const [write, read] = [client.call('set', 'a'), client.call('get', 'a')];
    client.send('one');
    const { queues } = client;
    expect(queues.mayRepeatSent(queues.queueOf(read))).toBe(false);
    expect([queues.onLost(read, 'one', 'gone'), queues.onLost(write, 'one', 'gone')]).toEqual([true, false]);
    queues.release(write);
    expect(client.send('two')).toEqual(['get a']);
  });

  it('are looked up, and keep their sequence numbers until none is in doubt', () => {
    const client = new Client(true);
    const { queues } = client;
    const [rejected, lost, applied] = ['a', 'a', 'b'].map((key) => client.call('set', key)) as [
      number,
      number,
      number,
    ];
    client.send('one');
    client.reject(rejected);
    for (const pendingIndex of [lost, applied]) expect(queues.onLost(pendingIndex, 'one', 'gone')).toBe(true);
    expect(client.send('two')).toEqual(['resolve set a', 'resolve set b']);
    expect([queues.table.sequenceOf(lost), queues.lowestPendingOf(lost)]).toEqual([2, 1]);
    expect([client.reject(lost, 'NOT_APPLIED'), client.reject(applied, 'QUOTA_EXCEEDED')]).toEqual([
      null,
      null,
    ]);
    expect(client.send('two')).toEqual(['resolve set b']);
    expect(queues.lowestPendingOf(applied)).toBe(1);
    queues.release(applied);
    expect(client.send('two')).toEqual(['set a', 'set a']);
    expect([queues.table.sequenceOf(lost), queues.lowestPendingOf(lost)]).toEqual([5, 4]);
  });

  it('make the reads behind them run again', () => {
    const client = new Client(true);
    const [first, before, write, after] = [
      client.call('set', 'a'),
      client.call('get', 'a'),
      client.call('set', 'a'),
      client.call('get', 'a'),
    ];
    client.send('one');
    client.queues.release(first);
    client.reject(write, 'OUTCOME_UNKNOWN');
    expect([before, after].map((read) => client.queues.repeatsRead(read))).toEqual([false, true]);
    client.queues.release(before);
    client.send('one');
    client.reject(write, 'NOT_APPLIED');
    expect(client.send('one')).toEqual(['set a', 'get a']);
    expect(client.queues.repeatsRead(after)).toBe(false);
  });
});

describe('an independent read', () => {
  const laneOf = (client: Client, pendingIndex: number): Lane => client.queues.queueOf(pendingIndex).lane;

  it('is one that no pending write can affect', () => {
    const client = new Client();
    const write = client.call('transaction', 'a', { otherKeys: [encodeUtf8('b')], listsAllKeys: true });
    const lanes = (): Lane[] => ['a', 'b', 'c'].map((key) => laneOf(client, client.call('get', key)));
    expect(lanes()).toEqual([Lane.main, Lane.main, Lane.reads]);
    const unknown = client.call('transaction', 'x');
    client.queues.release(write);
    expect(lanes()).toEqual([Lane.main, Lane.main, Lane.main]);
    client.queues.release(unknown);
    expect(lanes()).toEqual([Lane.reads, Lane.reads, Lane.reads]);
  });

  it('is sent while writes wait for a retry', () => {
    const client = new Client();
    const [rejected] = [client.call('set', 'a'), client.call('set', 'b')];
    client.send('one');
    client.reject(rejected);
    for (const key of ['a', 'c']) client.call('get', key);
    expect(client.send('one')).toEqual(['get c']);
  });

  it.each(['set', 'transaction'] as const)(
    'stops the writes at a %s that could change its result',
    (kind) => {
      const client = new Client();
      const read = client.call('get', 'a');
      client.call('set', 'b');
      client.call(kind, kind === 'set' ? 'a' : 'x');
      client.call('set', 'c');
      expect(client.send('one')).toEqual(['get a', 'set b']);
      client.queues.release(read);
      expect(client.send('one')).toEqual([kind === 'set' ? 'set a' : 'transaction x', 'set c']);
    },
  );

  it('holds back only the writes to its key once it waits for a lock', () => {
    const client = new Client();
    const read = client.call('get', 'a');
    for (const key of ['a', 'b']) client.call('set', key);
    client.send('one');
    client.reject(read, 'OVERLOADED');
    expect(client.send('one').sort()).toEqual(['get a', 'set b']);
    client.queues.release(read);
    expect(client.send('one')).toEqual(['set a']);
  });

  it.each([false, true])('waits for an earlier read in the log, unless a write follows: %s', (isFollowed) => {
    const client = new Client();
    const [write, inLog] = [client.call('set', 'a'), client.call('get', 'a')];
    client.send('one');
    client.queues.release(write);
    const reads = ['a', 'a', 'b'].map((key) => client.call('get', key));
    expect(client.send('one')).toEqual(['get b']);
    if (isFollowed) client.call('set', 'a');
    else client.queues.release(inLog);
    expect(client.send('one')).toEqual(['get a', 'get a', ...(isFollowed ? ['set a'] : [])]);
    expect(laneOf(client, reads[1] as number)).toBe(isFollowed ? Lane.main : Lane.reads);
  });
});

describe('the writes of a client that mostly reads', () => {
  /** Returns a client with this many independent reads in flight, on the keys r0, r1 and so on. */
  function reading(count: number): { client: Client; reads: number[] } {
    const client = new Client();
    const reads = Array.from({ length: count }, (_, i) => client.call('get', `r${i}`));
    expect(client.send('one')).toHaveLength(count);
    return { client, reads };
  }

  it('wait for the next result of a read, and hold up no read', () => {
    const { client, reads } = reading(20);
    client.call('set', 'a');
    client.call('set', 'b');
    client.call('get', 'c');
    expect(client.send('one')).toEqual(['get c']);
    client.queues.release(reads[0] as number);
    client.call('set', 'd');
    expect(client.send('one')).toEqual(['set a', 'set b', 'set d']);
  });

  it("don't wait if there is only one, and later ones wait for its result", () => {
    const { client, reads } = reading(20);
    const first = client.call('set', 'a');
    expect(client.send('one')).toEqual(['set a']);
    client.call('set', 'b');
    expect(client.send('one')).toEqual([]);
    client.queues.release(reads[0] as number);
    client.call('set', 'c');
    expect(client.send('one')).toEqual([]);
    client.queues.release(first);
    expect(client.send('one')).toEqual(['set b', 'set c']);
  });

  it('wait for a limited time, and only once, also if they then have to wait for a read of their key', () => {
    const { client, reads } = reading(20);
    const queue = client.queues.queueOf(client.call('set', 'a'));
    client.call('set', 'r0');
    client.call('set', 'b');
    expect(client.send('one')).toEqual([]);
    expect(client.queues.sendableAt(queue, BATCH_WAIT_MS / 2)).toBe(BATCH_WAIT_MS);
    client.now = BATCH_WAIT_MS;
    client.queues.wakeAll();
    expect(client.send('one')).toEqual(['set a']);
    client.queues.release(reads[0] as number);
    expect(client.send('one')).toEqual(['set r0', 'set b']);
    client.call('set', 'c');
    expect(client.send('one')).toEqual([]);
  });

  it('stop waiting once the reads no longer outnumber them four times', () => {
    const { client } = reading(8);
    client.call('set', 'a');
    client.call('set', 'b');
    expect(client.send('one')).toEqual([]);
    client.call('set', 'c');
    expect(client.send('one')).toEqual(['set a', 'set b', 'set c']);
  });
});

describe('an operation that waits for a lock', () => {
  it('holds back only the operations on its keys, and on the keys of those', () => {
    const client = new Client(true);
    const { queues } = client;
    const [locked, behind] = [client.call('set', 'a'), client.call('set', 'a')];
    client.send('one');
    const session = queues.table.sessionOf(locked);
    for (const pendingIndex of [locked, behind]) client.reject(pendingIndex, 'OVERLOADED');
    client.call('transaction', 'b', { otherKeys: [encodeUtf8('a')] });
    client.call('get', 'b');
    const free = client.call('set', 'c');
    expect(client.send('one').sort()).toEqual(['set a', 'set c']);
    expect(queues.table.sessionOf(locked)).not.toBe(session);
    queues.release(free);
    client.reject(locked, 'OVERLOADED');
    client.call('scan', 'x');
    expect(client.send('one')).toEqual(['set a']);
    queues.release(locked);
    expect(client.send('one').sort()).toEqual(['get b', 'scan x', 'set a', 'transaction b']);
  });

  it('stays behind an earlier operation on its key', () => {
    const client = new Client(true);
    const [first, second] = [client.call('set', 'a'), client.call('transaction', 'a')];
    client.send('one');
    client.reject(first);
    client.reject(second, 'OVERLOADED');
    expect(client.send('one')).toEqual(['set a', 'transaction a']);
    expect(client.queues.queueOf(second).lane).toBe(Lane.main);
  });
});

describe('an operation with keys in several shards', () => {
  const onBoth = { otherKeys: [encodeUtf8('b')] };

  it('runs after the earlier operations on its keys, and holds back only the later ones on them', () => {
    const client = new Client(true);
    client.splitAt(8192);
    const earlier = [client.call('set', 'a'), client.call('get', 'b')];
    const across = client.call('transaction', 'a', onBoth);
    for (const key of ['a', 'b', 'b', 'c']) client.call('set', key);
    expect(client.send('one').sort()).toEqual(['get b', 'set a', 'set c']);
    const sentAfter = (pendingIndex: number): string[] => (
      client.queues.release(pendingIndex),
      client.send('one')
    );
    expect(earlier.map(sentAfter)).toEqual([[], ['transaction a']]);
    expect(sentAfter(across).sort()).toEqual(['set a', 'set b', 'set b']);
  });

  it("doesn't wait for other reads if it only reads", () => {
    const client = new Client(true);
    client.splitAt(8192);
    const reads = [client.call('get', 'a', onBoth), client.call('get', 'a', onBoth), client.call('get', 'b')];
    client.call('set', 'b');
    expect(client.send('one').sort()).toEqual(['get a', 'get a', 'get b']);
    const sent = reads.reverse().map((read) => (client.queues.release(read), client.send('one')));
    expect(sent).toEqual([[], [], ['set b']]);
  });

  it.each(['a split', 'its node'])('keeps its place if %s shows that late', (cause) => {
    const client = new Client(true);
    client.splitAt(16_384);
    const [across, later] = [client.call('transaction', 'a', onBoth), client.call('set', 'b')];
    client.send('one');
    client.reject(across, cause === 'a split' ? 'STALE_MAP' : 'SEVERAL_SHARDS');
    client.reject(later, 'NOT_APPLIED');
    if (cause === 'a split') client.splitAt(8192);
    expect([client.send('one'), client.queues.queueOf(across).lane]).toEqual([
      ['transaction a'],
      Lane.across,
    ]);
    client.queues.release(across);
    expect(client.send('one')).toEqual(['set b']);
  });
});

describe('any-replica reads', () => {
  it('have their own queue, and go to the leader when the replica is behind', () => {
    const client = new Client();
    const { queues } = client;
    const write = client.call('set', 'a');
    const read = client.call('get', 'a', { consistency: Consistency.stale });
    const [leaderQueue, queue] = [queues.queueOf(write), queues.queueOf(read)];
    expect([queue.main, leaderQueue.others[Lane.replica]]).toEqual([leaderQueue, queue]);
    client.send('one');
    expect(client.reject(read, 'TOO_STALE')).toBeNull();
    expect(queues.queueOf(read)).toBe(leaderQueue.others[Lane.reads]);
    queues.release(write);
    queues.onSlotsMoved();
    queues.remap(() => 5);
    expect([queues.queueOf(read).shard, queues.queueOf(read).lane]).toEqual([5, Lane.reads]);
    expect(client.send('one')).toEqual(['get a']);
  });

  it("don't hold up the shard's writes when they go to the leader", () => {
    const client = new Client();
    for (const key of ['a', 'b', 'c']) {
      const read = client.call('get', key, { consistency: Consistency.stale });
      client.send('one');
      client.reject(read, 'TOO_STALE');
      client.call('set', key);
      // The earlier rounds are still in flight.
      expect(client.send('one')).toEqual([`get ${key}`, `set ${key}`]);
    }
  });

  it("don't wait for the shard's writes when they go to the leader", () => {
    const client = new Client();
    const [write] = [client.call('set', 'a'), client.call('set', 'b')];
    const read = client.call('get', 'c', { consistency: Consistency.stale });
    client.send('one');
    client.reject(write);
    client.reject(read, 'TOO_STALE');
    expect(client.send('one')).toEqual(['get c']);
  });

  it("don't block a rejected clear when they go to the leader", () => {
    const client = new Client();
    const read = client.call('get', 'a', { consistency: Consistency.stale });
    const clear = client.call('clear', 'c', { barrier: client.queues.raiseBarrier() });
    expect(client.send('one')).toEqual(['get a', 'clear c']);
    client.reject(clear, 'NOT_LEADER');
    client.reject(read, 'TOO_STALE');
    expect(client.send('two')).toEqual(['get a']);
    client.queues.release(read);
    expect(client.send('two')).toEqual(['clear c']);
  });

  it("don't supersede an earlier write when they go to the leader", () => {
    const client = new Client();
    const write = client.call('set', 'a');
    const read = client.call('get', 'a', { consistency: Consistency.stale });
    client.send('one');
    client.reject(read, 'TOO_STALE');
    expect(client.send('one')).toEqual(['get a']);
    // A deposed leader still serves such a read.
    client.reject(write, 'NOT_LEADER');
    client.queues.release(read);
    expect(client.send('two')).toEqual(['set a']);
  });
});

describe('slots that move', () => {
  it('move queued operations in order, once all sent operations are answered', () => {
    const client = new Client();
    const { queues } = client;
    const first = client.call('set', 'a');
    client.send('one');
    queues.onSlotsMoved();
    const second = client.call('set', 'a');
    queues.remap(() => 5);
    expect(client.send('one')).toEqual([]);
    expect(queues.queueOf(second).shard).not.toBe(5);
    queues.release(first);
    queues.remap(() => 5);
    expect(queues.queueOf(second).shard).toBe(5);
    expect(client.send('two')).toEqual(['set a']);
  });

  // The slots of the keys: b 3,300; c 7,365; a 15,495.
  it('have in-doubt writes resolved by the old shard, and forward only those that it has not applied', () => {
    const client = new Client(true);
    const { queues } = client;
    client.splitAt(16_384);
    const [applied, lost] = [client.call('set', 'a'), client.call('set', 'c')];
    client.send('one');
    const sequence = queues.table.sequenceOf(lost);
    for (const pendingIndex of [applied, lost]) queues.onLost(pendingIndex, 'one', 'gone');
    const later = client.call('get', 'a');
    client.splitAt(5000);
    expect(client.send('one')).toEqual(['resolve set a', 'resolve set c']);
    queues.release(applied);
    // Only a response from the shard itself resolves the doubt.
    expect(client.reject(lost, 'STALE_MAP')).toBeNull();
    client.remap();
    expect([client.send('one'), queues.queueOf(later).shard]).toEqual([['resolve set c'], 1]);
    expect(client.reject(lost, 'NOT_APPLIED')).toBeNull();
    client.remap();
    expect([client.send('two'), queues.queueOf(lost).shard]).toEqual([['set c'], 2]);
    expect(queues.table.sequenceOf(lost)).toBeGreaterThan(sequence);
    queues.release(lost);
    expect(client.send('two')).toEqual(['get a']);
  });

  it('do not wait for a shard that loses no slots', () => {
    const client = new Client();
    client.splitAt(8192);
    client.call('set', 'b');
    client.send('one');
    client.splitAt(16_000);
    expect(client.queues.queueOf(client.call('set', 'a')).shard).toBe(1);
  });

  it('leave no queues behind', () => {
    const { queues } = new Client();
    for (let shard = 1; shard < 100; shard++) {
      queues.onSlotsMoved();
      queues.remap(() => shard);
    }
    expect([...queues].length).toBe(3);
  });
});

it.each(['clear', 'scan'] as const)(
  'a %s does not overtake writes that are about to join its queue',
  (kind) => {
    const client = new Client();
    client.splitAt(8192);
    const first = client.call('set', 'a');
    expect(client.send('one')).toEqual(['set a']);
    // A merge moves key a into the shard of key b.
    client.splitAt(16_384);
    client.call('set', 'a');
    client.call('transaction', 'b', { otherKeys: [encodeUtf8('c')] });
    client.call(kind, 'b');
    expect(client.send('one')).toEqual(['transaction b']);
    client.queues.release(first);
    client.remap();
    expect(client.send('one')).toEqual(['set a', `${kind} b`]);
  },
);

it('a transaction does not overtake writes that are about to join its queue', () => {
  const client = new Client();
  client.splitAt(8192);
  const first = client.call('set', 'a');
  client.send('one');
  client.splitAt(16_384);
  const second = client.call('set', 'a');
  client.call('transaction', 'b', { otherKeys: [encodeUtf8('a')] });
  expect(client.send('one')).toEqual([]);
  client.queues.release(first);
  client.remap();
  expect(client.send('one')).toEqual(['set a']);
  client.queues.release(second);
  expect(client.send('one')).toEqual(['transaction b']);
});

it('a barrier holds back later operations, and waits for the replies to earlier ones in all queues', () => {
  const client = new Client();
  client.splitAt(8192);
  const earlier = client.call('set', 'a');
  const barrier = client.queues.raiseBarrier();
  client.call('set', 'b');
  client.call('clear', 'c', { barrier });
  expect(client.send('one')).toEqual(['set a']);
  client.reject(earlier, 'STALE_MAP');
  expect(client.send('one')).toEqual(['set a']);
  client.queues.release(earlier);
  expect(client.send('one')).toEqual(['clear c']);
  client.queues.lowerBarrier(barrier);
  expect(client.send('one')).toEqual(['set b']);
});

interface InFlight {
  readonly pendingIndex: number;
  readonly id: number;
  readonly call: number;
  readonly sequence: number;
  readonly lowest: number;
  readonly previous: number;
  readonly isResolve: boolean;
}

/** One shard with the rules of a session, and nodes that link each write to the one before it. */
class RandomRun {
  private readonly client = new Client(true);
  private readonly wires = new Map<string, InFlight[]>([
    ['one', []],
    ['two', []],
  ]);
  /** Operations from a broken stream, which may still arrive. */
  private readonly stray: InFlight[] = [];
  private readonly callOfIndex = new Map<number, number>();
  private readonly keyOfCall: string[] = [];
  /** Whether each write with a stored reply has run. */
  private readonly stored = new Map<number, boolean>();
  private readonly latest = new Map<string, number>();
  private lowest = 0;
  readonly order: number[] = [];
  readonly succeeded = new Set<number>();
  private failed = 0;

  constructor(private readonly prng: Prng) {}

  run(steps: number): void {
    for (let step = 0; step < steps; step++) this.step(step < steps * 0.4);
    expect([this.succeeded.size, this.failed]).toEqual([this.keyOfCall.length, 0]);
    expect(this.client.queues.table.count).toBe(0);
  }

  ofKey(key: string): number[] {
    return this.order.filter((call) => this.keyOfCall[call] === key);
  }

  private step(isBusy: boolean): void {
    const { prng, client } = this;
    if (isBusy && prng.chance(0.4)) {
      const key = `k${prng.below(3)}`;
      this.callOfIndex.set(client.call('set', key), this.keyOfCall.push(key) - 1);
    }
    client.now++;
    client.queues.wakeAll();
    for (const queue of client.queues.takeReady()) this.send(queue, prng.pick(['one', 'two']));
    for (const [stream, wire] of this.wires) {
      if (isBusy && prng.chance(0.03)) this.lose(stream, wire);
      else if (wire.length > 0 && prng.chance(0.6)) this.reply(stream, wire.shift() as InFlight, isBusy);
    }
    if (this.stray.length > 0 && prng.chance(0.2)) this.apply(this.stray.shift() as InFlight);
  }

  private send(queue: ShardQueue<string>, stream: string): void {
    const { queues, now } = this.client;
    if (queues.sendableAt(queue, now) > now || !queues.begin(queue, stream)) return;
    for (
      let pendingIndex = queues.next(queue);
      pendingIndex !== NO_INDEX;
      pendingIndex = queues.next(queue)
    ) {
      if (queues.failureBeforeSending(pendingIndex, now) !== null) {
        queues.release(pendingIndex);
        this.failed++;
        continue;
      }
      queues.enterSession(pendingIndex, now);
      queues.onSent(pendingIndex);
      const { table } = queues;
      const call = this.callOfIndex.get(pendingIndex) as number;
      const wire = this.wires.get(stream) as InFlight[];
      const isResolve = table.isInDoubt(pendingIndex);
      const previous = this.latest.get(stream) ?? 0;
      if (!isResolve) this.latest.set(stream, table.sequenceOf(pendingIndex));
      wire.push({
        isResolve,
        previous,
        lowest: queues.lowestPendingOf(pendingIndex),
        pendingIndex,
        id: table.idOf(pendingIndex),
        call,
        sequence: table.sequenceOf(pendingIndex),
      });
    }
  }

  /** Returns whether the write has run. */
  private apply({ call, sequence, lowest, previous, isResolve }: InFlight): boolean {
    const { stored } = this;
    this.lowest = Math.max(this.lowest, lowest);
    if (sequence < this.lowest || stored.has(sequence)) return stored.get(sequence) === true;
    if (!isResolve && previous >= this.lowest && stored.get(previous) !== true) return false;
    stored.set(sequence, !isResolve);
    if (!isResolve) this.order.push(call);
    return !isResolve;
  }

  private reply(stream: string, inFlight: InFlight, mayReject: boolean): void {
    const { queues } = this.client;
    if (queues.sentOn(stream, inFlight.id) !== inFlight.pendingIndex) throw new Error('a result for nobody');
    if (mayReject && this.prng.chance(0.3)) {
      expectEqual(this.client.reject(inFlight.pendingIndex), null);
      return;
    }
    if (!this.apply(inFlight))
      return expectEqual(this.client.reject(inFlight.pendingIndex, 'NOT_APPLIED'), null);
    this.succeeded.add(inFlight.call);
    queues.release(inFlight.pendingIndex);
  }

  private lose(stream: string, wire: InFlight[]): void {
    for (const inFlight of wire.splice(0)) {
      this.stray.push(inFlight);
      expectEqual(this.client.queues.onLost(inFlight.pendingIndex, stream, 'gone'), true);
    }
  }
}

describe('under random rejections and losses', () => {
  it('each write to a key succeeds, and takes effect once, in call order', () => {
    let succeeded = 0;
    for (let seed = 1; seed <= 200; seed++) {
      const run = new RandomRun(new Prng(seed));
      run.run(800);
      succeeded += run.succeeded.size;
      for (const key of ['k0', 'k1', 'k2']) {
        const order = run.ofKey(key);
        if (order.some((call, i) => i > 0 && call <= (order[i - 1] as number))) {
          throw new Error(`seed ${seed}: ${key} took effect as ${order.join(' ')}`);
        }
      }
    }
    expect(succeeded).toBeGreaterThan(10_000);
  });
});
