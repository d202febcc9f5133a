/**
 * The cluster's event list, as stored by the meta group's replicas (docs/design/cluster.md#events). It isn't part of
 * `MetaState`, so an event doesn't create a new shard map version and isn't sent to every node.
 *
 * Invariants: ids increase by one, a batch is added only once, and the list has at most `EVENTS_MAX` events.
 *
 * Encoding:
 *   u8 layout 1 | u64 last id | u32 count | (u64 id | event)…
 *   | u32 count | (u32 node | u64 boot number | u64 sequence)…
 *
 * A full list drops the oldest event of its most frequent kind, so that a flood doesn't push out rare events.
 */
import {
  count,
  ByteReader,
  ByteWriter,
  describeAutomatic,
  describePlaced,
  META_GROUP,
  type GroupId,
  type NodeId,
  type WallMs,
} from '../../foundation/base/index.js';
import type { ClusterEventKind } from '../../foundation/ports/index.js';
import { HOLD_PREFIX } from './holds.js';
import { CommandKind } from './outcome.js';
import { describeSlots } from './slot-migrations.js';
import { isRetired, placementsOf } from './ownership.js';
import { isMoveFinished, type Move, type Plan, type ReplicaPlacement } from './plans.js';
import { historyOf } from './recoveries.js';
import { wantedReplicas } from './node-states.js';
import { SMALL_START_ENTRY } from './small-start.js';
import type { MetaState } from './state.js';
import { REPLACED_NODES_ENTRY } from './replaced-nodes.js';
import { LEADERS_BY_LOAD_ENTRY } from './settings-and-shares.js';

export const EVENTS_MAX = 2000;
const LAYOUT = 1;

export interface StoredEvent extends NewEvent {
  readonly id: number;
}

export class EventList {
  /** The newest event's id, or 0 if there are no events yet. */
  lastId = 0;
  private readonly events: StoredEvent[] = [];
  private readonly countsByKind = new Map<string, number>();
  /** Each node's last batch. */
  private readonly batches = new Map<NodeId, Pick<EventBatch, 'bootNumber' | 'sequence'>>();

  /** Oldest first. */
  get all(): readonly StoredEvent[] {
    return this.events;
  }

  add(event: NewEvent): void {
    this.keep({ ...event, id: ++this.lastId });
    if (this.events.length > EVENTS_MAX) this.dropOne();
  }

  /** Ignores a duplicate batch, and a batch whose sender isn't one of the cluster's `nodes`. */
  addBatch({ sender, bootNumber, sequence, events }: EventBatch, nodes: ReadonlySet<NodeId>): void {
    const last = this.batches.get(sender) ?? { bootNumber: -1, sequence: 0 };
    const isNew = bootNumber === last.bootNumber ? sequence > last.sequence : bootNumber > last.bootNumber;
    if (!isNew || !nodes.has(sender)) return;
    for (const node of this.batches.keys()) if (!nodes.has(node)) this.batches.delete(node);
    this.batches.set(sender, { bootNumber, sequence });
    for (const event of events) this.add(event);
  }

  encode(): Uint8Array {
    const w = new ByteWriter(4096);
    w.u8(LAYOUT);
    w.u64(this.lastId);
    w.u32(this.events.length);
    for (const event of this.events) {
      w.u64(event.id);
      encodeEvent(w, event);
    }
    w.u32(this.batches.size);
    for (const [node, { bootNumber, sequence }] of this.batches) {
      w.u32(node);
      w.u64(bootNumber);
      w.u64(sequence);
    }
    return w.take();
  }

  /** Throws `RangeError` or `ShortBytesError`. */
  static decode(bytes: Uint8Array): EventList {
    const r = new ByteReader(bytes);
    const layout = r.u8();
    if (layout !== LAYOUT)
      throw new RangeError(`the event list has layout ${layout}, but this build reads layout ${LAYOUT}`);
    const list = new EventList();
    list.lastId = r.u64();
    for (let left = r.u32(); left > 0; left--) list.keep({ id: r.u64(), ...decodeEvent(r) });
    for (let left = r.u32(); left > 0; left--)
      list.batches.set(r.u32(), { bootNumber: r.u64(), sequence: r.u64() });
    if (r.remaining > 0) throw new RangeError(`the event list has ${r.remaining} trailing bytes`);
    return list;
  }

  private keep(event: StoredEvent): void {
    this.events.push(event);
    this.countsByKind.set(event.kind, (this.countsByKind.get(event.kind) ?? 0) + 1);
  }

  /** Drops the oldest event of the most frequent kind, so that a flood of one kind doesn't push out the others. */
  private dropOne(): void {
    const { events, countsByKind } = this;
    const most = Math.max(...countsByKind.values());
    const at = events.findIndex(({ kind }) => countsByKind.get(kind) === most);
    const [{ kind }] = events.splice(at, 1) as [StoredEvent];
    if (most === 1) countsByKind.delete(kind);
    else countsByKind.set(kind, most - 1);
  }
}

// ---- event batch ------------------------------------------------------------------------------------------------
//
// The encoding of events, and the command with which a node adds events to the cluster's list.
//
//   event:        u64 wall ms | string16 kind | u32 node | u32 shard | u32 count | string16 text
//   batch:        u32 node | u64 boot number | u64 sequence | u16 count | event…
//   recordEvents: u8 24 | batch

export const EVENT_TEXT_LENGTH_MAX = 300;
export const BATCH_EVENTS_MAX = 256;
const KIND = /^[a-z_]{1,32}$/;

export interface NewEvent {
  readonly atMs: WallMs;
  /** A newer build may record kinds that this one doesn't know. */
  readonly kind: string;
  readonly node: NodeId;
  readonly shard: GroupId;
  /** How many events this one stands for. A node merges events of one kind when they occur too often. */
  readonly count: number;
  readonly text: string;
}

export interface EventBatch {
  /** The node that sent the batch. Together with the boot number and sequence, it identifies duplicates. */
  readonly sender: NodeId;
  readonly bootNumber: number;
  readonly sequence: number;
  readonly events: readonly NewEvent[];
}

export function encodeEventBatch({ sender, bootNumber, sequence, events }: EventBatch): Uint8Array {
  const w = new ByteWriter(256);
  w.u32(sender);
  w.u64(bootNumber);
  w.u64(sequence);
  w.u16(events.length);
  for (const event of events) encodeEvent(w, event);
  return w.take();
}

export function encodeRecordEvents(batch: Uint8Array): Uint8Array {
  const w = new ByteWriter(batch.length + 1);
  w.u8(CommandKind.recordEvents);
  w.bytes(batch);
  return w.take();
}

/** Throws `RangeError` or `ShortBytesError`. */
export function decodeEventBatch(r: ByteReader): EventBatch {
  const [sender, bootNumber, sequence, count] = [r.u32(), r.u64(), r.u64(), r.u16()];
  if (count > BATCH_EVENTS_MAX) throw new RangeError(`too many events in one batch: ${count}`);
  const events = Array.from({ length: count }, () => decodeEvent(r));
  if (r.remaining > 0) throw new RangeError(`the event batch has ${r.remaining} trailing bytes`);
  return { sender, bootNumber, sequence, events };
}

export function encodeEvent(w: ByteWriter, { atMs, kind, node, shard, count, text }: NewEvent): void {
  w.u64(atMs);
  w.string16(kind);
  w.u32(node);
  w.u32(shard);
  w.u32(count);
  w.string16(text);
}

export function decodeEvent(r: ByteReader): NewEvent {
  const [atMs, kind] = [r.u64(), r.string16()];
  const event = { atMs, kind, node: r.u32(), shard: r.u32(), count: r.u32(), text: r.string16() };
  if (!KIND.test(kind) || event.text.length > EVENT_TEXT_LENGTH_MAX) throw new RangeError('malformed event');
  return event;
}

/** Makes text safe for an event: truncates it, and replaces terminal control characters and lone surrogates. */
export function eventText(text: string): string {
  const short = text.length > EVENT_TEXT_LENGTH_MAX ? `${text.slice(0, EVENT_TEXT_LENGTH_MAX - 1)}…` : text;
  return short.replace(/[\p{Cc}\p{Cs}\p{Zl}\p{Zp}\p{Bidi_Control}]/gu, '?');
}

/**
 * The name of the setting that makes the cluster read-only (foundation/settings/cluster-values.ts). Its value may end
 * with a number that identifies the one client that may still write. Events omit that number, because it is meaningless
 * to people.
 */
const READ_ONLY = 'readOnly';
/**
 * The entries of `MetaState.settings` in which backups and restores keep their state. They may contain locations and
 * prefixes, so events never show them.
 */
const LAST_BACKUP = 'backup:last';
const ARCHIVE = 'backup:archive';
const RESTORE = 'restore:state';
const NOT_SET = 'not set';

export type AddEvent = (kind: ClusterEventKind, text: string, node?: NodeId, shard?: GroupId) => void;

/**
 * Derives events from a change to the cluster state. Every meta group replica does this as it applies the change, so
 * these events need no log entry, and are never lost or duplicated.
 *
 * All replicas must assign the same event ids, so they must agree on which changes produce events. Changing that
 * requires a new cluster version. Rewording an event doesn't.
 */
export function addEventsBetween(before: MetaState, after: MetaState, add: AddEvent): void {
  const { clusterId, clusterVersion, nodes, shards } = after;
  if (historyOf(after.metaGroup) !== historyOf(before.metaGroup))
    return add('cluster_recovered', 'the meta group was recovered from one copy; later changes may be lost');
  if (before.clusterId === '') {
    const size = `${count(nodes.length, 'node')} and ${count(shards.length, 'shard')}`;
    return add('cluster_created', `cluster ${clusterId} was created with ${size}`);
  }
  if (clusterVersion !== before.clusterVersion)
    add('upgrade', `the cluster version is now ${clusterVersion}`);
  if (nodes !== before.nodes || after.profiles !== before.profiles) addNodeEvents(before, after, add);
  if (after.settings !== before.settings) addSettingEvents(before, after, add);
  if (after.placements !== before.placements) addPlacementEvents(before, after, add);
  if (after.plans !== before.plans) addPlanEvents(before, after, add);
  if (shards.length < before.shards.length) {
    for (const { id } of before.shards.filter((shard) => isRetired(after, shard.id)))
      add('shard_retired', `shard ${id} was deleted because it has no slots`, 0, id);
  }
  if (after.users?.version !== before.users?.version) add('users', 'users, roles or tokens were changed');
  for (const { group, index, position } of after.skipped?.slice(before.skipped?.length ?? 0) ?? [])
    add('request_skipped', `request ${position} of entry ${index} in shard ${group} was skipped`, 0, group);
}

function addPlacementEvents(before: MetaState, after: MetaState, add: AddEvent): void {
  const [former, present] = [placementsOf(before), placementsOf(after)];
  for (const placement of former.list)
    if (present.find(placement) === undefined)
      add('placement', `${describePlaced(placement)} is no longer placed`);
  for (const placement of present.list) {
    if (former.find(placement)?.slot === placement.slot) continue;
    const why = placement.automatic === undefined ? '' : ` (${describeAutomatic(placement.automatic)})`;
    const shard = after.shards.find(
      ({ firstSlot, lastSlot }) => firstSlot <= placement.slot && placement.slot <= lastSlot,
    );
    add('placement', `${describePlaced(placement)} is placed in shard ${shard?.id}${why}`, 0, shard?.id);
  }
}

function addNodeEvents(before: MetaState, after: MetaState, add: AddEvent): void {
  const states = new Map(before.nodes.map(({ id, state }) => [id, state]));
  for (const { id, state, addresses } of after.nodes) {
    if (!states.has(id)) add('node_joined', `node ${id} joined at ${addresses.grpc}`, id);
    else if (states.get(id) !== state) add('node_state', `node ${id} is now ${state}`, id);
  }
  const boots = new Map(before.profiles.map(({ node, bootNumber }) => [node, bootNumber]));
  for (const { node, bootNumber } of after.profiles) {
    if (bootNumber > (boots.get(node) ?? Infinity)) add('node_started', `node ${node} restarted`, node);
  }
}

function addSettingEvents(before: MetaState, after: MetaState, add: AddEvent): void {
  const valueOf = ({ settings }: MetaState, name: string): string => {
    const value = settings.find((setting) => setting.name === name)?.value ?? NOT_SET;
    return value.replace(/ \[writer \d+\]$/, '');
  };
  for (const name of new Set([...before.settings, ...after.settings].map(({ name }) => name))) {
    const [was, is] = [valueOf(before, name), valueOf(after, name)];
    // Settings named `readOnly.*` produce no events, because they change constantly while another cluster's data is
    // being copied into this one.
    if (was === is || name === LEADERS_BY_LOAD_ENTRY || name.startsWith(`${READ_ONLY}.`)) continue;
    if (name.startsWith(HOLD_PREFIX) || name === ARCHIVE || name === REPLACED_NODES_ENTRY) continue;
    if (name === SMALL_START_ENTRY) addGrowthEvent(before, after, add);
    else if (name === LAST_BACKUP) add('backup', 'a backup finished');
    else if (name === RESTORE) addRestoreEvents(was, is, add);
    else if (name !== READ_ONLY) add('setting', `${name} changed from ${was} to ${is}`);
    else if (!isWritable(is)) add('read_only', `the cluster is read-only: ${is}`);
    else if (!isWritable(was))
      add('writable', `the cluster accepts writes again; the reason for read-only mode was: ${was}`);
  }
}

function addGrowthEvent(before: MetaState, after: MetaState, add: AddEvent): void {
  const [was, is] = [wantedReplicas(before), wantedReplicas(after)];
  if (is > was) add('setting', `replicas changed from ${was} to ${is}, because enough nodes have joined`);
}

/** Adds an event when a restore starts or ends. Its intermediate steps produce no events. */
function addRestoreEvents(was: string, is: string, add: AddEvent): void {
  const isRunning = (value: string): boolean => value !== NOT_SET && !value.startsWith('{"endedBy"');
  if (isRunning(was) !== isRunning(is))
    add('restore', isRunning(is) ? 'a restore started' : 'the restore ended');
}

function isWritable(readOnly: string): boolean {
  return readOnly === NOT_SET || readOnly === 'off';
}

function addPlanEvents(before: MetaState, after: MetaState, add: AddEvent): void {
  for (const plan of after.plans) {
    const former = before.plans.find(({ id }) => id === plan.id);
    if (former === plan) continue;
    const name = `plan ${plan.id} (${plan.kind})`;
    if (former === undefined) {
      const why = plan.note === '' ? '' : `: ${plan.note}`;
      const moves = plan.slotMigration === undefined ? ` with ${count(plan.moves.length, 'move')}` : '';
      add('plan_started', `${name} started${moves}${why}`, plan.node, plan.slotMigration?.source);
      continue;
    }
    addMoveEvents(former, plan, add);
    addSlotMigrationEvents(former, plan, add);
    if (former.state !== plan.state) add('plan_state', `${name} is ${plan.state}`, plan.node);
  }
}

function addSlotMigrationEvents(former: Plan, { id, kind, state, slotMigration }: Plan, add: AddEvent): void {
  if (slotMigration === undefined) return;
  const { source, target, slots, placements, isCommitted, movedSlotCount, note } = slotMigration;
  const moved = movedSlotCount === 0 ? 'no keys' : `only ${count(movedSlotCount, 'slot')}`;
  if (isCommitted && former.slotMigration?.isCommitted === false) {
    const what =
      placements === null
        ? `${describeSlots(slots)} moved from shard ${source} to shard ${target}`
        : "a placement's keys moved to their shards";
    add('slot_migration', `${what} (plan ${id})`, 0, target);
  }
  if (state === 'aborting' && former.state !== 'aborting')
    add(
      'slot_migration_aborted',
      `plan ${id} (${kind}) moved ${moved}${note === '' ? '' : `: ${note}`}`,
      0,
      source,
    );
}

function addMoveEvents(former: Plan, plan: Plan, add: AddEvent): void {
  for (const [at, move] of plan.moves.entries()) {
    const formerMove = former.moves[at];
    // A move that never started changed nothing.
    if (formerMove === undefined || formerMove.phase === 'planned') continue;
    if (isMoveFinished(formerMove) || !isMoveFinished(move)) continue;
    add('move', `${describeMove(move)} (plan ${plan.id})`, move.add[0]?.node ?? 0, move.group);
  }
}

function describeMove({ group, add, drop, phase, note }: Move): string {
  const name = group === META_GROUP ? 'the meta group' : `shard ${group}`;
  const nodes = (placements: readonly ReplicaPlacement[]): string =>
    `node ${placements.map(({ node }) => node).join(', ')}`;
  if (phase === 'aborted') return `a move of ${name} was rolled back${note === '' ? '' : `: ${note}`}`;
  if (add.length === 0) return `${name} removed its replica on ${nodes(drop)}`;
  if (drop.length === 0) return `${name} added a replica on ${nodes(add)}`;
  return `${name} moved from ${nodes(drop)} to ${nodes(add)}`;
}
