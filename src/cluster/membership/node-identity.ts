/**
 * What a node stores about itself in its log store: its instance id, boot number and cluster membership.
 *
 *   instance  Randomly generated at the first start.
 *   boot      The number of starts. Like `instance`, it is written at every start before the node sends anything.
 *   member    Written in the same batch as the node's first replicas, so that a member always has them.
 *   rejection   Why the meta group permanently rejects this directory. An outdated copy of a directory is recognized by
 *             its low boot number. If the rejection weren't stored, enough restarts would raise that number until
 *             the copy was accepted.
 *   hints     The last known leaders, for the next start.
 *
 * If part of the log is corrupt or missing, some of these values may be lost:
 *   - A membership without an instance id: the id is taken from the cluster state in the membership.
 *   - An instance id without a membership: the node rejoins under its old node id, and its replicas are marked
 *     as suspect, because they may have lost data (cluster/replicas/recovery.ts).
 *   - Replicas without either: the node they belong to is unknown, so the directory is rejected.
 */
import {
  ByteReader,
  ByteWriter,
  QuorateError,
  type ErrorReason,
  type NodeId,
} from '../../foundation/base/index.js';
import { decodeMetaState, encodeMetaState, type MetaState } from '../meta/index.js';
import type { LeaderHints } from '../../foundation/topology/index.js';
import { StorageError, type LogStore } from '../../replication/storage/index.js';

export const VALUE_INSTANCE = 'instance';
export const VALUE_BOOT = 'boot';
export const VALUE_MEMBER = 'member';
/** The highest term of any coordinator whose orders this node has executed (server/admin/orders.ts). */
export const VALUE_FENCE = 'fence';
export const VALUE_REJECTION = 'rejection';
export const VALUE_HINTS = 'hints';

const VERSION = 1;

/** Stored instead of a membership when the node no longer belongs to a cluster. It then joins as a new node. */
export const NO_MEMBERSHIP = new Uint8Array(0);

export interface Membership {
  readonly clusterId: string;
  readonly nodeId: NodeId;
  /** The newest cluster state that this node has seen. */
  readonly state: MetaState;
}

export function encodeText(text: string): Uint8Array {
  const w = new ByteWriter(64);
  w.u8(VERSION);
  w.string16(text);
  return w.take();
}

export function decodeText(bytes: Uint8Array): string {
  const r = new ByteReader(bytes);
  expectVersion(r);
  return r.string16();
}

export function encodeNumber(value: number): Uint8Array {
  const w = new ByteWriter(16);
  w.u8(VERSION);
  w.u64(value);
  return w.take();
}

export function decodeNumber(bytes: Uint8Array): number {
  const r = new ByteReader(bytes);
  expectVersion(r);
  return r.u64();
}

export function encodeMembership(membership: Membership): Uint8Array {
  const w = new ByteWriter(1024);
  w.u8(VERSION);
  w.string16(membership.clusterId);
  w.u32(membership.nodeId);
  w.bytes(encodeMetaState(membership.state));
  return w.take();
}

export function decodeMembership(bytes: Uint8Array): Membership {
  const r = new ByteReader(bytes);
  expectVersion(r);
  return { clusterId: r.string16(), nodeId: r.u32(), state: decodeMetaState(r.bytes(r.remaining)) };
}

export function encodeRejection({ code, message }: QuorateError): Uint8Array {
  const w = new ByteWriter(256);
  w.u8(VERSION);
  w.string16(code);
  w.string16(message);
  return w.take();
}

export function decodeRejection(bytes: Uint8Array): QuorateError {
  const r = new ByteReader(bytes);
  expectVersion(r);
  return new QuorateError(r.string16() as ErrorReason, r.string16());
}

/** Returns the stored rejection, or null if there is none or `resetIdentity` has cleared it. */
export function storedRejectionOf({ recovered }: Pick<LogStore, 'recovered'>): QuorateError | null {
  const bytes = recovered.values.get(VALUE_REJECTION);
  return bytes === undefined || bytes.length === 0 ? null : decodeRejection(bytes);
}

/**
 * Resets a removed node's data directory, so that it belongs to a new node that has no replicas. All changes go into
 * one batch.
 */
export function resetIdentity(store: LogStore, instanceId: string): void {
  for (const { group } of store.recovered.groups) store.removeGroup(group);
  store.forgetLostReplicas();
  store.putNodeValue(VALUE_INSTANCE, encodeText(instanceId));
  store.putNodeValue(VALUE_MEMBER, NO_MEMBERSHIP);
  store.putNodeValue(VALUE_REJECTION, new Uint8Array(0));
}

export function encodeHints(hints: LeaderHints): Uint8Array {
  const w = new ByteWriter(1024);
  w.u8(VERSION);
  hints.encodeSince(0, Infinity, w);
  return w.take();
}

/** Merges stored hints into the current ones, which may be newer. A hint never replaces one with a higher term. */
export function mergeHints(hints: LeaderHints, bytes: Uint8Array): void {
  const r = new ByteReader(bytes);
  expectVersion(r);
  hints.merge(r);
}

function expectVersion(r: ByteReader): void {
  const version = r.u8();
  if (version !== VERSION)
    throw new RangeError(`the stored value has version ${version}, but this build reads version ${VERSION}`);
}

export interface Identity {
  /** Null for a node that has never been started. */
  readonly instanceId: string | null;
  /** Null if the node isn't a cluster member, or has lost its membership record. */
  readonly membership: Membership | null;
}

/** Throws a `StorageError` if the log contains replicas of an unknown node. */
export function identityOf({
  recovered,
  hasLostBatches,
}: Pick<LogStore, 'recovered' | 'hasLostBatches'>): Identity {
  const { values, groups } = recovered;
  const [instance, member] = [values.get(VALUE_INSTANCE), values.get(VALUE_MEMBER)];
  // An empty value is `NO_MEMBERSHIP`.
  const isMember = member !== undefined && member.length > 0;
  const membership = isMember ? decodeMembership(member) : null;
  const known = membership?.state.nodes.find(({ id }) => id === membership.nodeId)?.instanceId ?? null;
  const instanceId = instance === undefined ? known : decodeText(instance);
  if (groups.length > 0 && membership === null && (instanceId === null || !hasLostBatches)) {
    const what = 'the log contains replicas, but the record of which node they belong to is lost';
    throw new StorageError('CORRUPT_NODE_RECORD', what);
  }
  return { instanceId, membership };
}

/** Returns the reason this node must not create a cluster, or null if it may. */
export function rejectionToBootstrap({ hasLostBatches }: Pick<LogStore, 'hasLostBatches'>): string | null {
  return hasLostBatches
    ? "part of the node's log is corrupt or missing, and that part may have recorded its membership in a cluster. " +
        'Use --join to rejoin that cluster. To create a new cluster instead, start the node with an empty data directory'
    : null;
}
