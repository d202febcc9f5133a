/**
 * What a Pipeline stream adds to the writes of a client that sets `RequestHeader.order`
 * (docs/design/clients.md#order-and-retries). It links each write to the one before it, makes the result of
 * each `resolve` final, and closes the sessions of blocking calls.
 */
import { ByteWriter, ERROR_REASONS, reasonFromNumber, SLOT_COUNT } from '../../../foundation/base/index.js';
import { isReadKind, Order, type PipelineRequestReader } from '../../../foundation/cache-codec/index.js';
import type { CommandGateway, Home } from '../../gateway/port.js';
import { readRequeueResult } from '../../../shard/kv/index.js';
import { KvError, putFailed, SEQUENCE_MAX, SessionKind, Tag } from '../../../shard/protocol/index.js';
import { STREAM_BLOCKING_CALLS_MAX } from './limits.js';
import { SESSION_ACROSS_SHARDS, type Rejection } from './operation.js';
import type { OperationRequest } from './unary-operation.js';

const NOT_APPLIED = Uint8Array.of(Tag.error, KvError.notApplied);
const INCOMPLETE = Uint8Array.of(Tag.error, KvError.replyDropped);
const NO_LOOKUP: Rejection = { reason: 'OUTCOME_UNKNOWN', message: 'the outcome could not be looked up' };
/** The stored errors after which a write is sent again. A `resolve` never gets them itself. */
const TEMPORARY: readonly number[] = [
  KvError.notApplied,
  KvError.outOfMemory,
  KvError.shardFull,
  KvError.shareExceeded,
  KvError.lowMemory,
  KvError.shardBusy,
  KvError.scriptMissing,
  KvError.transactionsFull,
];

/**
 * What a `resolve` is answered with if its write didn't run, unless that is `NOT_APPLIED`. This node can't show the result of
 * a write that it rejects, except for `SESSION_ACROSS_SHARDS`. A `requeue` needs no permission, and gets a stored reply if it
 * reuses a sequence number, so it shows only a count.
 */
type Lookup = Rejection | 'requeue' | null;

export class SessionOrder {
  /** By shard. */
  private readonly latest = new Map<number, { session: number; sequence: number }>();
  /** By token. */
  private readonly lookups = new Map<number, Lookup>();
  /** The sessions of the blocking calls that the client hasn't confirmed or canceled, by operation ID. */
  private readonly calls = new Map<number, Home>();

  constructor(private readonly onRequeued: () => void) {}

  /**
   * Call this for each write that is submitted, or that its client will send again. Returns the sequence number of the
   * write that it must not overtake, or 0.
   */
  link({ header, shard, sequence, isResolve }: PipelineRequestReader): number {
    if (header.order !== Order.strict || sequence === 0 || isResolve) return 0;
    const latest = this.latest.get(shard);
    if (latest === undefined) {
      // Only a client that invents shards has this many.
      if (this.latest.size >= 2 * SLOT_COUNT) this.latest.clear();
      this.latest.set(shard, { session: header.session, sequence });
      return 0;
    }
    const previous = latest.session === header.session && latest.sequence < sequence ? latest.sequence : 0;
    latest.session = header.session;
    latest.sequence = sequence;
    return previous;
  }

  onBlockingCall(id: number, home: Home): void {
    if (this.calls.size < 2 * STREAM_BLOCKING_CALLS_MAX) this.calls.set(id, home);
  }

  /** The client has the call's result. A canceled call's session stays, because the client may still look it up. */
  onCallEnded(id: number, isConfirmed: boolean, { connections }: CommandGateway): void {
    const home = this.calls.get(id);
    this.calls.delete(id);
    if (home === undefined || !isConfirmed) return;
    for (const shard of home.call?.used ?? [])
      connections.closer.close(shard, SessionKind.client, home, true);
  }

  onLookup(token: number, lookup: Lookup): void {
    this.lookups.set(token, lookup);
  }

  /** Returns the result that replaces this one, or null. */
  replacementOf(token: number, bytes: Uint8Array, start: number): Uint8Array | null {
    const lookup = this.lookups.size === 0 ? undefined : this.lookups.get(token);
    if (lookup === undefined) return null;
    this.lookups.delete(token);
    const [tag, code = 0] = bytes.subarray(start, start + 2);
    if (lookup === 'requeue') {
      if (tag === Tag.int && readRequeueResult(bytes, start, bytes.length, 1)?.undoneCount === 1)
        this.onRequeued();
      return tag === Tag.int || tag === Tag.failed || (tag === Tag.error && code !== KvError.other)
        ? null
        : INCOMPLETE;
    }
    // The client would take a lasting failure of the lookup for the outcome of the write.
    if (tag === Tag.failed)
      return ERROR_REASONS[reasonFromNumber(code)].retry === 'never' ? failureOf(NO_LOOKUP) : null;
    if (tag !== Tag.error) return lookup === null || lookup === SESSION_ACROSS_SHARDS ? null : INCOMPLETE;
    if (!TEMPORARY.includes(code)) return null;
    return lookup === null ? NOT_APPLIED : failureOf(lookup);
  }
}

function failureOf({ reason, message }: Rejection): Uint8Array {
  const w = new ByteWriter(128);
  putFailed(w, reason, message, 0);
  return w.view();
}

/**
 * Whether the operation is a `resolve` that goes to its shard although this node rejects the write. The node that got the
 * write may have had other limits or permissions.
 */
export function isLookupDespite({ reason }: Rejection, op: OperationRequest): boolean {
  const { header, sequence } = op;
  const isInSession =
    header.session !== 0 && sequence !== 0 && op.lowestPending <= sequence && sequence <= SEQUENCE_MAX;
  const isLasting = ERROR_REASONS[reason].retry === 'never' && reason !== 'UNAUTHENTICATED';
  return op.isResolve && header.order !== Order.loose && isInSession && !isReadKind(op.kind) && isLasting;
}
