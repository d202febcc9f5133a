/** Which cross-shard requests can share a transaction, and their common plan (docs/design/transactions.md#batches). */
import { hashBytes, readU32, type GroupId } from '../../../foundation/base/index.js';
import {
  COMMAND_HEADER_BYTES,
  hasRequestFields,
  HeaderFlag,
  isTransaction,
  isWriteOp,
  Op,
} from '../../../shard/protocol/index.js';
import { Footprint, type KeyHasher } from '../../../shard/kv/index.js';
import type { Pausable } from '../../../shard/compute/index.js';
import type { ShardMap } from '../../../foundation/topology/index.js';
import { Effect, EffectReader } from '../blocking/key-effects.js';
import type { HeldRequest } from '../client-queue.js';
import { resultOfDivision, type Piece } from '../fan-out/division.js';
import type { Joiner } from '../fan-out/joiner.js';
import { planOfScripts, type RemoteRequest, type Round } from './plans.js';

/** Only requests of the same kind share a batch. */
export type BatchKind = 'read' | 'write' | 'script';

export const BATCH_REQUESTS_MAX: Readonly<Record<BatchKind, number>> = {
  read: 512,
  write: 512,
  script: 64,
};
export const BATCH_BYTES_MAX = 256 * 1024;
/** Keeps a batch of scripts within the limit on one request's keys (plans.ts). */
const SCRIPT_KEYS_MAX = 256;
const HASHER: KeyHasher = { hash: hashBytes };

const footprint = new Footprint();

/**
 * Whether a request's plan (see plans.ts) needs a cross-shard transaction. If not, one shard runs the whole request.
 */
export function isAcrossShards({ join, next }: Round): boolean {
  return join !== null || next !== undefined;
}

/** Returns null if the request runs alone, because it needs rounds of its own or has a condition that may well fail. */
export function batchKindOf(request: Uint8Array, plan: Round): BatchKind | null {
  const op = request[0] as number;
  if (!isAcrossShards(plan) || plan.pieces.length === 0 || hasRequestFields(request, 0, HeaderFlag.streamed))
    return null;
  if (op === Op.eval) return plan.pieces.length <= SCRIPT_KEYS_MAX ? 'script' : null;
  const watches = isTransaction(op) && readU32(request, COMMAND_HEADER_BYTES) > 0;
  if (watches || plan.next !== undefined || plan.ifChanged !== undefined || plan.locksShards) return null;
  return isWriteOp(op) ? 'write' : 'read';
}

/**
 * Returns a function to call with each write of one client's pipeline. It returns true if the write may remove elements
 * that an earlier one adds. They can't share a batch then, because blocked clients must be served in between.
 */
export function createRemovalCheck(): (request: Uint8Array) => boolean {
  const added = new Set<number>();
  const adding: number[] = [];
  let removesAdded = false;
  const reader = new EffectReader({
    onKey(hash, effects) {
      if ((effects & Effect.adds) !== 0) adding.push(hash);
      removesAdded ||= (effects & Effect.removes) !== 0 && added.has(hash);
    },
    onAllKeys: () => void (removesAdded ||= added.size > 0),
  });
  return (request) => {
    reader.read(request, 0, request.length);
    for (const hash of adding.splice(0)) added.add(hash);
    return removesAdded;
  };
}

/** The result is valid until the next call. */
export function footprintOf(request: Uint8Array): Footprint {
  return footprint.read(HASHER, request, 0, request.length);
}

/** A hash of the keys that a planned request locks in a shard, or null if it may lock any key there. */
export function hashOfKeysIn({ division, shards }: HeldRequest, shard: GroupId): number | null {
  let hash = 0;
  for (let at = shards.indexOf(shard); at >= 0; at = shards.indexOf(shard, at + 1)) {
    const { locks, isUncertain, isWholeShard } = footprintOf(
      ((division as Round).pieces[at] as Piece).request,
    );
    if (isUncertain || isWholeShard) return null;
    for (const lock of locks) hash = Math.imul(hash ^ (hash >>> 15), 0x01000193) ^ lock;
  }
  return hash;
}

/** The shards in which all of these requests lock the same keys. There, none of them waits because of another. */
export function shardsWithSameKeys(requests: readonly HeldRequest[]): GroupId[] {
  const first = requests[0] as HeldRequest;
  return [...new Set(first.shards)].filter((shard) => {
    if (!requests.every(({ shards }) => shards.includes(shard))) return false;
    const hash = hashOfKeysIn(first, shard);
    return hash !== null && requests.every((held) => hashOfKeysIn(held, shard) === hash);
  });
}

/** Combines the plans of requests of one kind. */
export function combine(plans: readonly Round[], map: ShardMap): Round {
  if (plans[0]?.remote !== undefined)
    return planOfScripts(
      plans.map(({ remote }) => remote as RemoteRequest),
      map,
    );
  const pieces: Piece[] = [];
  for (const plan of plans) for (const piece of plan.pieces) pieces.push(piece);
  return { pieces, join: null, joinEach: (results, joiner) => joinEach(plans, results, joiner) };
}

function* joinEach(
  plans: readonly Round[],
  results: readonly Uint8Array[],
  joiner: Joiner,
): Pausable<Uint8Array[]> {
  const joined: Uint8Array[] = [];
  let at = 0;
  for (const plan of plans)
    joined.push(yield* resultOfDivision(plan, results.slice(at, (at += plan.pieces.length)), joiner));
  return joined;
}
