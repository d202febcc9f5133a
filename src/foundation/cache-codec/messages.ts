/** Helpers for the generated messages of proto/quorate/v1/cache.proto. */
import { KeyPlacements } from '../base/index.js';
import {
  CACHE_SERVICE as CACHE,
  MAP_MESSAGE,
  OperationKind,
  REQUEST_HEADER,
  type MapMessage,
  type PositionMessage,
  type RequestHeader,
} from './generated/cache.js';

/** The request types of the unary methods, by gRPC method name. `PipelineRequestReader` handles BatchWrite. */
export const UNARY_REQUESTS = {
  Get: CACHE.get.request,
  Set: CACHE.set.request,
  Delete: CACHE.delete.request,
  CompareAndSet: CACHE.compareAndSet.request,
  CompareAndDelete: CACHE.compareAndDelete.request,
  Increment: CACHE.increment.request,
  Touch: CACHE.touch.request,
  Persist: CACHE.persist.request,
  Call: CACHE.call.request,
  BatchGet: CACHE.batchGet.request,
  GetShardMap: CACHE.getShardMap.request,
  OpenSession: CACHE.openSession.request,
} as const;

/** The response types of the unary methods. `PipelineResponseWriter` handles BatchGet and BatchWrite. */
export const UNARY_RESPONSES = {
  Get: CACHE.get.response,
  Set: CACHE.set.response,
  Delete: CACHE.delete.response,
  CompareAndSet: CACHE.compareAndSet.response,
  CompareAndDelete: CACHE.compareAndDelete.response,
  Increment: CACHE.increment.response,
  Touch: CACHE.touch.response,
  Persist: CACHE.persist.response,
  GetShardMap: CACHE.getShardMap.response,
  OpenSession: CACHE.openSession.response,
} as const;

export const { encode: encodeMapMessage, decode: decodeMapMessage } = MAP_MESSAGE;

/** Returns the placement table from a client's shard map. */
export function placementsIn({ placements }: MapMessage): KeyPlacements {
  return new KeyPlacements(placements.map((each) => ({ ...each, isQueue: false })));
}

/** A header without any options. */
export const NO_HEADER: RequestHeader = Object.freeze(REQUEST_HEADER.create());

/** The limit on the prefixes in a `ReadReport`. */
export const REPORTED_PREFIXES_MAX = 256;

/** The most that a client's compressed value may hold. A node can check or expand this much without pausing. */
export const SENT_COMPRESSED_BYTES_MAX = 512 * 1024;

/** The fields common to all single-key requests. */
export interface KeyRequest {
  readonly header: RequestHeader;
  readonly key: Uint8Array;
}

export function isReadKind(kind: OperationKind): boolean {
  return kind === OperationKind.get || kind === OperationKind.scan;
}

/** Whether the operation can affect more than one key in its shard. The pipeline treats its message as opaque bytes. */
export function isShardKind(kind: number): boolean {
  return kind >= OperationKind.transaction && kind <= OperationKind.call;
}

/**
 * The text form of a watch's position in the change feeds: `1`, the cluster id, and four base-36 numbers per shard (the
 * shard id, and the `index`, `term` and `version` of its `PositionMessage`). It may end with `-` and an epoch, which is
 * the shard map version that the position is based on.
 */
const POSITION_FORM = /^1_([^_]*)((?:_[0-9a-z]{1,10}(?:\.[0-9a-z]{1,10}){3})*)(?:-([0-9a-z]{1,10}))?$/;

/** Encodes a watch's position in all shards as the text that the SDK and the HTTP API return and accept. */
export function positionsToText(clusterId: string, positions: ReadonlyMap<number, PositionMessage>): string {
  const shards = [...positions].map(([shard, { index, term, version }]) =>
    [shard, index, term, version].map((number) => number.toString(36)).join('.'),
  );
  // Only the highest epoch is encoded.
  const epoch = Math.max(0, ...[...positions.values()].map((position) => position.epoch));
  return ['1', clusterId, ...shards].join('_') + (epoch === 0 ? '' : `-${epoch.toString(36)}`);
}

/** Parses the output of `positionsToText`. Returns null if the text is malformed. */
export function positionsFromText(
  text: string,
): { clusterId: string; positions: Map<number, PositionMessage> } | null {
  const [, clusterId, shards = '', epoch = '0'] = POSITION_FORM.exec(text) ?? [];
  const positions = new Map<number, PositionMessage>();
  for (const part of shards.split('_').slice(1)) {
    const [shard = 0, index = 0, term = 0, version = 0] = part
      .split('.')
      .map((digits) => parseInt(digits, 36));
    if (shard > 0xffff_ffff) return null;
    positions.set(shard, { index, term, version, epoch: parseInt(epoch, 36) });
  }
  return clusterId === undefined ? null : { clusterId, positions };
}

/** The gRPC metadata key in which a client sends its name, for the client list and the slow log. */
export const CLIENT_NAME_HEADER = 'quorate-client-name';

/** Allows the same characters as CLIENT SETNAME, so that a name is safe to print. */
export function isClientName(name: string): boolean {
  return /^[!-~]{1,128}$/.test(name);
}
