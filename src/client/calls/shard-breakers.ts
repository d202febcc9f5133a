/**
 * A circuit breaker for each shard. While a shard is known to be unavailable, calls to it fail immediately instead of
 * waiting for their deadlines. (connections/link-pool.ts separately avoids nodes that are down or unresponsive.)
 *
 *   closed --a call is slow or times out--> probing --two probes fail--> open --a probe succeeds--> closed
 *
 * Only probes open a breaker, never the application's calls. A probe is a read that needs the shard's leader and
 * doesn't wait behind writes. A probe that times out doesn't count as failed if the shard has responded to other calls
 * in the meantime, or is running a long request. So short deadlines, full memory, heavy load and a locked key don't open
 * a breaker. One slow call triggers probes of all shards, because shards rarely fail alone.
 */
import {
  concatBytes,
  encodeUtf8,
  isLackOfMemory,
  QuorateError,
  type GroupId,
  type MonoMs,
} from '../../foundation/base/index.js';
import { Consistency, OperationKind } from '../../foundation/cache-codec/index.js';
import type { CancelTimer, Clock, Timers } from '../../foundation/ports/index.js';
import type { ClientEvents } from '../client-events.js';
import { NO_SHARD } from '../connections/routing.js';
import type { RequestDispatcher } from '../dispatch/request-dispatcher.js';
import { hashTagOf } from '../keys-and-values.js';
import { Call, type CallWatcher } from './call.js';

/**
 * A call that has no response after this time is slow. This is also the minimum interval between probes of all shards.
 */
const SLOW_MS = 1000;
const FAILURES_TO_OPEN = 2;
/**
 * A probe's timeout is this fraction of the client's deadline. Unless the deadline is very short, this leaves time to
 * notice a slow call and for two probes to fail, so the breaker opens before that call times out.
 */
const PROBE_RATIO = 0.3;
const PROBE_MS_MIN = 500;

export interface ShardBreakersDeps {
  readonly dispatcher: RequestDispatcher;
  readonly events: ClientEvents;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly deadlineMs: number;
}

export class ShardBreakers implements CallWatcher {
  /** The error that calls get, for each open breaker. */
  private readonly open = new Map<GroupId, QuorateError>();
  private readonly probing = new Set<GroupId>();
  /** The shards that have responded to a call since their last probe started. */
  private readonly replying = new Set<GroupId>();
  private probedAt: MonoMs = -Infinity;
  private lastCall: Call<unknown> | null = null;
  private cancelCheck: CancelTimer | null = null;

  constructor(private readonly deps: ShardBreakersDeps) {}

  /** Returns the error for a call that must not be sent, or null if the call may be sent. */
  admit(call: Call<unknown>): QuorateError | null {
    if (this.open.size > 0) {
      // A stale read needs only a reachable node, not a leader.
      const mayPass = call.consistency === Consistency.stale && this.deps.dispatcher.isConnected;
      const rejection = this.open.get(this.shardOf(call.key));
      if (rejection !== undefined) return mayPass ? null : rejection;
    }
    call.watcher = this;
    this.lastCall = call;
    if (this.cancelCheck === null) this.checkLater(call);
    return null;
  }

  onReply({ key, consistency }: Call<unknown>): void {
    if (this.probing.size > 0 && consistency !== Consistency.stale) this.replying.add(this.shardOf(key));
  }

  onLate(call: Call<unknown>): void {
    this.probeAll(call.key);
  }

  close(): void {
    this.cancelCheck?.();
    this.cancelCheck = () => undefined;
    this.open.clear();
  }

  /**
   * Checks after `SLOW_MS` whether this call is still pending. Only one call is checked at a time, so that the other
   * calls don't need a timer.
   */
  private checkLater(call: Call<unknown>): void {
    this.cancelCheck = this.deps.timers.after(SLOW_MS, () => {
      const { lastCall } = this;
      this.cancelCheck = this.lastCall = null;
      if (!call.isSettled) this.probeAll(call.key);
      if (lastCall !== null && lastCall !== call && !lastCall.isSettled) this.checkLater(lastCall);
    });
  }

  /**
   * Probes the key's shard, and the other shards too unless they were just probed. Each probe reads a key that starts
   * with `key`, because the user's permissions may be limited to a key prefix.
   */
  private probeAll(key: Uint8Array): void {
    const { dispatcher, clock } = this.deps;
    const nowMs = clock.monoMs();
    const mayProbeOthers = nowMs - this.probedAt >= SLOW_MS;
    if (mayProbeOthers) this.probedAt = nowMs;
    const others = (mayProbeOthers ? dispatcher.routes.shards : []).map(({ firstSlot }) =>
      concatBytes([key, encodeUtf8(hashTagOf(firstSlot))]),
    );
    for (const probed of [key, ...others]) {
      const shard = this.shardOf(probed);
      if (this.probing.has(shard)) continue;
      this.probing.add(shard);
      this.probe(shard, probed, 0);
    }
  }

  private probe(shard: GroupId, key: Uint8Array, failures: number): void {
    const { dispatcher, deadlineMs } = this.deps;
    const call = new Call(OperationKind.get, key, () => undefined);
    this.replying.delete(shard);
    call.isProbe = call.isForAnyReplica = call.ttlOnly = true;
    call.watcher = { onReply: () => this.onReply(call), onLate: () => undefined };
    call.settleWith(
      () => this.onReplied(shard),
      (error) => {
        // After a split or merge, the key may no longer belong to this shard.
        if (
          !isUnavailable(error) ||
          wasRefused(error) ||
          this.replying.has(shard) ||
          this.shardOf(key) !== shard
        )
          return this.onReplied(shard);
        if (failures + 1 === FAILURES_TO_OPEN) this.onAway(shard, error);
        this.probe(shard, key, failures + 1);
      },
    );
    try {
      dispatcher.submit(call, Math.max(PROBE_MS_MIN, PROBE_RATIO * deadlineMs));
    } catch {
      // The client is closed, overloaded or not logged in. Calls already fail immediately in those cases, without a
      // breaker.
      this.probing.delete(shard);
      this.open.delete(shard);
    }
  }

  private onAway(shard: GroupId, cause: QuorateError): void {
    const what = shard === NO_SHARD ? 'the cluster' : `shard ${shard}`;
    const why = this.deps.dispatcher.isConnected ? cause.message : this.deps.dispatcher.lastFailure;
    const message = `${what} isn't responding (${why}); calls fail immediately until it recovers`;
    const error = new QuorateError('UNAVAILABLE', message, { shard, breaker: 'open' }, { cause });
    this.open.set(shard, error);
    this.deps.events.emit('unavailable', { shard, error });
  }

  private onReplied(shard: GroupId): void {
    this.probing.delete(shard);
    if (this.open.delete(shard)) this.deps.events.emit('available', { shard });
  }

  private shardOf(key: Uint8Array): GroupId {
    return this.deps.dispatcher.routes.shardOfKey(key);
  }
}

/** Whether the call failed because the cluster, or part of it, didn't respond. */
export function isUnavailable(error: unknown): error is QuorateError {
  if (!QuorateError.is(error) || isFull(error) || error.details['lastReason'] === 'QUOTA_EXCEEDED')
    return false;
  return ['UNAVAILABLE', 'LOADING', 'DEADLINE_EXCEEDED', 'OUTCOME_UNKNOWN'].includes(error.code);
}

/** Whether the shard responded, but was busy or had the key locked. */
function wasRefused({ details }: QuorateError): boolean {
  return details['lastReason'] === 'OVERLOADED';
}

/** Whether a write failed because memory, a prefix's limit or the disk is full. */
export function isFull(error: unknown): boolean {
  if (!QuorateError.is(error)) return false;
  const reason = error.details['lastReason'] ?? error.code;
  return isLackOfMemory(reason) || reason === 'PREFIX_FULL' || reason === 'DISK_FULL';
}
