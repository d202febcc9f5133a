/** A unary call's operation, in the form in which `PipelineRequestReader` presents those of a stream. */
import { EMPTY_BYTES } from '../../../foundation/base/index.js';
import {
  NO_EXPIRY,
  type CacheExpiryKind,
  type Expiry,
  type OperationKind,
  type PipelineRequestReader,
  type RequestHeader,
} from '../../../foundation/cache-codec/index.js';
import type { NamedCommand } from './command-call.js';
import type { OperationFields } from './operation.js';

/** One operation as its client sent it. Its key is `bytes[keyStart, keyEnd)`. */
export type OperationRequest = PipelineRequestReader | UnaryOperation;

export class UnaryOperation implements OperationFields {
  /** The key. It is empty for a generic call, whose key isn't known until its command has been looked up. */
  bytes: Uint8Array = EMPTY_BYTES;
  readonly keyStart = 0;
  keyEnd = 0;
  readonly valueStart = 0;
  readonly valueEnd: number;
  readonly expiryKind: CacheExpiryKind;
  readonly expiryMs: number;
  withMeta = false;
  condition = 0;
  keepTtl = false;
  expectedVersion = 0;
  delta: number | bigint = 0;
  /** Set only for a generic call. */
  command: NamedCommand | null = null;
  readonly sequence: number;
  readonly lowestPending: number;

  // Only the operations in a `PipelineRequest` can set these.
  readonly ttlOnly = false;
  readonly envelopeOnly = false;
  readonly acceptsCompressed = false;
  readonly isCompressed = false;
  readonly staysPlain = false;
  readonly shard = 0;
  readonly isResolve = false;

  constructor(
    readonly kind: OperationKind,
    readonly header: RequestHeader,
    readonly value: Uint8Array = EMPTY_BYTES,
    expiry: Expiry = NO_EXPIRY,
  ) {
    this.valueEnd = value.length;
    this.expiryKind = expiry.kind;
    this.expiryMs = expiry.ms;
    this.sequence = header.sequence;
    this.lowestPending = header.lowestPending;
  }

  withKey(key: Uint8Array): this {
    this.bytes = key;
    this.keyEnd = key.length;
    return this;
  }
}
