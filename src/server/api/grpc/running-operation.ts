/** What a node remembers of one operation, from its arrival until its reply (operation-runner.ts). */
import type { AuditEvent } from '../../access/index.js';
import type { MonoMs, Slot } from '../../../foundation/base/index.js';
import { OperationKind } from '../../../foundation/cache-codec/index.js';
import { ValueOf } from './call-deps.js';
import { CommandCall } from './command-call.js';
import { OPERATION_NAMES } from './metrics.js';
import { NO_SHARD } from './operation-outcome.js';
import { resultFlags, type OperationFields, type Rejection } from './operation.js';
import type { ShardOperation } from './shard-operations.js';
import type { TraceContext } from './trace-context.js';

export const NOT_AUDITED: readonly AuditEvent[] = [];

/** A stream reuses its records, so that an operation needs no object. */
export class RunningOperation {
  kind: OperationKind = OperationKind.none;
  /** Its `ResultFlag`s. */
  flags = 0;
  startedMs: MonoMs = 0;
  /** It is kept only if the slow log may need it. A generic call has its own. */
  key: Uint8Array | null = null;
  /** It is a get that is left out of the hit rate. */
  isUncounted = false;
  /** It is a write whose value must not be compressed. */
  staysPlain = false;

  // Set by `OperationRunner.prepare`.

  /** Set for a transaction, scan, clear or generic call. */
  ofShard: ShardOperation | CommandCall | null = null;
  /** Whether its command has session fields. A read has none, even if it has a sequence number. */
  isInSession = false;
  /** For a `resolve` that runs although this node rejects its write: that rejection. */
  rejectionOfWrite: Rejection | null = null;
  /** A slot or `ACROSS_SHARDS`. Null if it must run in the shard that its client named. */
  slot: Slot | null = null;
  /** `NO_SHARD` if it isn't submitted, spans several shards, or the shard map wasn't known. */
  shard = NO_SHARD;
  /** Null if its value isn't sent whole and by itself, so that the limit on a message doesn't apply to it. */
  valueKind: ValueOf | null = ValueOf.read;
  /** What the audit trail records once it has its result. */
  audited = NOT_AUDITED;

  constructor(readonly context: TraceContext) {}

  get call(): CommandCall | null {
    return this.ofShard instanceof CommandCall ? this.ofShard : null;
  }

  get name(): string {
    return this.call?.name ?? OPERATION_NAMES[this.kind];
  }

  /** The record must be new or cleared. */
  begin(fields: OperationFields, nowMs: MonoMs): this {
    this.kind = fields.kind;
    this.flags = resultFlags(fields);
    this.staysPlain = fields.staysPlain;
    this.startedMs = nowMs;
    return this;
  }

  clear(): void {
    this.key = this.ofShard = this.rejectionOfWrite = this.slot = null;
    this.isUncounted = this.isInSession = false;
    this.shard = NO_SHARD;
    this.valueKind = ValueOf.read;
    this.audited = NOT_AUDITED;
  }
}
