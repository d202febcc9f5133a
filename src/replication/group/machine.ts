/**
 * The interface of a replica's state machine. In addition to `apply`, the replica uses it for reads, expiration, state
 * hashes and memory management.
 */
import type { LogIndex, Term } from '../../foundation/base/index.js';
import type { Kv } from '../../shard/kv/index.js';
import type { StateMachine } from '../../foundation/ports/index.js';

/** The place in the log where applying threw an exception (docs/decisions/0073-apply-failures.md). */
export interface Halt {
  readonly index: LogIndex;
  readonly term: Term;
  /** The failing request's position in the entry, or -1 if the failure happened outside any request. */
  readonly position: number;
  /** If the node was too small for the request, the memory that each of its processes needs. It isn't stored. */
  readonly neededBytes?: number;
}

/** The state machine threw `cause`, so its state can't be trusted. `halt` is null if the exception came from a read. */
export class MachineFailure extends Error {
  override readonly name = 'MachineFailure';

  constructor(
    cause: unknown,
    readonly halt: Halt | null,
  ) {
    super('the state machine threw an exception', { cause });
  }
}

/** The members of `Kv` that a replica uses if they exist. The meta group's state machine lacks most of them. */
type OptionalMember =
  | 'runningPosition'
  | 'prefetchReads'
  | 'wasReadShort'
  | 'isFollower'
  | 'continueRead'
  | 'cancelRead'
  | 'requestMemoryBytes'
  | 'figures'
  | 'databaseStats'
  | 'hashAt'
  | 'hashesUpTo'
  | 'rehash'
  | 'maintain'
  | 'close'
  | 'aheadOfWallMs'
  | 'wallOffset'
  | 'clusterVersion'
  | 'feed'
  | 'onPublished'
  | 'publishedBatches'
  | 'itemOf'
  | 'sweep'
  | 'visitHuge'
  | 'setSampler'
  | 'unacknowledgedPops'
  | 'isResumable'
  | 'sessionClockMs'
  | 'changeCount'
  | 'watchRetainedValues'
  | 'transactions'
  | 'hash'
  | 'memory';

export interface Machine
  extends StateMachine, Pick<Kv, 'read' | 'readAt' | 'nextDueMs'>, Partial<Pick<Kv, OptionalMember>> {}
