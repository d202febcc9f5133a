/**
 * The commands that change the meta group's state. All are idempotent, so it is safe to retry one after an unknown
 * outcome.
 *
 *   bootstrap: u8 1 | encoded state            (ignored once there is a cluster)
 *   report: u8 4 | u32 group | members         (a group's configuration; stored if its version is higher, and rejected
 *                                               if it can't have come from the group's leader)
 *   set:    u8 5 | name | value | [expected]   (a cluster setting; an empty value restores the default)
 *   shares: u8 6 | u64 map version | u32 count | (u32 group | u64 bytes | u64 items)…
 *                                              (the shards' memory shares; ignored if the map has changed since)
 *   raise:  u8 8 | u32 to                      (raises the cluster version, if every node supports it)
 *
 * The other commands are in node-commands.ts, plan-commands.ts, slot-migrations.ts, recoveries.ts and events.ts.
 * state.ts describes the encoding of users and skipped requests.
 *
 * Result: u8 0 | u32 id | [encoded state]                 applied; id is the affected plan or node (0: none), and only
 *                                                         command kinds 1 to 8 return the new state
 *         u8 6                                            malformed; nothing changed
 *         u8 7 | u8 reason | string16 message | u32 0     rejected; nothing changed (like a shard's `failed` result)
 */
import {
  ByteReader,
  ByteWriter,
  META_GROUP,
  type GroupId,
  type MapVersion,
  type WallMs,
} from '../../foundation/base/index.js';
import { applyAdmit, applyForget, applyRegister } from './node-commands.js';
import { raiseRejection, readRaise, replicasRejection, withVersionRaised } from './node-states.js';
import { CommandKind, rejected, type MetaOutcome } from './outcome.js';
import {
  applyBeginSlotMigration,
  applySlotMigrationStep,
  applyPlace,
  applyRetire,
} from './slot-migrations.js';
import { applyAdvance, applyBeginPlan, applyPrefer, applyPlanAction } from './plan-commands.js';
import {
  applyRecovered,
  REPLICA_ID_GAP,
  VERSION_GAP,
  applyAdoptShards,
  applyConfirmOwnership,
} from './recoveries.js';
import {
  encodeSettingOperands,
  encodeSharesOperands,
  withSetting,
  withShares,
  type NewShare,
} from './settings-and-shares.js';
import {
  decodeMembers,
  decodeMetaState,
  decodeSkipped,
  decodeTable,
  FUNCTION_TABLE_BYTES_MAX,
  USER_TABLE_BYTES_MAX,
  encodeMembers,
  encodeMetaState,
  encodeSkipped,
  encodeTable,
  isSkipped,
  membersOf,
  SKIPPED_REQUESTS_MAX,
  type GroupMembers,
  type MetaState,
  type SkippedRequest,
  type StoredTable,
} from './state.js';

export function encodeBootstrap(state: MetaState): Uint8Array {
  const w = new ByteWriter(1024);
  w.u8(CommandKind.bootstrap);
  w.bytes(encodeMetaState(state));
  return w.take();
}

export function encodeRaise(to: number): Uint8Array {
  const w = new ByteWriter(8);
  w.u8(CommandKind.raise);
  w.u32(to);
  return w.take();
}

/** A report that changes nothing, used for linearizable reads of the state. */
export const EMPTY_REPORT: GroupMembers = { configurationVersion: 0, highestId: 0, replicas: [] };

/**
 * Encodes a leader's report of its group's configuration. A report with version 0 changes nothing, and serves as a
 * linearizable read.
 */
export function encodeReport(group: GroupId, members: GroupMembers): Uint8Array {
  const w = new ByteWriter(256);
  w.u8(CommandKind.report);
  w.u32(group);
  encodeMembers(w, members);
  return w.take();
}

export function encodeSetting(name: string, value: string, expected = ''): Uint8Array {
  const w = new ByteWriter(128);
  w.u8(CommandKind.set);
  encodeSettingOperands(w, name, value, expected);
  return w.take();
}

/** `seen` is the map version from which the shares were computed. */
export function encodeShares(seen: MapVersion, shares: readonly NewShare[]): Uint8Array {
  const w = new ByteWriter(1024);
  w.u8(CommandKind.shares);
  encodeSharesOperands(w, seen, shares);
  return w.take();
}

/** `users.version` is the version of the existing table that the new table was derived from. */
export function encodeStoreUsers(users: StoredTable): Uint8Array {
  const w = new ByteWriter(1024);
  w.u8(CommandKind.storeUsers);
  encodeTable(w, users);
  return w.take();
}

/** `version` and `readOnly` are from the state that the new table was derived from. */
export interface FunctionsChange extends StoredTable {
  readonly readOnly: string;
}

export function encodeStoreFunctions(change: FunctionsChange): Uint8Array {
  const w = new ByteWriter(1024);
  w.u8(CommandKind.storeFunctions);
  encodeTable(w, change);
  w.string16(change.readOnly);
  return w.take();
}

export function readOnlyValueOf({ settings }: MetaState): string {
  return settings.find(({ name }) => name === 'readOnly')?.value ?? '';
}

/**
 * Encodes an operator's decision to skip a request in a shard's log (docs/design/raft.md#apply-failures). The
 * shard's replicas are queried first, and `seen` is the map version from before that query.
 */
export function encodeSkipRequest(seen: MapVersion, request: SkippedRequest): Uint8Array {
  const w = new ByteWriter(64);
  w.u8(CommandKind.skipRequest);
  w.u64(seen);
  encodeSkipped(w, request);
  return w.take();
}

/** Applies one command at the log's time. A malformed command throws before anything changes. */
export function applyMetaCommand(state: MetaState, bytes: Uint8Array, nowMs: WallMs = 0): MetaOutcome {
  const r = new ByteReader(bytes);
  const kind = r.u8();
  switch (kind) {
    case CommandKind.bootstrap: {
      const first = decodeMetaState(r.bytes(r.remaining));
      return { state: state.clusterId === '' ? first : state, nodeId: 0 };
    }
    case CommandKind.raise: {
      const to = readRaise(r);
      const rejection = raiseRejection(state, to);
      if (rejection !== null) return rejected(state, 'UNSUPPORTED_VERSION', rejection);
      if (to === state.clusterVersion) return { state, nodeId: 0 };
      return { state: withVersionRaised(state, to), nodeId: 0 };
    }
    case CommandKind.report: {
      const group = r.u32();
      return report(state, group, decodeMembers(r));
    }
    case CommandKind.set: {
      const settings = withSetting(state.settings, r);
      if (settings === state.settings) return { state, nodeId: 0 };
      const rejection = replicasRejection(state, settings);
      if (rejection !== null) return rejected(state, 'REJECTED', rejection);
      return { state: { ...state, settings, mapVersion: state.mapVersion + 1 }, nodeId: 0 };
    }
    case CommandKind.shares: {
      const shares = withShares(state, new Set(state.shards.map(({ id }) => id)), r);
      if (shares === state.shares) return { state, nodeId: 0 };
      return { state: { ...state, shares, mapVersion: state.mapVersion + 1 }, nodeId: 0 };
    }
    case CommandKind.register:
      return applyRegister(state, r);
    case CommandKind.admit:
      return applyAdmit(state, r, nowMs);
    case CommandKind.forget:
      return applyForget(state, r);
    case CommandKind.beginPlan:
      return applyBeginPlan(state, r, nowMs);
    case CommandKind.advance:
      return applyAdvance(state, r, nowMs);
    case CommandKind.planAction:
      return applyPlanAction(state, r, nowMs);
    case CommandKind.prefer:
      return applyPrefer(state, r);
    case CommandKind.recovered:
      return applyRecovered(state, r);
    case CommandKind.adoptShards:
      return applyAdoptShards(state, r, nowMs);
    case CommandKind.confirmOwnership:
      return applyConfirmOwnership(state, r);
    case CommandKind.storeUsers:
      return storeUsers(state, decodeTable(r, USER_TABLE_BYTES_MAX));
    case CommandKind.storeFunctions:
      return storeFunctions(state, decodeTable(r, FUNCTION_TABLE_BYTES_MAX), r.string16());
    case CommandKind.skipRequest:
      return skipRequest(state, r.u64(), decodeSkipped(r));
    case CommandKind.place:
      return applyPlace(state, r);
    case CommandKind.beginSlotMigration:
      return applyBeginSlotMigration(state, r, nowMs);
    case CommandKind.slotMigrationStep:
      return applySlotMigrationStep(state, r, nowMs);
    case CommandKind.retire:
      return applyRetire(state, r, nowMs);
    default:
      throw new RangeError(`unknown meta command ${kind}`);
  }
}

function storeUsers(state: MetaState, { version, table }: StoredTable): MetaOutcome {
  if (version !== (state.users?.version ?? 0))
    return rejected(state, 'STALE_MAP', 'the users were changed concurrently');
  const mapVersion = state.mapVersion + 1;
  return { state: { ...state, mapVersion, users: { version: mapVersion, table } }, nodeId: 0 };
}

function storeFunctions(state: MetaState, { version, table }: StoredTable, readOnly: string): MetaOutcome {
  if (version !== (state.functions?.version ?? 0) || readOnly !== readOnlyValueOf(state))
    return rejected(state, 'STALE_MAP', 'the function libraries were changed concurrently');
  const mapVersion = state.mapVersion + 1;
  return { state: { ...state, mapVersion, functions: { version: mapVersion, table } }, nodeId: 0 };
}

function skipRequest(state: MetaState, seen: MapVersion, request: SkippedRequest): MetaOutcome {
  const { skipped = [], mapVersion } = state;
  if (isSkipped(state, request)) return { state, nodeId: 0 };
  // Reject the command if the map has changed since the replicas were queried, because their responses may be out of
  // date. A node that has restarted since then may have applied the request that is to be skipped, and a new member
  // wasn't queried at all.
  if (seen !== mapVersion)
    return rejected(
      state,
      'REJECTED',
      'the cluster changed while the replicas were being checked; try again',
    );
  if (skipped.length >= SKIPPED_REQUESTS_MAX)
    return rejected(state, 'REJECTED', `a cluster can skip at most ${SKIPPED_REQUESTS_MAX} requests`);
  return { state: { ...state, skipped: [...skipped, request], mapVersion: mapVersion + 1 }, nodeId: 0 };
}

function report(state: MetaState, group: GroupId, members: GroupMembers): MetaOutcome {
  const known = membersOf(state, group);
  if (known === null || members.configurationVersion <= known.configurationVersion)
    return { state, nodeId: 0 };
  const problem = rejectionOfReport(state, known, members);
  if (problem !== null)
    return rejected(state, 'REJECTED', `group ${group}'s leader can't have this configuration: ${problem}`);
  const next = inFormerOrder(known, members);
  const mapVersion = state.mapVersion + 1;
  if (group === META_GROUP) return { state: { ...state, mapVersion, metaGroup: next }, nodeId: 0 };
  const shards = state.shards.map((shard) => (shard.id === group ? { ...shard, ...next } : shard));
  return { state: { ...state, mapVersion, shards }, nodeId: 0 };
}

/**
 * Preserves the order of the replicas, because the first is the preferred leader. A replica that replaces another on
 * the same node takes its position.
 */
function inFormerOrder(known: GroupMembers, members: GroupMembers): GroupMembers {
  const placeOf = (node: number): number => {
    const at = known.replicas.findIndex((replica) => replica.node === node);
    return at < 0 ? known.replicas.length : at;
  };
  const replicas = [...members.replicas].sort(
    (a, b) => placeOf(a.node) - placeOf(b.node) || a.replica - b.replica,
  );
  return { ...members, replicas };
}

// ---- report validation ------------------------------------------------------------------------------------------
//
// Checks whether a report of a group's configuration could have come from its leader. The meta group knows about groups
// only through these reports, so it rejects anything that a group never does: listing a replica twice, moving one to
// another node, having no voters, or raising its version or replica ids by too much.

/**
 * How far a report may raise a group's configuration version, unless the group was recovered. Real increases are small,
 * because the meta group initiates most changes itself. A group changes on its own only to replace a replica that may
 * have lost data. That takes three versions.
 */
const VERSIONS_MISSED_MAX = 1_000;
/**
 * The maximum number of a group's recoveries that the meta group may have missed. Each recovery makes the group's
 * version and replica ids jump (recoveries.ts).
 */
const RECOVERIES_MISSED_MAX = 100;

/** Why a report with a higher version is impossible, or null if it is possible. */
export function rejectionOfReport(
  { nextNodeId }: MetaState,
  known: GroupMembers,
  { configurationVersion, highestId, replicas }: GroupMembers,
): string | null {
  const ids = highestId - known.highestId;
  const wasRecovered = ids >= REPLICA_ID_GAP;
  const versionsMax = wasRecovered ? RECOVERIES_MISSED_MAX * VERSION_GAP : VERSIONS_MISSED_MAX;
  if (ids < 0 || ids > RECOVERIES_MISSED_MAX * REPLICA_ID_GAP)
    return `its highest replica id went from ${known.highestId} to ${highestId}`;
  if (configurationVersion - known.configurationVersion > versionsMax)
    return `its version went from ${known.configurationVersion} to ${configurationVersion}`;
  if (!replicas.some(({ isLearner }) => !isLearner)) return 'it has no voter';
  if (new Set(replicas.map(({ replica }) => replica)).size < replicas.length)
    return 'it lists a replica twice';
  for (const { replica, node } of replicas) {
    if (node === 0 || node >= nextNodeId) return `there is no node ${node}`;
    if (replica === 0 || replica > highestId) return `replica ${replica} is above its highest id`;
    const before = known.replicas.find((other) => other.replica === replica);
    if (before !== undefined && before.node !== node) return `replica ${replica} is on node ${before.node}`;
  }
  return null;
}
