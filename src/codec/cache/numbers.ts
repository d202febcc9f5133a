/** Enum values of the public protocol, and field numbers of the alternatives of `Operation.kind`. */

/** Field numbers of `Operation.kind`. `none`: there is no alternative, or one that this version doesn't know. */
export const OperationKind = {
  none: 0,
  get: 3,
  set: 4,
  delete: 5,
  compareAndSet: 6,
  compareAndDelete: 7,
  increment: 8,
  touch: 9,
  persist: 10,
  transaction: 13,
  scan: 14,
  clear: 15,
} as const;
export type OperationKind = (typeof OperationKind)[keyof typeof OperationKind];

export function isReadKind(kind: OperationKind): boolean {
  return kind === OperationKind.get || kind === OperationKind.scan;
}

/** Whether the operation concerns more than one key of its shard (shard-messages.ts). */
export function isShardKind(kind: number): boolean {
  return kind >= OperationKind.transaction && kind <= OperationKind.clear;
}

/**
 * `ttl`: milliseconds from now; `at`: milliseconds since the epoch. The same numbers as in the encoding of commands.
 */
export const CacheExpiryKind = { none: 0, ttl: 1, at: 2 } as const;
export type CacheExpiryKind = (typeof CacheExpiryKind)[keyof typeof CacheExpiryKind];

/** `SetCondition`. */
export const CacheSetCondition = { none: 0, ifAbsent: 1, ifPresent: 2 } as const;
export type CacheSetCondition = (typeof CacheSetCondition)[keyof typeof CacheSetCondition];

export { Consistency } from '../../base/index.js';
