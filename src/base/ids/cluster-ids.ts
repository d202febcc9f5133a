/**
 * Types for integers with a meaning. At run time each is a plain `number`, but the compiler refuses a term where an
 * index is expected. Number literals are accepted without a cast. All are safe integers, which the decoders check.
 */
declare const flavor: unique symbol;
export type Flavored<Name extends string> = number & { readonly [flavor]?: Name };

/** Position in a group's log. 0 means "before the first entry". */
export type LogIndex = Flavored<'LogIndex'>;
/** Raft term. 0 means "none yet". */
export type Term = Flavored<'Term'>;
/** A node: 1, 2, 3… in the order of joining; never reused. */
export type NodeId = Flavored<'NodeId'>;
/** A Raft group. The meta group has number 0, and shard N has number N. */
export type GroupId = Flavored<'GroupId'>;
/** A member of a group; unique for the group's whole life. 0 means "none". */
export type ReplicaId = Flavored<'ReplicaId'>;
/** 0..16383. */
export type Slot = Flavored<'Slot'>;
/** Number of a Ready, of a storage batch: grows by one. */
export type ReadyNumber = Flavored<'ReadyNumber'>;
export type BatchNumber = Flavored<'BatchNumber'>;
/** Version of the shard map; only grows. */
export type MapVersion = Flavored<'MapVersion'>;
/** Milliseconds since the Unix epoch. */
export type WallMs = Flavored<'WallMs'>;
/** Milliseconds of a monotonic clock with an arbitrary start. */
export type MonoMs = Flavored<'MonoMs'>;

export const META_GROUP: GroupId = 0;
export const SLOT_COUNT = 16384;
