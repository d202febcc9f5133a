/**
 * Random calls, responses, cancellations and maps for the SDK's queues. A queue sends only when it has been marked as ready, so
 * a lost wake-up leaves calls pending.
 */
import assert from 'node:assert/strict';
import { test } from 'vitest';
import {
  EMPTY_BYTES,
  encodeUtf8,
  NO_PLACEMENTS,
  Prng,
  QuorateError,
  type ErrorReason,
} from '../../src/foundation/base/index.js';
import {
  hasUnknownKeys,
  isRead,
  orderedKeysOf,
  type ClientOperation,
} from '../../src/client/connections/operation.js';
import { NO_INDEX, Place } from '../../src/client/dispatch/operation-table.js';
import { isUnordered, Lane, ShardQueues } from '../../src/client/dispatch/shard-queues.js';
import { Consistency, OperationKind } from '../../src/foundation/cache-codec/index.js';

const KEYS = ['a', 'b', 'c', 'd'].map((key) => encodeUtf8(key));
const SLOTS = KEYS.map((key) => NO_PLACEMENTS.slotOf(0, key));
const REJECTIONS: readonly ErrorReason[] = ['OVERLOADED', 'OVERLOADED', 'NOT_LEADER', 'OUTCOME_UNKNOWN'];

class Run {
  readonly queues = new ShardQueues<string>(true);
  /** In call order. */
  readonly pending = new Map<number, ClientOperation>();
  private readonly history: string[] = [];
  private shards = [1, 1, 1, 1];
  private barrier = 0;

  constructor(private readonly prng: Prng) {
    this.queues.sessions.onGranted({ session: 7, grantedMs: 1, lifetimeMs: 600_000, routingVersion: 0 }, 0);
  }

  step(): void {
    const { prng } = this;
    const roll = prng.pick([0, 0, 0, 0, 1, 1, 2, 2, 2, 3]);
    if (roll === 0) this.call();
    else if (roll === 1) this.send();
    else if (roll === 2) this.respond(prng.chance(0.3));
    else if (prng.chance(0.03)) this.changeMap();
    else if (prng.chance(0.3) && this.pending.size > 0) this.end(prng.pick([...this.pending.keys()]));
  }

  drain(): void {
    do this.send();
    while (this.respond(false));
    this.check(this.pending.size === 0, `${[...this.pending.keys()].join(', ')} never ended`);
    for (const queue of this.queues)
      this.check(queue.unknownWrites === 0 && queue.sentWrites === 0, 'a counter has leaked');
    this.history.length = 0;
  }

  private check(holds: boolean, problem: string): void {
    if (!holds) assert.fail(`${problem}\n${this.history.join('; ')}`);
  }

  private call(): void {
    const { prng, queues } = this;
    const [key, other] = [prng.pick(KEYS), prng.pick(KEYS)];
    const kind = OperationKind.call;
    const forms: Record<string, Partial<ClientOperation>> = {
      get: {},
      set: { kind: OperationKind.set },
      mget: { kind, isReadCommand: true, otherKeys: [other], listsAllKeys: true },
      mset: { kind, otherKeys: [other], listsAllKeys: true },
      eval: { kind },
      evalRo: { kind, isReadCommand: true },
      stale: { consistency: Consistency.stale },
      scan: { kind: OperationKind.scan },
      clear: { kind: OperationKind.clear },
    };
    const name = prng.pick(prng.chance(0.8) ? ['get', 'get', 'set', 'mget', 'mset'] : Object.keys(forms));
    if (name === 'clear' && this.barrier !== 0) return;
    const barrier = name === 'clear' ? (this.barrier = queues.raiseBarrier()) : 0;
    const operation = {
      kind: OperationKind.get,
      key,
      value: EMPTY_BYTES,
      consistency: Consistency.linearizable,
      barrier,
      ...forms[name],
    } as ClientOperation;
    const at = queues.add(operation, Infinity, null);
    this.pending.set(at, operation);
    this.history.push(
      `${at} = ${name} ${orderedKeysOf(operation)
        .map((each) => KEYS.indexOf(each))
        .join()}`,
    );
  }

  private changeMap(): void {
    this.shards = this.shards.map(() => this.prng.pick([1, 1, 2]));
    this.history.push(`map ${this.shards.join()}`);
    this.queues.onSlotsMoved();
  }

  private send(): void {
    const { queues } = this;
    while (queues.hasReady) {
      queues.remap((slot) => this.shards[SLOTS.indexOf(slot)] ?? 1);
      for (const queue of queues.takeReady()) {
        if (queues.sendableAt(queue, 0) > 0 || !queues.begin(queue, 'stream')) continue;
        for (let at = queues.next(queue); at !== NO_INDEX; at = queues.next(queue)) {
          if (queues.failureBeforeSending(at, 0) !== null) this.end(at);
          else if (queues.enterSession(at, 0) !== 'done') break;
          else {
            this.history.push(`send ${at} in lane ${queue.lane} of shard ${queue.shard}`);
            if (!queues.table.isInDoubt(at)) this.checkOrder(at);
            queues.onSent(at);
          }
        }
      }
    }
  }

  /** The earlier calls that it depends on have ended, or the node keeps it behind them. */
  private checkOrder(at: number): void {
    const { queues } = this;
    const operation = queues.table.operation(at);
    const queue = queues.queueOf(at);
    for (const [earlierAt, earlier] of this.pending) {
      if (earlierAt === at) return;
      const other = queues.queueOf(earlierAt);
      if (other === queue && !isUnordered(queue) && queues.table.placeOf(earlierAt) === Place.sent) continue;
      const sharesKey = orderedKeysOf(earlier).some((key) => orderedKeysOf(operation).includes(key));
      const hasWrite = !isRead(operation) || !isRead(earlier);
      const isScript = hasUnknownKeys(operation) && !isRead(operation);
      const isNew = queues.table.rejectionOf(at) === null;
      const passesRead = isNew && queue.lane === Lane.main && other === queue.others[Lane.reads];
      const mustFollow = (sharesKey && hasWrite) || (passesRead && isScript);
      this.check(!mustFollow, `${at} overtook ${earlierAt}`);
    }
  }

  /** Returns false if nothing is in flight. */
  private respond(rejects: boolean): boolean {
    const { queues, prng } = this;
    const busy = [...queues].filter(({ sent }) => sent.count > 0);
    if (busy.length === 0) return false;
    const queue = prng.pick(busy);
    const at = prng.chance(0.8) ? queue.sent.first : queue.sent.last;
    if (queues.repeatsRead(at)) return this.history.push(`repeat ${at}`) > 0;
    if (rejects || queues.table.isInDoubt(at)) {
      const usual = queue.lane === Lane.replica ? 'TOO_STALE' : prng.pick(REJECTIONS);
      const reason = queues.table.isInDoubt(at) ? 'NOT_APPLIED' : usual;
      this.history.push(`reject ${at} with ${reason}`);
      if (queues.onRejected(at, reason, new QuorateError(reason, ''), 0) === null) return true;
    }
    this.end(at);
    return true;
  }

  private end(at: number): void {
    this.history.push(`end ${at}`);
    this.pending.delete(at);
    if (!this.queues.release(at).barrier) return;
    this.queues.lowerBarrier(this.barrier);
    this.barrier = 0;
  }
}

test.each([1, 2, 3])(
  'A3 every call ends, and none overtakes one that it depends on, with seed %i',
  (seed) => {
    const run = new Run(new Prng(seed));
    for (let round = 0; round < 500; round++) {
      for (let i = 0; i < 60; i++) run.step();
      run.drain();
    }
  },
);
