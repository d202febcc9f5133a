/**
 * Compares the log store with a simple model. Every change goes to both. After a crash the store must have exactly the
 * state of one flush, no older than the last acknowledged one, and no replica may be suspect unless the disk was
 * corrupted.
 */
import { crc32 } from '../../../../src/adapters/hashes.js';
import { must, Prng, type GroupId } from '../../../../src/foundation/base/index.js';
import type { Entry, HardState } from '../../../../src/replication/raft/index.js';
import {
  powerLossOf,
  type CheckpointPointer,
  type LogStore,
} from '../../../../src/replication/storage/index.js';
import { checkpointAt, CONFIGURATION, fetchAll, STORE, StorageWorld } from './harness.js';

const GROUPS = [1, 2, 3];
const SECTOR_BYTES = 64;
/** The key in a `State` for the node's value and the tombstones. */
const NODE = -1;

/** The log store returned something that it must not. */
export class DiskViolation extends Error {
  override readonly name = 'DiskViolation';

  constructor(
    readonly rule: string,
    what: string,
  ) {
    super(`${rule}: ${what}`);
  }
}

interface GroupModel {
  replica: number;
  hardState: HardState;
  configurationIndex: number;
  truncatedIndex: number;
  truncatedTerm: number;
  checkpoints: readonly CheckpointPointer[];
  entries: Entry[];
}

/** A description of each group. */
type State = ReadonlyMap<number, string>;

/** A disk with a journal and generations of a few batches each. */
export function tinyWorld(seed: number, journalBytes = 2048, valueFileBytesMin = Infinity): StorageWorld {
  const world = new StorageWorld(seed, { sectorBytes: SECTOR_BYTES, syncMs: [0.05, 2] });
  world.logSizes = {
    journalBytes,
    sectorBytes: SECTOR_BYTES,
    generationBytes: journalBytes,
    valueFileBytesMin,
  };
  if (valueFileBytesMin < Infinity) world.versions = { min: 8, max: 8 };
  return world;
}

export class LogModel {
  log: LogStore;
  /** The number of events that the loop runs before it pauses, so that the caller can crash at that point. */
  eventsLeft = Infinity;
  /** The disk was corrupted, so reads may fail and replicas may be suspect. */
  isDamaged = false;
  private groups = new Map<GroupId, GroupModel>();
  private tombstones = new Map<GroupId, number>();
  private value: number | undefined;
  private lastReplica = 0;
  /** The states of all flushes since the start, and the positions of the last acknowledged and the last synced one. */
  private flushes: State[];
  private acknowledged = 0;
  private synced = 0;
  private mustSync = false;
  private hasLostPower = false;

  constructor(
    readonly world: StorageWorld,
    private readonly prng: Prng,
  ) {
    this.log = world.open();
    this.flushes = [this.state()];
  }

  // ---- changes ---------------------------------------------------------------------------------------------------

  create(id: GroupId): void {
    const hardState = { term: 0, vote: 0, commit: 0 };
    const empty = {
      configurationIndex: 0,
      truncatedIndex: 0,
      truncatedTerm: 0,
      checkpoints: [],
      entries: [],
    };
    this.groups.set(id, { replica: ++this.lastReplica, hardState, ...empty });
    this.log.createGroup(id, this.lastReplica, CONFIGURATION);
    this.mustSync = true;
  }

  remove(id: GroupId): void {
    this.tombstones.set(id, this.groupOf(id).replica);
    this.groups.delete(id);
    this.log.removeGroup(id);
    this.mustSync = true;
  }

  /** Appends entries of these sizes. They replace the last `replaced` ones. */
  append(id: GroupId, sizes: readonly number[], replaced = 0): void {
    const group = this.groupOf(id);
    if (replaced > 0 || group.hardState.term === 0) this.vote(id);
    group.entries.length -= replaced;
    const entries = sizes.map((bytes, i): Entry => {
      const data = new Uint8Array(bytes);
      for (let at = 0; at < bytes; at += 1 + (bytes >> 6)) data[at] = this.prng.u32();
      return { index: lastOf(group) + 1 + i, term: group.hardState.term, kind: 0, data };
    });
    group.entries.push(...entries);
    this.log.append(id, entries);
  }

  vote(id: GroupId): void {
    this.saveHardState(id, { term: this.groupOf(id).hardState.term + 1, vote: this.prng.below(4) });
    this.mustSync = true;
  }

  /** Takes a checkpoint, and truncates all but the last `kept` entries. */
  truncate(id: GroupId, kept: number): void {
    const group = this.groupOf(id);
    const last = group.entries.splice(0, Math.max(0, group.entries.length - kept)).at(-1);
    if (last === undefined) return;
    const { index, term } = last;
    this.saveHardState(id, { commit: Math.max(index, group.hardState.commit) });
    // The older checkpoint is before the truncation point, so recovery doesn't report it.
    Object.assign(group, {
      truncatedIndex: index,
      truncatedTerm: term,
      checkpoints: [checkpointAt(index, term)],
    });
    this.log.saveCheckpoint(id, checkpointAt(index, term));
    this.log.truncatePrefix(id, index, term);
    this.mustSync = true;
  }

  /** The snapshot may end inside the log, or after it. */
  installSnapshot(id: GroupId): void {
    const group = this.groupOf(id);
    this.vote(id);
    const { term, commit } = group.hardState;
    const index = commit + 1 + this.prng.below(20);
    Object.assign(group, { truncatedIndex: index, truncatedTerm: term, configurationIndex: index });
    Object.assign(group, { entries: [], checkpoints: [checkpointAt(index, term)] });
    this.log.installSnapshot(id, { index, term, configuration: CONFIGURATION }, checkpointAt(index, term));
    this.saveHardState(id, { commit: index });
  }

  /** The total size of the entries' data, in bytes. */
  get liveBytes(): number {
    return [...this.groups.values()]
      .flatMap(({ entries }) => entries)
      .reduce((sum, { data }) => sum + data.length, 0);
  }

  /** Makes random changes, flushes and reads. Group 1 gets most of them, and group 3 is nearly idle. */
  play(rounds: number): void {
    const { prng } = this;
    for (let round = 0; round < rounds && this.eventsLeft > 0; round++) {
      for (let i = prng.between(1, 2); i > 0; i--) this.change(prng.pick([1, 1, 1, 1, 1, 1, 2, 2, 2, 3]));
      // Most batches stay small enough for the journal.
      if (prng.chance(0.7)) this.commit();
      else if (prng.chance(0.7)) this.flush();
      if (prng.chance(0.3)) this.fetch(prng.pick(GROUPS));
      if (prng.chance(0.5))
        this.advance(prng.chance(0.04) ? prng.pick([3_000, 11_000, 61_000]) : 2 * prng.unit());
    }
  }

  private change(id: GroupId): void {
    const { prng } = this;
    const group = this.groups.get(id);
    const dice = prng.below(100);
    if (group === undefined || dice < 1) return this.create(id);
    const { commit } = group.hardState;
    const open = lastOf(group) - commit;
    if (dice < 2) this.remove(id);
    else if (dice < 4) this.installSnapshot(id);
    else if (dice < 10) this.vote(id);
    else if (dice < 20) this.saveHardState(id, { commit: commit + prng.below(open + 1) });
    else if (dice < 28) this.truncate(id, prng.below(8));
    else if (dice < 31) {
      this.log.putNodeValue('value', Uint8Array.of((this.value = prng.below(256))));
      this.mustSync = true;
    } else {
      // Some entries are larger than a segment, a pack or a piece.
      const size = (): number =>
        prng.chance(0.01) ? prng.pick([2_000, 30_000, 65_520, 270_000]) : prng.below(120);
      this.append(id, Array.from({ length: prng.between(1, 3) }, size), dice < 40 ? prng.below(open + 1) : 0);
    }
  }

  private saveHardState(id: GroupId, change: Partial<HardState>): void {
    const group = this.groupOf(id);
    group.hardState = { ...group.hardState, ...change };
    this.log.saveHardState(id, group.hardState);
  }

  // ---- flushes, reads and time -----------------------------------------------------------------------------------

  /** Begins a flush, unless one is in flight. */
  flush(): void {
    if (this.log.writing || this.eventsLeft <= 0) return;
    const position = this.flushes.push(this.state()) - 1;
    const isSynced = this.world.sync || this.mustSync;
    this.mustSync = false;
    this.log.flush((error) => {
      if (error) throw error;
      this.acknowledged = position;
      if (isSynced) this.synced = position;
    });
  }

  /** Flushes, and waits for the flush to finish. */
  commit(): void {
    this.flush();
    while (this.log.writing && this.eventsLeft-- > 0) this.world.loop.step();
  }

  advance(ms: number): void {
    const { loop } = this.world;
    const endMs = loop.now() + ms;
    while (this.eventsLeft > 0 && loop.step(endMs)) this.eventsLeft--;
    if (this.eventsLeft > 0) loop.runUntil(endMs);
  }

  /** Begins a read, which races with later changes. It must return what the log had when it began. */
  fetch(id: GroupId): void {
    const group = this.groups.get(id);
    if (!group?.entries.length) return;
    const wanted = group.entries
      .slice(this.prng.below(group.entries.length))
      .slice(0, this.prng.between(1, 20));
    const lo = (wanted[0] as Entry).index;
    this.log.fetch(id, lo, lo + wanted.length, this.prng.pick([1, 300, 1e6]), (error, entries) => {
      if (error && this.isDamaged) return;
      const isGone = this.groups.get(id) !== group || lo <= group.truncatedIndex;
      const found = String(error ?? entries?.map(describeEntry).join() ?? null);
      const expected = isGone
        ? 'null'
        : wanted
            .slice(0, entries?.length || 1)
            .map(describeEntry)
            .join();
      if (found !== expected)
        throw new DiskViolation('reads', `group ${id}: ${found} instead of ${expected}`);
    });
  }

  // ---- crashes ---------------------------------------------------------------------------------------------------

  crash(how: 'kill' | 'power'): void {
    this.hasLostPower ||= how === 'power';
    this.eventsLeft = Infinity;
    this.world.endLife(how);
  }

  /** Starts opening the log, and runs this many events. Returns whether the open has finished. */
  beginOpening(events: number): boolean {
    let isOpen = false;
    this.world.startOpen(() => (isOpen = true));
    for (let i = 0; i < events; i++) this.world.loop.step();
    return isOpen;
  }

  /** Opens and checks the log, and continues from its contents. Returns false if corruption prevents that. */
  recover(): boolean {
    const { error, value: log } = this.world.openOutcome();
    if (log === null && this.isDamaged && /^(LOG_MISSING|CORRUPT_NODE_RECORD)$/.test(error?.code ?? ''))
      return false;
    if (log === null) throw new DiskViolation('the log opens', String(error));
    const possible = this.flushes.slice(this.hasLostPower ? this.synced : this.acknowledged);
    const suspects = this.load(log);
    if (!this.isDamaged && (suspects.size > 0 || log.hasLostBatches))
      throw new DiskViolation('suspect only with cause', [...suspects.values()].join());
    const found = this.state();
    // After a loss, a group may be gone altogether, and the node's records may be older.
    const compared = [NODE, ...GROUPS].filter(
      (id) => !suspects.has(id) && !(log.hasLostBatches && (id === NODE || !found.has(id))),
    );
    if (!possible.some((state) => compared.every((id) => state.get(id) === found.get(id))))
      throw new DiskViolation(
        this.isDamaged ? 'damage is noticed' : 'durability',
        `recovered ${[...found.values()].join('\n')}\ninstead of ${[...(possible[0] ?? []).values()].join('\n')}`,
      );
    this.flushes = [found];
    this.acknowledged = this.synced = 0;
    this.mustSync = this.hasLostPower = false;
    return suspects.size === 0 && !log.hasLostBatches;
  }

  /** Returns the suspect groups with their reasons. */
  private load(log: LogStore): Map<GroupId, string> {
    const suspects = new Map<GroupId, string>();
    this.log = log;
    this.groups = new Map();
    this.tombstones = new Map(log.recovered.tombstones);
    this.value = log.recovered.values.get('value')?.[0];
    for (const found of log.recovered.groups) {
      const { group, suspect, truncatedIndex, lastIndex } = found;
      if (powerLossOf(suspect) !== null && !this.world.sync && this.hasLostPower) log.clearSuspect(group);
      else if (suspect !== null) suspects.set(group, suspect);
      this.groups.set(group, {
        ...found,
        entries: fetchAll(this.world, log, group, truncatedIndex + 1, lastIndex + 1),
      });
    }
    this.world.flush(log);
    return suspects;
  }

  private state(): State {
    const state = new Map([[NODE, `${this.value} ${[...this.tombstones].sort().join(' ')}`]]);
    for (const [id, group] of this.groups) {
      const { replica, hardState, configurationIndex, truncatedIndex, truncatedTerm, checkpoints } = group;
      const { term, vote, commit } = hardState;
      const numbers = [replica, term, vote, commit, configurationIndex, truncatedIndex, truncatedTerm];
      state.set(
        id,
        [...numbers, ...checkpoints.map(({ file }) => file), ...group.entries.map(describeEntry)].join(),
      );
    }
    return state;
  }

  private groupOf(id: GroupId): GroupModel {
    return must(this.groups.get(id), 'group of the model');
  }
}

function lastOf(group: GroupModel): number {
  return group.truncatedIndex + group.entries.length;
}

const descriptions = new WeakMap<Entry, string>();

function describeEntry(entry: Entry): string {
  const known = descriptions.get(entry);
  if (known !== undefined) return known;
  const text = `${entry.index}/${entry.term}:${entry.data.length}:${crc32(entry.data)}`;
  descriptions.set(entry, text);
  return text;
}

/**
 * Runs several processes on one disk, one after another. Each crashes at a random event, sometimes while opening the
 * log.
 */
export function playCrashes(
  seed: number,
  sync: boolean,
  damage?: (model: LogModel, prng: Prng) => void,
  valueFileBytesMin = Infinity,
): void {
  const prng = new Prng(seed);
  const world = tinyWorld(seed, prng.pick([1024, 2048, 8192]), valueFileBytesMin);
  world.sync = sync;
  const model = new LogModel(world, prng);
  for (let life = 0; life < 5; life++) {
    // With slow drains the journal fills up.
    const stateFactor = prng.pick([1, 1, 30]);
    world.disk.onSubmit = (what) =>
      void (world.disk.slowFactor = what.startsWith(`write ${STORE}`) ? stateFactor : 1);
    model.eventsLeft = prng.below(600);
    model.play(150);
    damage?.(model, prng);
    model.crash(prng.pick(['kill', 'power']));
    while (prng.chance(0.3)) {
      model.beginOpening(prng.below(40));
      model.crash(prng.pick(['kill', 'power']));
    }
    if (!model.recover()) return;
  }
}
