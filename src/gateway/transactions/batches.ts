/**
 * Lets a connection's pipelined requests share one cross-shard transaction. Otherwise each would wait for the previous
 * one to commit. If the batch fails, nothing was applied, and its requests then run one by one.
 */
import { ByteWriter, readU32 } from '../../base/index.js';
import {
  COMMAND_HEADER_BYTES,
  commandOfCall,
  isCall,
  isTransaction,
  putArray,
  Taking,
  takingOf,
} from '../../kv/index.js';
import type { Round } from './plans.js';

export const BATCH_REQUESTS_MAX = 256;
export const BATCH_BYTES_MAX = 256 * 1024;

/**
 * Whether a request's plan (see plans.ts) needs a cross-shard transaction. If not, one shard runs the whole request.
 */
export function isAcrossShards({ join, next }: Round): boolean {
  return join !== null || next !== undefined;
}

/**
 * Whether the request may join a batch. Requests that need multiple rounds or are likely to fail are excluded. So are
 * commands such as pops, whose reply may be the only copy of the data that they removed.
 */
export function mayShareTransaction(request: Uint8Array, { pieces, next, ifChanged }: Round): boolean {
  const [op = 0, headerFlags] = request;
  if (next !== undefined || ifChanged !== undefined || pieces.length === 0 || headerFlags !== 0) return false;
  if (isTransaction(op)) return readU32(request, COMMAND_HEADER_BYTES) === 0;
  const command = isCall(op) ? commandOfCall(request, 0, request.length) : undefined;
  return (
    command !== undefined &&
    command.keys.length > 0 &&
    takingOf(request, 0, request.length) === Taking.nothing
  );
}

/** Combines the plans into one round, whose result is an array of the plans' results. */
export function combine(plans: readonly Round[]): Round {
  const joinAll = (results: readonly Uint8Array[]): Uint8Array => {
    const w = new ByteWriter(1024);
    putArray(w, plans.length);
    let at = 0;
    for (const { pieces, join } of plans) {
      const own = results.slice(at, (at += pieces.length));
      w.bytes(join?.(own) ?? (own[0] as Uint8Array));
    }
    return w.view();
  };
  return { pieces: plans.flatMap(({ pieces }) => pieces), join: joinAll };
}
