/**
 * Outcomes of operations and failures of calls as clients get them. A failure says why, which node leads the shard, and how
 * long to wait before the next attempt; it is the same in the result of an operation and in the status of a call.
 */
import { ERROR_REASONS, type ErrorReason, type NodeId } from '../../base/index.js';
import { encodeError, type PipelineResponseWriter } from '../../codec/cache/index.js';
import type { CacheFailure } from '../../ports/index.js';
import type { ClusterDirectory } from '../../gateway/index.js';
import type { OperationOutcome } from './operation-outcome.js';

/** Where waiting helps, but the usual time would be too short. */
const RETRY_AFTER: Readonly<Partial<Record<ErrorReason, number>>> = {
  OUT_OF_MEMORY: 200,
  PREFIX_FULL: 200,
  DISK_FULL: 1000,
  RESTORING: 1000,
  NOT_INITIALISED: 500,
  SHARD_LEADER_UNKNOWN: 100,
};
const RETRY_AFTER_MS = 50;

/** How long a client should wait before it tries again; 0 when waiting does not help. */
export function retryAfterMs(reason: ErrorReason): number {
  if (ERROR_REASONS[reason].retry !== 'backoff') return 0;
  return RETRY_AFTER[reason] ?? RETRY_AFTER_MS;
}

/** Stands for the shard of an operation that was not submitted, or for which the shard map was not known. */
export const NO_SHARD = -1;

export class OutcomeEncoder {
  /** `directory` is null while the node is not a member of a cluster. */
  constructor(private readonly directory: ClusterDirectory | null) {}

  /** Adds the result of operation `id` to a response. `shard` may be `NO_SHARD`. */
  writeOutcome(w: PipelineResponseWriter, id: number, outcome: OperationOutcome, shard: number): void {
    const { found, applied, bytes, valueStart, valueEnd, version, number, ttlMs, failure } = outcome;
    if (failure === null) {
      return w.result(id, found, applied, bytes, valueStart, valueEnd, version, number, ttlMs);
    }
    const leader = this.leaderOf(shard, outcome.suggestedLeader);
    w.error(
      id,
      ERROR_REASONS[failure].number,
      outcome.message,
      Math.max(0, shard),
      leader,
      this.addressOf(leader),
      this.mapVersion,
      retryAfterMs(failure),
    );
  }

  /** The status of a call that failed as a whole. */
  callFailure(
    code: ErrorReason,
    message: string,
    shard = NO_SHARD,
    suggestedLeader: NodeId = 0,
  ): CacheFailure {
    const leaderNode = this.leaderOf(shard, suggestedLeader);
    const details = encodeError({
      reason: ERROR_REASONS[code].number,
      message,
      shard: Math.max(0, shard),
      leaderNode,
      leaderAddress: this.addressOf(leaderNode),
      mapVersion: this.mapVersion,
      retryAfterMs: retryAfterMs(code),
    });
    return { code, message, details };
  }

  private get mapVersion(): number {
    return this.directory?.map().version ?? 0;
  }

  private leaderOf(shard: number, suggested: NodeId): NodeId {
    if (suggested !== 0 || shard < 0) return suggested;
    return this.directory?.leaderOf(shard) ?? 0;
  }

  private addressOf(node: NodeId): string {
    if (node === 0) return '';
    return this.directory?.map().node(node)?.addresses.grpc ?? '';
  }
}
