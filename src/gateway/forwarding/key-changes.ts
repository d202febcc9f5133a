/**
 * Tells this node which keys change, in all shards of the cluster: for keyspace notifications, near caches and watches.
 * The leaders of the shards send them (key-change-streams.ts), as long as this node says that it wants them.
 *
 *   keyChangesFrom   u32 shard | u64 from | u64 newest    a leader begins: the changes after version `from` follow
 *   keyChanges       u32 shard | u64 from | (u8 kind | u8 database | u16 length | key)…
 *
 * The changes of a shard have versions without gaps, the same on every replica. So a change that comes from two leaders is told
 * once, and one that is missing is noticed. Then `onChangesLost` is called: any key may have changed.
 */
import { ByteReader, EMPTY_BYTES, type GroupId, type NodeId } from '../../base/index.js';
import type { EventKind } from '../../kv/index.js';
import type { CancelTimer, Timers } from '../../ports/index.js';
import { BusTopic, type BusListener, type MessageBus } from './cluster-bus.js';
import type { ClusterDirectory } from '../gateway-port.js';
import { Interest, type Interests } from './interests.js';

const CHECK_MS = 1_000;
/** So many checks after the last user has gone, the leaders are told that nothing is wanted any more. */
const IDLE_CHECKS = 10;

export interface KeyChangeListener {
  /** The key is `bytes[start, end)`, valid during the call. */
  onKeyChange(kind: EventKind, database: number, bytes: Uint8Array, start: number, end: number): void;
  /** The changes of a turn, all of this shard, have been told. `isLedHere`: they came from a leader on this node. */
  onKeyChangesEnd?(shard: GroupId, isLedHere: boolean): void;
  /** Changes were missed, or may have been. */
  onChangesLost?(): void;
}

export interface KeyChangesDeps {
  readonly bus: MessageBus;
  readonly interests: Interests;
  readonly directory: Pick<ClusterDirectory, 'nodeId' | 'map' | 'leaderOf'>;
  readonly timers: Timers;
  /** Whether anything has come from this node lately. */
  readonly isHeard: (node: NodeId) => boolean;
}

export class KeyChanges implements BusListener {
  private readonly listeners: KeyChangeListener[] = [];
  private readonly users = new Set<KeyChangeListener>();
  /** By shard, the version of the last change that was told. */
  private readonly versions = new Map<GroupId, number>();
  private readonly reader = new ByteReader(EMPTY_BYTES);
  private cancelCheck: CancelTimer | null = null;
  private idleChecks = 0;

  constructor(private readonly deps: KeyChangesDeps) {
    deps.bus.listen([BusTopic.keyChangesFrom, BusTopic.keyChanges], this);
  }

  /** `listener` hears of changes while anybody wants them. */
  listen(listener: KeyChangeListener): void {
    this.listeners.push(listener);
  }

  /**
   * From now on `user` wants to hear of changes. Returns true if all leaders that can be reached know so; else `done` is called
   * once they do.
   */
  want(user: KeyChangeListener, done: () => void): boolean {
    this.users.add(user);
    this.idleChecks = 0;
    this.cancelCheck ??= this.deps.timers.after(CHECK_MS, () => this.check());
    return this.deps.interests.add(Interest.keyChanges, done);
  }

  release(user: KeyChangeListener): void {
    this.users.delete(user);
  }

  onMessage(_from: NodeId, topic: number, bytes: Uint8Array, start: number, end: number): void {
    this.take(topic, bytes, start, end, false);
  }

  /** A message of a leader, on this or another node. */
  take(topic: number, bytes: Uint8Array, start: number, end: number, isLedHere = true): void {
    if (!this.deps.interests.has(Interest.keyChanges)) return;
    const r = this.reader.reset(bytes, start, end);
    const shard = r.u32();
    const from = r.u64();
    if (topic === BusTopic.keyChangesFrom) this.onStart(shard, from, r.u64());
    else this.onChanges(shard, from, r, isLedHere);
  }

  /** Messages of a node were lost, and perhaps changes of the shards that it leads. */
  onGap(): void {
    this.lose();
  }

  private onStart(shard: GroupId, from: number, newest: number): void {
    const last = this.versions.get(shard);
    if (last !== undefined && from <= last && last <= newest) return;
    // Changes before `newest` are none of this node's business if it has just begun to listen. A shard that has fewer changes
    // than were told before was recovered without its last ones.
    this.versions.set(shard, last === undefined ? newest : from);
    this.lose();
  }

  private onChanges(shard: GroupId, from: number, r: ByteReader, isLedHere: boolean): void {
    const last = this.versions.get(shard) ?? -1;
    if (last < from) this.lose();
    let version = from;
    while (r.remaining > 0) {
      const kind = r.u8() as EventKind;
      const database = r.u8();
      const length = r.u16();
      const start = r.position;
      r.skip(length);
      if (++version <= last) continue;
      for (const listener of this.listeners) {
        listener.onKeyChange(kind, database, r.buffer, start, start + length);
      }
    }
    if (version > last) this.versions.set(shard, version);
    for (const listener of this.listeners) listener.onKeyChangesEnd?.(shard, isLedHere);
  }

  private lose(): void {
    if (!this.deps.interests.has(Interest.keyChanges)) return;
    for (const listener of this.listeners) listener.onChangesLost?.();
  }

  private check(): void {
    this.cancelCheck = null;
    const { interests, timers } = this.deps;
    this.idleChecks = this.users.size > 0 ? 0 : this.idleChecks + 1;
    if (this.idleChecks >= IDLE_CHECKS) {
      interests.remove(Interest.keyChanges);
      this.versions.clear();
      return;
    }
    // Commands find a way around a broken link, and changes don't. A node that stands still leaves its links open.
    if (this.users.size > 0 && this.isBlind) this.lose();
    this.cancelCheck = timers.after(CHECK_MS, () => this.check());
  }

  /** Whether some shard has no leader that is known here, or one that can't send its changes: it may have lost its last ones. */
  private get isBlind(): boolean {
    const { bus, directory, isHeard } = this.deps;
    return directory.map().shards.some(({ id }) => {
      const leader = directory.leaderOf(id);
      return leader === 0 || (leader !== directory.nodeId && !(bus.isUp(leader) && isHeard(leader)));
    });
  }
}
