/**
 * Requests in the logs of shards that an operator turned into errors (docs/decisions/0073-apply-failures.md). They are
 * kept forever, because any replica may still replay them.
 *
 *   request       u32 group | u64 index | u64 term | u32 position | u8 count | u32 abandoned replica…
 *   in the state  u32 count | request…
 *   skipRequest   u8 25 | u64 map version | request
 */
import type { ByteReader, ByteWriter, GroupId, LogIndex, ReplicaId, Term } from '../base/index.js';

/** The list is part of every state that nodes store and send. */
export const SKIPPED_REQUESTS_MAX = 1024;

export interface SkippedRequest {
  readonly group: GroupId;
  readonly index: LogIndex;
  readonly term: Term;
  readonly position: number;
  /** Replicas that may have applied the request. They must be rebuilt if they return. */
  readonly abandoned: readonly ReplicaId[];
}

type RequestPlace = Omit<SkippedRequest, 'abandoned'>;

export function isSkipped(
  { skipped = [] }: { readonly skipped?: readonly SkippedRequest[] },
  { group, index, term, position }: RequestPlace,
): boolean {
  return skipped.some(
    (one) => one.group === group && one.index === index && one.term === term && one.position === position,
  );
}

export function encodeSkipped(w: ByteWriter, request: SkippedRequest): void {
  w.u32(request.group);
  w.u64(request.index);
  w.u64(request.term);
  w.u32(request.position);
  w.u8(request.abandoned.length);
  for (const replica of request.abandoned) w.u32(replica);
}

export function decodeSkipped(r: ByteReader): SkippedRequest {
  const place = { group: r.u32(), index: r.u64(), term: r.u64(), position: r.u32() };
  return { ...place, abandoned: Array.from({ length: r.u8() }, () => r.u32()) };
}
