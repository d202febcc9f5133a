/**
 * The messages of proto/quorate/v1/cache.proto that travel once per call, as tables (base/protobuf): headers,
 * unary requests and responses, the shard map, errors. Tests compare the tables with the proto.
 *
 * Three pairs of messages have the same layout, so that one reader and one writer serve both:
 * `BatchWriteRequest` is read and written as a `PipelineRequest`; `BatchGetResponse` and `BatchWriteResponse`
 * as a `PipelineResponse` without hints and map version.
 */
import {
  BOOL,
  BYTES,
  LIST_OF_BYTES,
  LIST_OF_UINT32,
  listOf,
  message,
  part,
  SINT64,
  STRING,
  UINT32,
  UINT64,
  type MessageOf,
} from '../../base/protobuf/index.js';
import { EXPIRY } from './expiry.js';

export { NO_EXPIRY, type Expiry } from './expiry.js';

/** Options that every request may have; all are optional. */
export const REQUEST_HEADER = message({
  /** Remaining time; 0: the deadline of the call, or the server's default. */
  deadlineMs: [1, UINT32],
  session: [2, UINT64],
  sequence: [3, UINT64],
  lowestUnanswered: [4, UINT64],
  /** A `Consistency`, or a number of a later version. */
  consistency: [5, UINT32],
  /** Version of the shard map that the caller used; 0: none. */
  mapVersion: [6, UINT64],
  /** W3C `traceparent`; empty: none. */
  traceParent: [7, STRING],
  /** How old a `stale` read may be; 0: the server's default. */
  maxStalenessMs: [8, UINT32],
  sessionGrantedMs: [9, UINT64],
  sessionLifetimeMs: [10, UINT32],
  /** Asks for a session, which the next response of the stream then has. */
  wantSession: [11, BOOL],
  /** The cluster that the request is for; empty: any. */
  clusterId: [12, STRING],
});
export interface RequestHeader extends MessageOf<typeof REQUEST_HEADER> {}

/** A header without any options. */
export const NO_HEADER: RequestHeader = Object.freeze(REQUEST_HEADER.create());

/** `Session` of the proto. */
export const SESSION_MESSAGE = message({
  session: [1, UINT64],
  grantedMs: [2, UINT64],
  lifetimeMs: [3, UINT32],
});
export interface SessionMessage extends MessageOf<typeof SESSION_MESSAGE> {}

/** `Error` of the proto. */
export const ERROR_MESSAGE = message({
  /** `number` of a row of ERROR_REASONS. */
  reason: [1, UINT32],
  message: [2, STRING],
  shard: [3, UINT32],
  /** 0: unknown. */
  leaderNode: [4, UINT32],
  leaderAddress: [5, STRING],
  mapVersion: [6, UINT64],
  /** 0: no advice. */
  retryAfterMs: [7, UINT32],
});
export interface ErrorMessage extends MessageOf<typeof ERROR_MESSAGE> {}

const MAP_NODE = message({
  id: [1, UINT32],
  /** Each is HOST:PORT; empty: there is no such listener. */
  grpc: [2, STRING],
  resp: [3, STRING],
  respMoved: [4, STRING],
});

const MAP_SHARD = message({
  id: [1, UINT32],
  firstSlot: [2, UINT32],
  /** Inclusive. */
  lastSlot: [3, UINT32],
  nodes: [4, LIST_OF_UINT32],
  /** Node; 0: not known. */
  leader: [5, UINT32],
  /** The leader's term. */
  term: [6, UINT64],
});
export interface MapShardMessage extends MessageOf<typeof MAP_SHARD> {}

/** `ShardMap` of the proto: the part of the cluster's topology that clients need. */
const MAP_MESSAGE = message({
  clusterId: [1, STRING],
  version: [2, UINT64],
  nodes: [3, listOf(MAP_NODE)],
  /** In the order of their slots. */
  shards: [4, listOf(MAP_SHARD)],
});
export interface MapMessage extends MessageOf<typeof MAP_MESSAGE> {}

/** One message as bytes and back. `encode`: missing fields are zero. `decode` throws `MalformedMessage`; its bytes
 * fields are views of what was given. */
export interface MessageCodec<T extends object> {
  encode(value: Readonly<Partial<T>>): Uint8Array;
  decode(bytes: Uint8Array): T;
}

const HEADER = [1, part<RequestHeader>(REQUEST_HEADER)] as const;
const KEY = [2, BYTES] as const;
const KEY_REQUEST = message({ header: HEADER, key: KEY });
export interface KeyRequest extends MessageOf<typeof KEY_REQUEST> {}
const HEADER_REQUEST = message({ header: HEADER });
const SET_REQUEST = message({
  header: HEADER,
  key: KEY,
  value: [3, BYTES],
  expiry: [4, EXPIRY],
  /** A `CacheSetCondition`, or a number of a later version. */
  condition: [5, UINT32],
  keepTtl: [6, BOOL],
});
export interface SetRequest extends MessageOf<typeof SET_REQUEST> {}

/**
 * Requests of the unary methods by name; of BatchWrite see `PipelineRequestReader` and `PipelineRequestWriter`.
 */
export const UNARY_REQUESTS = {
  Get: message({ header: HEADER, key: KEY, withMeta: [3, BOOL] }),
  Set: SET_REQUEST,
  Delete: KEY_REQUEST,
  CompareAndSet: message({
    header: HEADER,
    key: KEY,
    expectedVersion: [3, UINT64],
    value: [4, BYTES],
    expiry: [5, EXPIRY],
    keepTtl: [6, BOOL],
  }),
  CompareAndDelete: message({ header: HEADER, key: KEY, expectedVersion: [3, UINT64] }),
  Increment: message({ header: HEADER, key: KEY, delta: [3, SINT64] }),
  Touch: message({ header: HEADER, key: KEY, expiry: [3, EXPIRY] }),
  Persist: KEY_REQUEST,
  BatchGet: message({ header: HEADER, keys: [2, LIST_OF_BYTES], withMeta: [3, BOOL] }),
  GetShardMap: HEADER_REQUEST,
  OpenSession: HEADER_REQUEST,
} as const;

const APPLIED_RESPONSE = message({
  applied: [1, BOOL],
  /** The key's present version. */
  version: [2, UINT64],
});
const FOUND_RESPONSE = message({ found: [1, BOOL] });

/** Responses of the unary methods by name; of BatchGet and BatchWrite see `PipelineResponseWriter`. */
export const UNARY_RESPONSES = {
  Get: message({
    found: [1, BOOL],
    value: [2, BYTES],
    version: [3, UINT64],
    /** 0: no time to live. */
    ttlMs: [4, UINT64],
  }),
  Set: APPLIED_RESPONSE,
  Delete: FOUND_RESPONSE,
  CompareAndSet: APPLIED_RESPONSE,
  CompareAndDelete: APPLIED_RESPONSE,
  Increment: message({ number: [1, SINT64], version: [2, UINT64] }),
  Touch: FOUND_RESPONSE,
  Persist: message({ found: [1, BOOL], applied: [2, BOOL] }),
  GetShardMap: MAP_MESSAGE,
  OpenSession: SESSION_MESSAGE,
} as const;

export function encodeMapMessage(map: Readonly<Partial<MapMessage>>): Uint8Array {
  return MAP_MESSAGE.encode(map);
}

/** Throws `MalformedMessage`. Doesn't check whether the map makes sense. */
export function decodeMapMessage(bytes: Uint8Array): MapMessage {
  return MAP_MESSAGE.decode(bytes);
}

export function encodeError(error: Readonly<Partial<ErrorMessage>>): Uint8Array {
  return ERROR_MESSAGE.encode(error);
}

/** Throws `MalformedMessage`. */
export function decodeError(bytes: Uint8Array): ErrorMessage {
  return ERROR_MESSAGE.decode(bytes);
}
