/** Checks an operation's shard and session against this node's shard map, which may differ from the client's. */
import { Order, type RequestHeader } from '../../../foundation/cache-codec/index.js';
import type { ClusterDirectory } from '../../../foundation/topology/index.js';
import { invalid, type Rejection } from './operation.js';
import type { RunningOperation } from './running-operation.js';
import { ShardOperation } from './shard-operations.js';
import type { OperationRequest } from './unary-operation.js';

const OLD_MAP: Rejection = {
  reason: 'STALE_MAP',
  message: 'keys have moved to another shard: fetch the new shard map',
};
const UNKNOWN_SHARD: Rejection = {
  reason: 'STALE_MAP',
  message: "the shard is not in this node's shard map",
};
const RETIRED_SHARD: Rejection = {
  reason: 'SESSION_EXPIRED',
  message: 'the shard was merged into another shard, and its sessions no longer exist',
};
const SESSION_OF_OTHER_ROUTING: Rejection = {
  reason: 'SESSION_EXPIRED',
  message:
    'keys have moved to another shard since the session was opened, or session_routing_version is missing from the header: open a new session',
};
const READ_NOT_APPLIED: Rejection = { reason: 'NOT_APPLIED', message: 'the command only reads' };
const NOTHING_TO_RESOLVE = invalid('resolve requires a shard and a write with a sequence');

/**
 * Whether this node's shard map can be used to check that the operation's keys are all in one shard. If not, the
 * shard makes that check.
 */
export function hasSameRoute(
  { shard, isResolve, header }: OperationRequest,
  directory: ClusterDirectory,
): boolean {
  const { version, routingVersion } = directory.map();
  const isSameRouting = header.mapVersion >= routingVersion && header.mapVersion <= version;
  return !isResolve && (shard === 0 || header.mapVersion === 0 || isSameRouting);
}

/** Returns why the encoded operation can't be sent to a shard, or null if it can. */
export function routeRejection(
  operation: RunningOperation,
  { shard, isResolve, header }: OperationRequest,
  directory: ClusterDirectory,
): Rejection | null {
  const { isInSession, ofShard } = operation;
  // A resolve request asks for the outcome of an earlier write, so it needs a shard and a session. The exception is a
  // generic call that is never submitted, such as one that the client routed by the wrong key. Its resolve request gets
  // the same response as the original call did.
  if (isResolve && operation.call?.staysHere !== true && (shard === 0 || !isInSession))
    return shard === 0 || header.order === Order.loose ? NOTHING_TO_RESOLVE : READ_NOT_APPLIED;
  if (shard === 0) return isInSession ? expiredSessionRejection(header, directory) : null;
  const map = directory.map();
  if (map.shard(shard) === null)
    return isResolve && header.mapVersion <= map.version ? RETIRED_SHARD : UNKNOWN_SHARD;
  // A shard detects an outdated client map from an operation's keys. An operation on the whole shard lists no keys,
  // so check the map's version here.
  const isOnAllKeys = !isResolve && ofShard instanceof ShardOperation && ofShard.isOnAllKeys;
  return isOnAllKeys && header.mapVersion !== 0 && header.mapVersion < map.routingVersion ? OLD_MAP : null;
}

/**
 * Rejects a session write if the routing of keys to shards has changed since the session was opened. Only the shard
 * that applied a write can recognize a retry, so all attempts must go to the same shard. The check is needed only if
 * the client left the choice of shard to this node.
 */
export function expiredSessionRejection(
  header: RequestHeader,
  directory: ClusterDirectory,
): Rejection | null {
  return header.sessionRoutingVersion === directory.map().routingVersion ? null : SESSION_OF_OTHER_ROUTING;
}
