/**
 * The meta group's state: the cluster, its nodes and its shards. It is the source of truth for all of them, with one
 * exception: a group's own Raft configuration decides which replicas belong to that group.
 *
 * Encoding:
 *
 *   state: u8 layout | clusterId | u32 clusterVersion | u64 mapVersion | u32 nextNodeId | u32 replicas
 *          | nodes | shards | meta group | settings and shares (settings-and-shares.ts) | profiles and plans
 *          | u8 flags | [users] | [functions] | skipped requests | u32 nextShardId | u64 routingVersion
 *          | placements (foundation/base/key-placements.ts)
 *          | [u32 routingChanges | u32 placementChanges], unless routingVersion is 0
 *   shard: u32 id | slots | u32 initialClusterVersion | members | u64 epoch | u8 flags | [initial slots]
 *          | u64 mergedAtMs
 *
 * An absent number is encoded as 0.
 */
import {
  ByteReader,
  ByteWriter,
  LABELS_MAX,
  META_GROUP,
  NO_PLACEMENTS,
  putPlacements,
  putSlots,
  readPlacements,
  readSlots,
  ShortBytesError,
  type GroupId,
  type LogIndex,
  type MapVersion,
  type NodeAddresses,
  type NodeId,
  type KeyPlacements,
  type SlotRange,
  type WallMs,
  type ReplicaId,
  type StartProfile,
  type Term,
  type VersionRange,
} from '../../foundation/base/index.js';
import { decodePlan, encodePlan, listOf, type Plan } from './plans.js';
import { decodeMemory, encodeMemory, type MemoryState } from './settings-and-shares.js';

export type NodeState = 'joining' | 'up' | 'draining' | 'removed';
const NODE_STATES: readonly NodeState[] = ['joining', 'up', 'draining', 'removed'];

export interface MetaNode {
  readonly id: NodeId;
  readonly instanceId: string;
  readonly addresses: NodeAddresses;
  readonly state: NodeState;
  /** The cluster versions that the node's build supports, as reported at its last start. */
  readonly versions: VersionRange;
}

export interface MetaReplica {
  readonly replica: ReplicaId;
  readonly node: NodeId;
  /** A learner has a copy of the data, but doesn't vote or lead. */
  readonly isLearner: boolean;
}

/** A group's configuration as reported by its leader. */
export interface GroupMembers {
  /** Increases with every change. Reports with a lower version are ignored. */
  readonly configurationVersion: number;
  /** The highest replica id that the group has ever used. */
  readonly highestId: ReplicaId;
  readonly replicas: readonly MetaReplica[];
}

/** A shard has `NO_SLOTS` while it is the target of a split, and after it has been merged into another shard. */
export interface MetaShard extends GroupMembers, SlotRange {
  readonly id: GroupId;
  /** The cluster version at which the shard's log started. Never changes. */
  readonly initialClusterVersion: number;
  /** See `Ownership.epoch`. Absent until the epoch first changes. */
  readonly epoch?: MapVersion;
  /**
   * The slots that the shard had when its log started. Absent if the shard was created with the cluster and its slots
   * never changed.
   */
  readonly initialSlots?: SlotRange;
  /** When the shard migrated its last slots. */
  readonly mergedAtMs?: WallMs;
  /**
   * The balancer created this shard and may merge it into another. Without this flag, only an operator can remove the
   * shard.
   */
  readonly isAutomatic?: boolean;
}

export interface MetaState extends MemoryState, CoordinationState {
  readonly clusterId: string;
  /** The current cluster version (foundation/base/cluster-version.ts). It never decreases. */
  readonly clusterVersion: number;
  /** The shard map's version, which increases with every change to nodes or shards. */
  readonly mapVersion: MapVersion;
  readonly nextNodeId: NodeId;
  /** The number of replicas per shard that was chosen when the cluster was created. */
  readonly replicas: number;
  readonly nodes: readonly MetaNode[];
  /** Sorted by id, which is unrelated to slot order. */
  readonly shards: readonly MetaShard[];
  /** The meta group's members. */
  readonly metaGroup: GroupMembers;
  /** Absent until the first user or role is stored. */
  readonly users?: StoredTable;
  /** Absent until the first function library is stored. */
  readonly functions?: StoredTable;
  /** Absent until the first request is skipped. */
  readonly skipped?: readonly SkippedRequest[];
  /** The prefixes and databases whose keys are kept together in one shard. May be absent if there are none. */
  readonly placements?: KeyPlacements;
  /** The map version of the last change that moved keys to another shard or slot. Absent if that has never happened. */
  readonly routingVersion?: MapVersion;
  /**
   * `routingChanges` counts the changes that moved keys to another shard or slot. `placementChanges` counts those that
   * were caused by a change to `placements`. SCAN cursors use these counts because they have no space for a map
   * version.
   */
  readonly routingChanges?: number;
  readonly placementChanges?: number;
  /** Absent until a shard is added or retired. */
  readonly nextShardId?: GroupId;
}

export const NO_COORDINATION: CoordinationState = { profiles: [], nextPlanId: 1, plans: [] };

export const EMPTY_META: MetaState = {
  clusterId: '',
  clusterVersion: 0,
  mapVersion: 0,
  nextNodeId: 1,
  replicas: 0,
  nodes: [],
  shards: [],
  metaGroup: { configurationVersion: 0, highestId: 0, replicas: [] },
  settings: [],
  shares: [],
  ...NO_COORDINATION,
};

const LAYOUT = 10;
/** Limits what a malformed count can allocate. */
const COUNT_MAX = 65_536;
/** State flags. */
const HAS_USERS = 1;
const HAS_FUNCTIONS = 2;
/** Shard flags. */
const HAS_INITIAL_SLOTS = 1;
const IS_AUTOMATIC = 2;

export function encodeMetaState(state: MetaState): Uint8Array {
  const w = new ByteWriter(1024);
  w.u8(LAYOUT);
  w.string16(state.clusterId);
  w.u32(state.clusterVersion);
  w.u64(state.mapVersion);
  w.u32(state.nextNodeId);
  w.u32(state.replicas);
  w.u32(state.nodes.length);
  for (const node of state.nodes) {
    w.u32(node.id);
    w.string16(node.instanceId);
    encodeAddresses(w, node.addresses);
    w.u8(NODE_STATES.indexOf(node.state));
    encodeVersions(w, node.versions);
  }
  w.u32(state.shards.length);
  for (const shard of state.shards) {
    w.u32(shard.id);
    putSlots(w, shard);
    w.u32(shard.initialClusterVersion);
    encodeMembers(w, shard);
    w.u64(shard.epoch ?? 0);
    w.u8(
      (shard.initialSlots === undefined ? 0 : HAS_INITIAL_SLOTS) |
        (shard.isAutomatic === true ? IS_AUTOMATIC : 0),
    );
    if (shard.initialSlots !== undefined) putSlots(w, shard.initialSlots);
    w.u64(shard.mergedAtMs ?? 0);
  }
  encodeMembers(w, state.metaGroup);
  encodeMemory(w, state);
  encodeCoordination(w, state);
  w.u8((state.users === undefined ? 0 : HAS_USERS) | (state.functions === undefined ? 0 : HAS_FUNCTIONS));
  if (state.users !== undefined) encodeTable(w, state.users);
  if (state.functions !== undefined) encodeTable(w, state.functions);
  const { skipped = [] } = state;
  w.u32(skipped.length);
  for (const request of skipped) encodeSkipped(w, request);
  w.u32(state.nextShardId ?? 0);
  w.u64(state.routingVersion ?? 0);
  putPlacements(w, state.placements ?? NO_PLACEMENTS);
  if ((state.routingVersion ?? 0) > 0) {
    w.u32(state.routingChanges ?? 0);
    w.u32(state.placementChanges ?? 0);
  }
  return w.take();
}

export function decodeMetaState(bytes: Uint8Array): MetaState {
  const r = new ByteReader(bytes);
  const layout = r.u8();
  if (layout !== LAYOUT)
    throw new RangeError(`the cluster state has layout ${layout}, but this build reads layout ${LAYOUT}`);
  const clusterId = r.string16();
  const clusterVersion = r.u32();
  const mapVersion = r.u64();
  const nextNodeId = r.u32();
  const replicas = r.u32();
  const nodes = list(r, (): MetaNode => {
    const id = r.u32();
    const instanceId = r.string16();
    const addresses = decodeAddresses(r);
    const stateNumber = r.u8();
    const state = NODE_STATES[stateNumber];
    if (state === undefined)
      throw new RangeError(`the meta state has a node in unknown state ${stateNumber}`);
    return { id, instanceId, addresses, state, versions: decodeVersions(r) };
  });
  const shards = list(r, (): MetaShard => {
    const shard = { id: r.u32(), ...readSlots(r), initialClusterVersion: r.u32(), ...decodeMembers(r) };
    const epoch = r.u64();
    const flags = r.u8();
    const initialSlots = (flags & HAS_INITIAL_SLOTS) === 0 ? null : readSlots(r);
    const mergedAtMs = r.u64();
    return {
      ...shard,
      ...(epoch > 0 && { epoch }),
      ...(initialSlots && { initialSlots }),
      ...(mergedAtMs > 0 && { mergedAtMs }),
      ...((flags & IS_AUTOMATIC) !== 0 && { isAutomatic: true }),
    };
  });
  const metaGroup = decodeMembers(r);
  const { settings, shares } = decodeMemory(r);
  const coordination = decodeCoordination(r);
  const tables = r.u8();
  const users = (tables & HAS_USERS) !== 0 && { users: decodeTable(r, USER_TABLE_BYTES_MAX) };
  const functions = (tables & HAS_FUNCTIONS) !== 0 && { functions: decodeTable(r, FUNCTION_TABLE_BYTES_MAX) };
  const skipped = list(r, () => decodeSkipped(r));
  const [nextShardId, routingVersion, placements] = [r.u32(), r.u64(), readPlacements(r)];
  const [routingChanges, placementChanges] = routingVersion > 0 ? [r.u32(), r.u32()] : [0, 0];
  if (r.remaining > 0) throw new RangeError(`the meta state has ${r.remaining} trailing bytes`);
  return {
    clusterId,
    clusterVersion,
    mapVersion,
    nextNodeId,
    replicas,
    nodes,
    shards,
    metaGroup,
    settings,
    shares,
    ...coordination,
    ...users,
    ...functions,
    ...(skipped.length > 0 && { skipped }),
    ...(nextShardId > 0 && { nextShardId }),
    ...(routingVersion > 0 && { routingVersion }),
    ...(routingChanges > 0 && { routingChanges }),
    ...(placementChanges > 0 && { placementChanges }),
    ...(!placements.isEmpty && { placements }),
  };
}

/** Decodes bytes from another node. Returns null if they aren't a valid cluster state. */
export function readMetaState(bytes: Uint8Array): MetaState | null {
  try {
    return decodeMetaState(bytes);
  } catch (error) {
    if (error instanceof RangeError || error instanceof ShortBytesError) return null;
    throw error;
  }
}

/** The group's members, or null if the group doesn't exist. */
export function membersOf(state: MetaState, group: GroupId): GroupMembers | null {
  if (group === META_GROUP) return state.metaGroup;
  return state.shards.find((shard) => shard.id === group) ?? null;
}

export function encodeAddresses(w: ByteWriter, addresses: NodeAddresses): void {
  w.string16(addresses.grpc);
  w.string16(addresses.peer);
  w.string16(addresses.resp);
  w.string16(addresses.http);
  w.string16(addresses.respMoved);
  w.string16(addresses.respSentinel);
}

export function decodeAddresses(r: ByteReader): NodeAddresses {
  const [grpc, peer, resp, http] = [r.string16(), r.string16(), r.string16(), r.string16()];
  return { grpc, peer, resp, respMoved: r.string16(), respSentinel: r.string16(), http };
}

export function encodeVersions(w: ByteWriter, versions: VersionRange): void {
  w.u32(versions.min);
  w.u32(versions.max);
}

export function decodeVersions(r: ByteReader): VersionRange {
  const versions = { min: r.u32(), max: r.u32() };
  if (versions.min > versions.max)
    throw new RangeError(`invalid version range ${versions.min} to ${versions.max}`);
  return versions;
}

/** u64 configuration version | u32 highest id | u32 count | (u32 replica | u32 node | u8 is learner)… */
export function encodeMembers(w: ByteWriter, members: GroupMembers): void {
  w.u64(members.configurationVersion);
  w.u32(members.highestId);
  w.u32(members.replicas.length);
  for (const { replica, node, isLearner } of members.replicas) {
    w.u32(replica);
    w.u32(node);
    w.u8(isLearner ? 1 : 0);
  }
}

export function decodeMembers(r: ByteReader): GroupMembers {
  const configurationVersion = r.u64();
  const highestId = r.u32();
  const replicas = list(r, () => ({ replica: r.u32(), node: r.u32(), isLearner: r.u8() === 1 }));
  return { configurationVersion, highestId, replicas };
}

/** A new group's initial members, which are all voters. */
export function firstMembers(
  homes: readonly { readonly replica: ReplicaId; readonly node: NodeId }[],
): GroupMembers {
  return {
    configurationVersion: 1,
    highestId: homes.reduce((highest, { replica }) => Math.max(highest, replica), 0),
    replicas: homes.map(({ replica, node }) => ({ replica, node, isLearner: false })),
  };
}

function list<T>(r: ByteReader, item: () => T): T[] {
  const count = r.u32();
  if (count > COUNT_MAX) throw new RangeError(`the meta state has a list with too many items: ${count}`);
  const items: T[] = [];
  for (let i = 0; i < count; i++) items.push(item());
  return items;
}

// ---- coordination -----------------------------------------------------------------------------------------------
//
// The coordinator's part of the meta group's state: what nodes reported at startup, and the plans.
//
//   u32 count | profile… | u32 next plan id | u32 count | plan…       (plans.ts)
//   profile: u32 node | u32 weight | u64 boot number | string16 nonce | u32 count | string16 label…

/** What a node reported at its last start. */
export interface NodeProfile extends StartProfile {
  readonly node: NodeId;
}

export interface CoordinationState {
  /** Sorted by node id. A node that hasn't reported has no profile. */
  readonly profiles: readonly NodeProfile[];
  readonly nextPlanId: number;
  /** All unfinished plans and the most recently finished ones, sorted by id. */
  readonly plans: readonly Plan[];
}

const PROFILES_MAX = 65_536;
const PLANS_MAX = 65_536;

export function encodeCoordination(w: ByteWriter, state: CoordinationState): void {
  w.u32(state.profiles.length);
  for (const profile of state.profiles) {
    w.u32(profile.node);
    encodeProfile(w, profile);
  }
  w.u32(state.nextPlanId);
  w.u32(state.plans.length);
  for (const plan of state.plans) encodePlan(w, plan);
}

export function decodeCoordination(r: ByteReader): CoordinationState {
  const profiles = listOf(r, PROFILES_MAX, () => ({ node: r.u32(), ...decodeProfile(r) }));
  const nextPlanId = r.u32();
  return { profiles, nextPlanId, plans: listOf(r, PLANS_MAX, () => decodePlan(r)) };
}

export function encodeProfile(w: ByteWriter, profile: StartProfile): void {
  w.u32(profile.weight);
  w.u64(profile.bootNumber);
  w.string16(profile.nonce);
  w.u32(profile.labels.length);
  for (const label of profile.labels) w.string16(label);
}

export function decodeProfile(r: ByteReader): StartProfile {
  const [weight, bootNumber, nonce] = [r.u32(), r.u64(), r.string16()];
  return { weight, bootNumber, nonce, labels: listOf(r, LABELS_MAX, () => r.string16()) };
}

// ---- users and functions ----------------------------------------------------------------------------------------
//
// The tables of users and of function libraries, which the meta group stores as opaque bytes
// (docs/design/security.md#users and docs/design/data.md#functions).
//
//   in the state:  u64 version | u32 length | table
//   storeUsers:    u8 18 | u64 version of the table that was changed, 0 for none | u32 length | new table
//   storeFunctions: u8 36 | the same operands | string16 expected value of the `readOnly` setting

/** The size is limited because the table is included whenever a node stores or sends the meta state. */
export const USER_TABLE_BYTES_MAX = 256 * 1024;
export const FUNCTION_TABLE_BYTES_MAX = 1024 * 1024;

export interface StoredTable {
  /** The map version at which the table was stored. */
  readonly version: MapVersion;
  readonly table: Uint8Array;
}

export function encodeTable(w: ByteWriter, { version, table }: StoredTable): void {
  w.u64(version);
  w.u32(table.length);
  w.bytes(table);
}

export function decodeTable(r: ByteReader, bytesMax: number): StoredTable {
  const version = r.u64();
  const length = r.u32();
  if (length > bytesMax)
    throw new RangeError(`the meta state has a table that is too large: ${length} bytes`);
  return { version, table: r.bytes(length) };
}

// ---- skipped requests -------------------------------------------------------------------------------------------
//
// Requests in shard logs that an operator turned into errors (docs/design/raft.md#apply-failures). They are kept
// forever, because any replica may still replay them.
//
//   request       u32 group | u64 index | u64 term | u32 position | u8 count | u32 abandoned replica…
//   in the state  u32 count | request…
//   skipRequest   u8 25 | u64 map version | request

/** The length is limited because the list is included whenever a node stores or sends the meta state. */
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
