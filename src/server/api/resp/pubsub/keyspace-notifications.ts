/**
 * Keyspace notifications, which are Redis-compatible messages about key changes. The `notify.keyspaceEvents` setting
 * selects which ones are sent (foundation/settings/cluster-values.ts).
 *
 *   __keyspace@0__:KEY     what happened, such as `set` or `expired`
 *   __keyevent@0__:EVENT   the key
 *
 * Events of hashes also have channels that name the fields. FIELDS is a list such as `1:a,2:bc`.
 *
 *   __subkeyspace@0__:KEY              EVENT|FIELDS
 *   __subkeyevent@0__:EVENT            LENGTH:KEY|FIELDS
 *   __subkeyspaceitem@0__:KEY\nFIELD   EVENT
 *   __subkeyspaceevent@0__:EVENT|KEY   FIELDS
 *
 * All shard leaders send their changes to a node, which turns them into notifications for its own clients. A listener
 * with `routing=moved` serves Redis Cluster clients, which subscribe on every node. To avoid duplicates, those clients
 * get only the notifications of the shards that this node leads. A node that is listed as a replica notifies them of the
 * shards that it follows, as in Redis, because ioredis subscribes on one node of any role.
 *
 * A missing key is no change, so the node that looked it up sends it: `keyMisses` has (u8 database | u16 length | key)…
 * An empty one means that misses were dropped.
 */
import {
  ByteReader,
  ByteWriter,
  EMPTY_BYTES,
  encodeUtf8,
  type GroupId,
  equalBytes,
  type NodeId,
} from '../../../../foundation/base/index.js';
import {
  commandNamed,
  EVENT_CLASSES,
  EventKind,
  EventName,
  firstKeyAt,
  isMoveTarget,
  lastKeyAt,
  Prior,
  type KeyObservers,
} from '../../../../shard/kv/index.js';
import { hasWord, type Arguments } from '../../../../shard/protocol/index.js';
import type { Timers } from '../../../../foundation/ports/index.js';
import { wantsKeyspaceEvents } from '../../../../foundation/settings/index.js';
import {
  type KeyChangeListener,
  type KeyChanges,
  BusTopic,
  Interest,
  type BusListener,
  type Interests,
  type MessageBus,
} from '../../../../cluster/bus/index.js';
import type { ClusterDirectory } from '../../../../foundation/topology/index.js';
import { followedShards } from '../listener-routing.js';
import { JobQueue, type Job } from './sliced-work.js';
import type { Subscriptions } from './subscriptions.js';

/**
 * Generating one change's notifications costs this many units of work (sliced-work.ts), plus one unit per byte of the
 * key.
 */
const CHANGE_UNITS = 1024;
const FIELD_BYTE_UNITS = 16;
/** Further misses in one turn are dropped, so that they can't fill the links, and their subscribers are closed. */
const MISSES_BYTES_MAX = 256 * 1024;
/** Stands for an event kind in a batch. */
const MISS = 0;
const NEWLINE = 0x0a;

interface Notification {
  readonly name: Uint8Array;
  readonly eventClass: string;
}

const notification = (name: string, eventClass: string): Notification => ({
  name: encodeUtf8(name),
  eventClass,
});

/** The events whose class doesn't depend on the command that causes them. */
const OWN_CLASSES: Readonly<Record<string, string>> = {
  set: '$',
  del: 'g',
  expire: 'g',
  persist: 'g',
  expired: 'x',
  evicted: 'e',
  keymiss: 'm',
  new: 'n',
  overwritten: 'o',
  type_changed: 'c',
};

/** The names of changes that have none of their own. As in Redis, a flush has no notification. */
const BY_KIND: Readonly<Record<number, string>> = {
  [MISS]: 'keymiss',
  [EventKind.set]: 'set',
  [EventKind.expiry]: 'expire',
  [EventKind.deleted]: 'del',
  [EventKind.expired]: 'expired',
  [EventKind.evicted]: 'evicted',
};

const BY_NAME = new Map<number, string | undefined>([
  ...Object.entries(EventName).map(([names, number]) => [number, names] as const),
  [EventName.ofKind, undefined],
  [EventName.lease, 'set expire'],
]);

/** The names of a change's notifications, in Redis' order. */
function namesOf(kind: number, name: number, prior: number): string[] {
  const names = (BY_NAME.get(name) ?? BY_KIND[kind])?.split(' ');
  if (names === undefined || name === EventName.silent) return [];
  const isGeneric = name !== EventName.lease && EVENT_CLASSES.charAt(name / 10) === 'g';
  // A command that removes a collection's last element deletes the key.
  if (kind === EventKind.deleted && !isGeneric) return [...names, 'del'];
  if (kind !== EventKind.set) return names;
  if (prior === Prior.nothing) return ['new', ...names];
  if (prior === Prior.expired) return ['expired', 'new', ...names];
  const replaced = prior === Prior.otherType ? ['overwritten', 'type_changed'] : ['overwritten'];
  // To Redis, the target of RENAME, COPY or RESTORE is always a new key.
  if (name >= EventName.rename_from && name <= EventName.restore) return ['new', ...names, ...replaced];
  return names.some((each) => each === 'set' || each.endsWith('store')) ? [...replaced, ...names] : names;
}

const known = new Map<number, readonly Notification[]>();

function notificationsOf(kind: number, name: number, prior: number): readonly Notification[] {
  const id = (kind << 16) | (name << 8) | prior;
  let list = known.get(id);
  if (list === undefined) {
    list = namesOf(kind, name, prior).map((each) =>
      notification(each, OWN_CLASSES[each] ?? EVENT_CLASSES.charAt(name / 10)),
    );
    known.set(id, list);
  }
  return list;
}

/** The writes for which Redis reports a miss of the key that they change. */
const READING_WRITES = new Set([
  'getset',
  'getdel',
  'getex',
  'pfmerge',
  'xack',
  'xackdel',
  'xautoclaim',
  'xclaim',
  'xreadgroup',
]);

function isReportedMiss(name: string, args: Arguments, keyAt: number): boolean {
  const { definition, isWrite, keys } = commandNamed(name);
  if (definition?.isInternal === true) return false;
  if (!isWrite || READING_WRITES.has(name)) return true;
  if (name === 'set') return hasWord(args, 3, ['get']);
  if (name === 'delex') return args.count > 2;
  if (name === 'bitfield') return !hasWord(args, 2, ['set', 'incrby']);
  return keys.some(
    (spec) => spec.flags.includes('RO') && firstKeyAt(spec, args) <= keyAt && keyAt <= lastKeyAt(spec, args),
  );
}

interface Change {
  readonly kind: number;
  readonly name: number;
  readonly prior: number;
  readonly database: number;
  readonly key: Uint8Array;
  /** See shard/kv/feed/changed-fields.ts. */
  readonly fields: Uint8Array;
}

function readChange(r: ByteReader): Change {
  return {
    kind: r.u8(),
    name: r.u8(),
    prior: r.u8(),
    database: r.u8(),
    key: r.view(r.u16()),
    fields: r.view(r.u16()),
  };
}

/** Reads the next change only if it removes the source of the RENAME or MOVE that wrote `target`. */
function readSource(r: ByteReader, target: Change): Change | null {
  if (!isMoveTarget(target.name) || r.remaining === 0) return null;
  const { position } = r;
  const next = readChange(r);
  const isSource =
    next.name === (target.name === EventName.move_to ? EventName.move_from : EventName.rename_from);
  if (isSource && (next.database !== target.database || !equalBytes(next.key, target.key))) return next;
  r.position = position;
  return null;
}

function joined(...parts: readonly (Uint8Array | string)[]): Uint8Array {
  const w = new ByteWriter(64);
  for (const part of parts) {
    if (typeof part === 'string') w.utf8(part);
    else w.bytes(part);
  }
  return w.view();
}

/** The type, the end of the channel's name, and the message, for each notification about an event's hash fields. */
function* fieldMessagesOf(
  { key, fields }: Change,
  name: Uint8Array,
  events: string,
): Generator<readonly [string, Uint8Array, Uint8Array], void> {
  const list = new ByteWriter(64);
  for (const r = new ByteReader(fields); r.remaining > 0;) {
    const field = r.view(r.u16());
    list.utf8(`${list.length === 0 ? '' : ','}${field.length}:`);
    list.bytes(field);
  }
  if (events.includes('S')) yield ['subkeyspace', key, joined(name, '|', list.view())];
  if (events.includes('T')) yield ['subkeyevent', name, joined(`${key.length}:`, key, '|', list.view())];
  // As in Redis, a key that would make the channel's name ambiguous is skipped.
  if (events.includes('I') && !key.includes(NEWLINE)) {
    for (const r = new ByteReader(fields); r.remaining > 0;)
      yield ['subkeyspaceitem', joined(key, '\n', r.view(r.u16())), name];
  }
  if (events.includes('V')) yield ['subkeyspaceevent', joined(name, '|', key), list.view()];
}

export interface KeyspaceNotificationsDeps {
  readonly changes: KeyChanges;
  readonly directory: ClusterDirectory;
  readonly bus: MessageBus;
  readonly interests: Interests;
  readonly observers: KeyObservers;
  readonly timers: Timers;
  /** The setting's value. */
  readonly keyspaceEvents: () => string;
}

export class KeyspaceNotifications implements KeyChangeListener, BusListener {
  private readonly w = new ByteWriter(64);
  /** The current batch of changes. See `readChange`. */
  private readonly batch = new ByteWriter(64);
  private readonly misses = new ByteWriter(64);
  private hasDroppedMisses = false;
  private readonly batches: JobQueue;

  constructor(
    private readonly deps: KeyspaceNotificationsDeps,
    private readonly subscriptions: Subscriptions,
    /** Called with the reason when the subscribers of notifications may have missed some. */
    private readonly onMissed: (why: string) => void,
  ) {
    this.batches = new JobQueue(deps.timers);
    deps.changes.listen(this);
    deps.bus.listen([BusTopic.keyMisses], this);
    deps.interests.onChange(() => this.updateObservers());
  }

  /**
   * Requests key changes from the shard leaders if a client is subscribed to notifications and the setting enables any.
   * Otherwise withdraws the request. Returns false if the leaders have yet to acknowledge the request, in which case
   * `done` is called once they have.
   */
  update(done: () => void = () => undefined): boolean {
    const { changes } = this.deps;
    this.updateObservers();
    if (this.isActive) return changes.want(this, done);
    changes.release(this);
    return true;
  }

  /** Whether the shards' leaders have told where their changes begin, if any are needed. */
  get hasStarted(): boolean {
    return !this.isActive || this.deps.changes.versions.hasStarted;
  }

  private get isActive(): boolean {
    return this.subscriptions.keyspaceCount > 0 && /[KESTIV]/.test(this.deps.keyspaceEvents());
  }

  onChangesSkipped(shard: GroupId): void {
    if (this.isActive) this.onMissed(`changes of shard ${shard} didn't reach this node`);
  }

  private updateObservers(): void {
    const { observers, interests, keyspaceEvents } = this.deps;
    const isWanted =
      interests.has(Interest.keyChanges) || interests.nodesWanting(Interest.keyChanges).length > 0;
    observers.onMiss = isWanted && wantsKeyspaceEvents(keyspaceEvents(), 'm') ? this.onMiss : null;
    observers.wantsFields =
      isWanted && /[STIV]/.test(keyspaceEvents()) && wantsKeyspaceEvents(keyspaceEvents(), 'h');
  }

  private readonly onMiss = (name: string, args: Arguments, keyAt: number, database: number): void => {
    const { misses } = this;
    if (!isReportedMiss(name, args, keyAt)) return;
    if (misses.length > MISSES_BYTES_MAX) return void (this.hasDroppedMisses = true);
    if (misses.length === 0) this.deps.timers.soon(() => this.sendMisses());
    misses.u8(database);
    misses.u16(args.end(keyAt) - args.start(keyAt));
    misses.bytes(args.bytes, args.start(keyAt), args.end(keyAt));
  };

  private sendMisses(): void {
    const { bus, interests } = this.deps;
    const misses = this.hasDroppedMisses ? EMPTY_BYTES : this.misses.take();
    this.misses.reset();
    this.hasDroppedMisses = false;
    for (const node of interests.nodesWanting(Interest.keyChanges))
      bus.send(node, BusTopic.keyMisses, misses);
    this.takeMisses(new ByteReader(misses), true);
  }

  onMessage(_from: NodeId, _topic: number, bytes: Uint8Array, start: number, end: number): void {
    this.takeMisses(new ByteReader(bytes, start, end), false);
  }

  private takeMisses(r: ByteReader, areFromHere: boolean): void {
    if (r.remaining === 0 && this.isActive) this.onMissed('too many keys were not found at once');
    while (r.remaining > 0) {
      const database = r.u8();
      const key = r.view(r.u16());
      this.onKeyChange(MISS, database, key, 0, key.length, EventName.ofKind, Prior.nothing, 0, EMPTY_BYTES);
    }
    this.onKeyChangesEnd(0, areFromHere);
  }

  onKeyChange(
    kind: EventKind | typeof MISS,
    database: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    name: EventName,
    prior: Prior,
    _version: number,
    fields: Uint8Array,
  ): void {
    if (this.subscriptions.keyspaceCount === 0) return;
    const events = this.deps.keyspaceEvents();
    if (!notificationsOf(kind, name, prior).some(({ eventClass }) => wantsKeyspaceEvents(events, eventClass)))
      return;
    if (this.batches.isFull) return this.onOverload();
    this.batch.u8(kind);
    this.batch.u8(name);
    this.batch.u8(prior);
    this.batch.u8(database);
    this.batch.u16(end - start);
    this.batch.bytes(bytes, start, end);
    this.batch.u16(fields.length);
    this.batch.bytes(fields);
  }

  onKeyChangesEnd(shard: GroupId, isLedHere: boolean): void {
    if (this.batch.length === 0) return;
    const changes = this.batch.take();
    this.batch.reset();
    const isListedHere = isLedHere || followedShards(this.deps.directory).includes(shard);
    this.batches.add(this.notify(changes, this.deps.keyspaceEvents(), isListedHere), changes.length);
  }

  private *notify(changes: Uint8Array, events: string, isListedHere: boolean): Job {
    const deliver = (channel: Uint8Array, message: Uint8Array): void => {
      if (this.subscriptions.isOverloaded) this.onOverload();
      else this.subscriptions.deliver('channel', channel, message, null, !isListedHere);
    };
    const send = ({ database, key }: Change, name: Uint8Array): void => {
      if (events.includes('K')) deliver(this.channel('keyspace', database, key), name);
      if (events.includes('E')) deliver(this.channel('keyevent', database, name), key);
    };
    const wantedOf = ({ kind, name, prior }: Change): Notification[] =>
      notificationsOf(kind, name, prior).filter(({ eventClass }) => wantsKeyspaceEvents(events, eventClass));
    const { budget } = this.batches;
    for (const r = new ByteReader(changes); r.remaining > 0;) {
      const change = readChange(r);
      const source = readSource(r, change);
      for (const { name, eventClass } of wantedOf(change)) {
        // A shard stores the target first, because that may fail. Redis names the source first.
        if (source !== null && eventClass === 'g')
          for (const each of wantedOf(source)) send(source, each.name);
        send(change, name);
        if (eventClass !== 'h' || change.fields.length === 0) continue;
        for (const [type, last, message] of fieldMessagesOf(change, name, events)) {
          deliver(this.channel(type, change.database, last), message);
          if (budget.charge(CHANGE_UNITS + last.length + message.length)) yield;
        }
      }
      if (budget.charge(CHANGE_UNITS + change.key.length + FIELD_BYTE_UNITS * change.fields.length)) yield;
    }
  }

  private onOverload(): void {
    if (this.subscriptions.keyspaceCount > 0) this.onMissed('too many messages are queued on this node');
  }

  private channel(type: string, database: number, last: Uint8Array): Uint8Array {
    this.w.reset();
    this.w.utf8(`__${type}@${database}__:`);
    this.w.bytes(last);
    return this.w.view();
  }
}
