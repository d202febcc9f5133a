/**
 * Reads the outgoing keys, which a shard is migrating to another shard (docs/design/moving-keys.md#slot-migrations). They
 * are read in batches, while clients continue to change them. The sender exists only on the replica that the
 * coordinator reads from, and isn't part of the replicated state.
 *
 * It walks each database once, and queues keys that change after the walk has passed them. A batch contains the current
 * values of the queued keys, followed by the walk's next keys. Once all walks have finished and the queue is empty, the
 * batches add up to exactly the outgoing keys. In an attempt that resumes a copy, the walk only offers its keys, and
 * sends those that the target turns out to lack (kept-copy.ts).
 */
import {
  ByteReader,
  ByteWriter,
  copyBytes,
  equalBytes,
  hasKey,
  aheadOfWallMsOf,
  type OwnedKeys,
  type Ownership,
  type WallOffset,
} from '../../../foundation/base/index.js';
import {
  BATCH_RATIO_MAX,
  BatchState,
  beginRecord,
  DATABASE_COUNT,
  Edit,
  endRecord,
  forEachRecord,
  KeyCounts,
  putKey,
  putSummary,
  readKey,
  RECORD_LENGTH_BYTES,
  RecordKind,
  type Fence,
} from '../../protocol/index.js';
import {
  diffTrees,
  Digest,
  HashWalk,
  Item,
  Tree,
  type Evictor,
  type Forest,
  type RecordView,
  type TreeEdits,
} from '../../store/index.js';
import type { ShardRules } from '../rules/shard-rules.js';
import type { Databases } from './databases.js';
import { COLD_WORK, loadValue, putOffer } from './kept-copy.js';
import type { KeyLinks } from './key-links.js';
import { usageOf } from './key-uses.js';
import { putMarkerFields, type KeyWatches, type Marker } from './key-watches.js';

/**
 * The work limits per batch, in items or records. The walk gets a millisecond or two for a batch of the usual size. Its
 * limit grows with the requested size, or else small and cold items would be copied slowly however large the batches
 * are. Changes get a few milliseconds.
 */
const COPY_WORK_MIN = 2048;
const COPY_WORK_MAX = 32_768;
const COPY_BYTES_PER_WORK = 16;
const CHANGES_WORK_MAX = 16_384;
const CHANGES_BYTES_MAX = 1024 * 1024;
const DIGEST_BYTES_PER_WORK = 128;
/** The target can't pause inside a record, so a record has only as many edits as it can apply in a millisecond or two. */
const RECORD_EDITS_MAX = 2048;
/** The version of a collection's copy until its last record. No key has it, so an unfinished copy matches no offer. */
const UNFINISHED_VERSION = Number.MAX_SAFE_INTEGER;

/** The sender gives up when this many bytes are queued, or when no batch has been read for `IDLE_MS_MAX`. */
const QUEUED_BYTES_MAX = 64 * 1024 * 1024;
const IDLE_MS_MAX = 60_000;
const QUEUE_CHUNK_BYTES = 64 * 1024;

/**
 * The sender keeps the version of a collection that it sent last, so that it can later send only the differences. It
 * does this if the collection uses at least this much memory, or if the collection changed during the copy.
 */
const BASE_BYTES_MIN = 64 * 1024;
const BASES_MAX = 65_536;

/**
 * A string is always sent whole. If a string of at least this length keeps changing, it is postponed until all other
 * keys have been sent.
 */
const POSTPONED_BYTES_MIN = 64 * 1024;
const POSTPONED_MAX = 65_536;

/** The part of `ShardState` that the sender reads. */
interface SendingShard {
  readonly connections: { readonly raisedFences: readonly Fence[] };
  readonly databases: Databases;
  readonly evictor: Evictor | null;
  readonly rules: ShardRules;
  readonly lastVersion: number;
  readonly timestampMs: number;
  readonly wallOffset: WallOffset;
  readonly clock: { readonly lastUs: number };
  readonly slotMigration: { readonly isSealed: boolean };
  readonly links: KeyLinks;
  readonly watches: KeyWatches;
  hash(bytes: Uint8Array, start: number, end: number): number;
}

interface KeyName {
  readonly database: number;
  readonly hash: number;
  readonly key: Uint8Array;
}

/** One version of a large collection. Its trees are clones, and must be released. */
interface KeptCollection extends KeyName {
  readonly version: number;
  readonly expiryMs: number;
  readonly type: number;
  readonly forest: Forest;
}

/**
 * One of a batch's two sections: keys that are sent for the first time, or changes. Each section has its own limits.
 */
class Section {
  out = new ByteWriter(0);
  bytesMax = 0;
  workLeft = 0;
  /** The large collection that is being sent. */
  transfer: Transfer | null = null;

  begin(bytesMax: number, workMax: number): void {
    this.out = new ByteWriter(1024);
    this.bytesMax = bytesMax;
    this.workLeft = workMax;
  }

  get isFull(): boolean {
    return this.out.length >= this.bytesMax || this.workLeft <= 0;
  }
}

export class KeySender {
  /** Set when the copy can no longer be completed. */
  isBroken = false;

  private readonly walks = new Array<HashWalk | null>(DATABASE_COUNT).fill(null);
  /** For each database, whether the part that its walk has passed has ever contained an outgoing key. */
  private readonly isInvolved = new Array<boolean>(DATABASE_COUNT).fill(false);
  /**
   * Counts the outgoing keys that the walks have passed. The count isn't derived from the batches, so it can be used to
   * check that the batches are complete.
   */
  private readonly keyCounts = new KeyCounts();
  /**
   * The updates that the current log entry has made to `keyCounts`, kept so that a rollback can undo them. Each update
   * is four numbers: the change's version, the database, and the item's old and new versions.
   */
  private readonly counted: number[] = [];

  private readonly queue = new KeyQueue();
  private readonly changes = new Section();
  private readonly copy = new Section();
  /** Keys that the walk has passed, and that wait for the copy section: large and cold ones, and unmatched offers. */
  private readonly keysToSend: KeyName[] = [];
  private readonly keysToOffer: KeyName[] = [];
  /** Whether the last batch has offers. The next request tells which of those keys have to be sent. */
  private hasOffered = false;
  private hasWalked = false;
  /**
   * For some large collections, the version that the target already has, so that only differences need to be sent.
   * Keyed by hash.
   */
  private readonly bases = new Map<number, KeptCollection>();
  /**
   * `resentHashes` has the hashes of the keys whose long string value changed and was sent as part of `changes`. If
   * such a key changes again, it moves to `postponed`.
   */
  private readonly resentHashes = new Set<number>();
  private readonly postponed = new Map<number, KeyName>();
  /** Set if the last batch had no space for keys that haven't been sent yet. */
  private isCopyDue = false;
  /** The markers that haven't been sent. They are listed once the shard is sealed, when they no longer change. */
  private markers: Marker[] | null = null;
  private copiedKeys = 0;
  private readonly item = new Item();

  /**
   * The last batch, its token, and the previous token. A token is a digest of all batches so far, so a new leader can't
   * continue a copy whose changes only the old leader has tracked.
   */
  private batch: Uint8Array | null = null;
  private token = 0;
  private previousToken = 0;
  /** The timestamp of the first entry after the last read of a batch. Null until that entry is applied. */
  private idleSinceMs: number | null = null;

  constructor(
    private readonly shard: SendingShard,
    private readonly current: Ownership,
    private readonly next: OwnedKeys,
  ) {}

  // ---- changes of the shard

  beginEntry(timestampMs: number): void {
    if (this.counted.length > 0) this.counted.length = 0;
    this.idleSinceMs ??= timestampMs;
    if (timestampMs - this.idleSinceMs > IDLE_MS_MAX) this.close();
  }

  /**
   * Call before a key is written or removed. `changed` holds the key. The change's version is the shard's
   * `lastVersion`.
   */
  onChange(database: number, changed: Item, isRemoval: boolean): void {
    const { hash, keyBytes, keyStart, keyEnd } = changed;
    if (this.walks[database]?.hasPassed(hash) !== true || !this.isOutgoing(database, changed)) return;
    const { item, shard } = this;
    const exists = shard.databases.toRead(database).find(hash, keyBytes, keyStart, keyEnd, item, false);
    const oldVersion = exists ? item.version : 0;
    const newVersion = isRemoval ? 0 : shard.lastVersion;
    item.release();
    this.recount(database, oldVersion, newVersion);
    this.counted.push(shard.lastVersion, database, oldVersion, newVersion);
    this.isInvolved[database] = true;
    this.queue.push(database, hash, shard.lastVersion, keyBytes, keyStart, keyEnd);
    if (this.queue.bytes > QUEUED_BYTES_MAX) this.close();
  }

  /** Called when the changes after this version are undone. Their keys stay queued, which is harmless. */
  onRollBack(lastVersion: number): void {
    for (const { counted } = this; (counted.at(-4) ?? 0) > lastVersion;) {
      const [, database = 0, oldVersion = 0, newVersion = 0] = counted.splice(-4);
      this.recount(database, newVersion, oldVersion);
    }
  }

  /** Called when the database is emptied or swapped with another. */
  onReplaced(database: number): void {
    if (this.isInvolved[database] === true) this.close();
    this.walks[database] = null;
  }

  /** Frees everything. */
  close(): void {
    this.isBroken = true;
    this.walks.fill(null);
    this.queue.clear();
    this.batch = null;
    for (const { forest } of this.bases.values()) forest.release();
    this.bases.clear();
    this.resentHashes.clear();
    this.postponed.clear();
    for (const section of [this.changes, this.copy]) {
      section.transfer?.base?.release();
      section.transfer?.collection.forest.release();
      section.transfer = null;
    }
  }

  private recount(database: number, oldVersion: number, newVersion: number): void {
    if (oldVersion !== 0) this.keyCounts.count(database, oldVersion, -1);
    if (newVersion !== 0) this.keyCounts.count(database, newVersion, 1);
  }

  private isOutgoing(database: number, { keyBytes, keyStart, keyEnd }: Item): boolean {
    return (
      !hasKey(this.next, database, keyBytes, keyStart, keyEnd) &&
      hasKey(this.current, database, keyBytes, keyStart, keyEnd)
    );
  }

  // ---- batches

  /** The batch after the one with this token. The request may be a retry. Returns null if the token is unknown. */
  batchAfter(token: number, copyBytesMax: number, fromTargets: Uint8Array): Uint8Array | null {
    if (this.isBroken) return null;
    this.idleSinceMs = null;
    if (token !== this.token) return token === this.previousToken ? this.batch : null;
    const { changes, copy, shard } = this;
    this.copiedKeys = 0;
    this.hasOffered = false;
    this.takeFromTargets(fromTargets);
    if (this.isBroken) return null;
    // One large changed value can fill a batch and leave no space for keys that haven't been sent yet. If that happened
    // in the last batch, this batch omits the changes, so that the copy makes progress.
    changes.begin(this.isCopyDue && copyBytesMax > 0 ? 0 : CHANGES_BYTES_MAX, CHANGES_WORK_MAX);
    this.sendChanges();
    if (shard.slotMigration.isSealed) this.sendMarkers();
    const hasRoom = changes.out.length <= 2 * CHANGES_BYTES_MAX;
    this.isCopyDue = !hasRoom && this.isCopying;
    const work = Math.min(
      Math.max(COPY_WORK_MIN, Math.floor(copyBytesMax / COPY_BYTES_PER_WORK)),
      COPY_WORK_MAX,
    );
    copy.begin(hasRoom ? copyBytesMax : 0, work);
    this.sendNewKeys();
    if (!this.isCopying) this.queuePostponed();
    this.item.release();

    const w = new ByteWriter(256 + changes.out.length + copy.out.length);
    const { state } = this;
    w.u64(token);
    w.u8(state);
    w.u32(copy.out.length);
    w.u32(this.copiedKeys);
    w.u16(Math.floor(this.ratio * BATCH_RATIO_MAX));
    if (state === BatchState.complete) {
      w.i64(BigInt(aheadOfWallMsOf(shard.wallOffset)));
      putSummary(w, {
        lastVersion: shard.lastVersion,
        timestampMs: shard.timestampMs,
        clockUs: shard.clock.lastUs,
        keyCounts: this.keyCounts,
        links: shard.links.list,
        fences: shard.connections.raisedFences,
        watchEpochs: shard.watches,
        fullness: shard.rules.amountsOf((rule) => rule.fullness),
      });
    }
    for (const { out } of [changes, copy]) w.bytes(out.buffer, 0, out.length);
    this.batch = w.view();
    this.previousToken = token;
    this.token = tokenOf(this.batch);
    w.length = 0;
    w.u64(this.token);
    return this.batch;
  }

  /** Schedules the keys of unmatched offers, and the removal of listed keys that no longer exist. */
  private takeFromTargets(records: Uint8Array): void {
    const { shard, item } = this;
    forEachRecord(records, (start, _end, database, keyStart, keyEnd) => {
      const hash = shard.hash(records, keyStart, keyEnd);
      // Keys are listed before and after the walks. A missing walk means that its database was flushed or swapped.
      if (database >= DATABASE_COUNT || (this.hasWalked && this.walks[database]?.hasPassed(hash) !== true))
        return this.close();
      this.isInvolved[database] = true;
      if (records[start + RECORD_LENGTH_BYTES] === RecordKind.offer) {
        const name = { database, hash, key: copyBytes(records, keyStart, keyEnd) };
        this.takeBase(name)?.forest.release();
        this.keysToSend.push(name);
        this.copiedKeys++;
      } else if (!shard.databases.toRead(database).find(hash, records, keyStart, keyEnd, item, false))
        this.queue.push(database, hash, shard.lastVersion, records, keyStart, keyEnd);
    });
    item.release();
  }

  /** Whether some keys have not been sent at all. */
  private get isCopying(): boolean {
    if (this.hasOffered || this.keysToOffer.length > 0) return true;
    return this.copy.transfer !== null || this.keysToSend.length > 0 || this.nextDatabase() >= 0;
  }

  private get state(): number {
    if (this.isCopying) return BatchState.copying;
    if (this.changes.transfer !== null || !this.queue.isEmpty || (this.markers?.length ?? 0) > 0)
      return BatchState.behind;
    return this.shard.slotMigration.isSealed ? BatchState.complete : BatchState.caughtUp;
  }

  private get ratio(): number {
    const { databases } = this.shard;
    const visited = this.walks.reduce(
      (sum, walk, database) => sum + (walk?.ratio ?? 0) * databases.toRead(database).itemCount,
      0,
    );
    return databases.itemCount === 0 ? 1 : visited / databases.itemCount;
  }

  /**
   * The next database to walk, or -1 when all are done. Flushing a database aborts the copy once the walk has passed an
   * outgoing key in it. Larger databases come first, so that a small, frequently flushed one has the least time to
   * cause that.
   */
  private nextDatabase(): number {
    const begun = this.walks.findIndex((walk) => walk?.isDone === false);
    if (begun >= 0) return begun;
    const bytesOf = (database: number): number => this.shard.databases.toRead(database).contentBytes;
    return this.walks.reduce(
      (best, walk, database) =>
        walk === null && (best < 0 || bytesOf(database) > bytesOf(best)) ? database : best,
      -1,
    );
  }

  private sendChanges(): void {
    const { changes, queue } = this;
    while (!changes.isFull) {
      if (changes.transfer !== null) this.continueTransfer(changes);
      else if (!queue.shift()) return;
      else if (this.copy.transfer?.isOf(queue) === true) this.copy.transfer.isOutdated = true;
      else this.sendKey(changes, queue, queue.version);
      changes.workLeft--;
    }
  }

  private sendMarkers(): void {
    const { changes, item } = this;
    const markers = (this.markers ??= [...this.shard.watches.all()]);
    for (; !changes.isFull && markers.length > 0; changes.workLeft--) {
      const marker = markers.pop() as Marker;
      const { database, key } = marker;
      item.setKey(key, 0, key.length);
      if (!this.isOutgoing(database, item)) continue;
      const at = beginRecord(changes.out, RecordKind.marker, database, key, 0, key.length);
      putMarkerFields(changes.out, marker);
      endRecord(changes.out, at);
    }
  }

  private sendNewKeys(): void {
    const { copy, keysToSend } = this;
    while (!copy.isFull) {
      if (copy.transfer !== null) {
        this.continueTransfer(copy);
        continue;
      }
      const name = keysToSend.pop();
      if (name === undefined && this.keysToOffer.length > 0) this.offer(this.keysToOffer.pop() as KeyName);
      else if (name === undefined) {
        const database = this.nextDatabase();
        if (database < 0) return;
        this.walk(database);
      } else if (this.changes.transfer?.isOf(name) !== true) this.sendKey(copy, name, Infinity);
    }
  }

  private walk(database: number): void {
    const { copy, item } = this;
    const table = this.shard.databases.toRead(database);
    const walk = (this.walks[database] ??= HashWalk.over(table));
    this.hasWalked = true;
    walk.advance(table, copy.workLeft, item, () => {
      copy.workLeft -= item.isCold ? COLD_WORK : 1;
      if (!this.isOutgoing(database, item)) return !copy.isFull;
      this.isInvolved[database] = true;
      this.keyCounts.count(database, item.version, 1);
      const { isResuming } = this.current;
      if (!isResuming) this.copiedKeys++;
      const isLarge = item.forest !== null || item.valueEnd - item.valueStart > CHANGES_BYTES_MAX;
      if (isResuming || isLarge || item.isCold) {
        const key = copyBytes(item.keyBytes, item.keyStart, item.keyEnd);
        copy.workLeft -= Math.floor(key.length / DIGEST_BYTES_PER_WORK);
        (isResuming ? this.keysToOffer : this.keysToSend).push({ database, hash: item.hash, key });
      } else putItem(copy.out, database, item, usageOf(this.shard, item));
      return !copy.isFull;
    });
    // Charge for the step itself, because the walk takes time even where it finds no items.
    copy.workLeft -= COLD_WORK;
  }

  private offer(name: KeyName): void {
    const { copy, item, bases } = this;
    const { databases } = this.shard;
    const { database, hash, key } = name;
    copy.workLeft--;
    // In both cases the key has changed since the walk passed it, so it is sent as a change.
    if (this.changes.transfer?.isOf(name) === true) return;
    if (!databases.toRead(database).find(hash, key, 0, key.length, item, false)) return;
    const { version, expiryMs, type, forest } = item;
    if (item.isCold) copy.workLeft -= COLD_WORK;
    if (forest === null)
      copy.workLeft -= Math.floor((item.valueEnd - item.valueStart) / DIGEST_BYTES_PER_WORK);
    // If the target lacks this version, the base is discarded before the next change is sent.
    else if (forest.charge >= BASE_BYTES_MIN && bases.size < BASES_MAX && !bases.has(hash))
      bases.set(hash, { ...name, version, expiryMs, type, forest: forest.clone() });
    putOffer(copy.out, databases, database, item);
    this.hasOffered = true;
  }

  private takeBase(name: KeyName): KeptCollection | undefined {
    const base = this.bases.get(name.hash);
    if (base === undefined || !isSameKey(base, name)) return undefined;
    this.bases.delete(name.hash);
    return base;
  }

  /**
   * Sends the key's current value, unless the key has changed since `version`, in which case it has a later entry in
   * the queue.
   */
  private sendKey(section: Section, name: KeyName, version: number): void {
    const { item } = this;
    const { database, hash, key } = name;
    const { databases } = this.shard;
    const exists = databases.toRead(database).find(hash, key, 0, key.length, item, false);
    if (exists && item.isCold) section.workLeft -= COLD_WORK;
    if (exists && item.version > version) return;
    const isLong = exists && item.forest === null && item.valueEnd - item.valueStart >= POSTPONED_BYTES_MIN;
    if (isLong && section === this.changes && this.postpone(name)) return;
    const base = this.takeBase(name);
    if (exists && item.forest !== null) {
      const { expiryMs, type } = item;
      const kept = { database, hash, key: copyBytes(key), version: item.version, expiryMs, type };
      if (base?.type !== type) base?.forest.release();
      const baseForest = base?.type === type ? base.forest : null;
      section.transfer = new Transfer(
        section,
        { ...kept, forest: item.forest.clone() },
        baseForest,
        usageOf(this.shard, item),
      );
      return;
    }
    base?.forest.release();
    if (exists) loadValue(databases, database, item);
    if (exists) putItem(section.out, database, item, usageOf(this.shard, item));
    else endRecord(section.out, beginRecord(section.out, RecordKind.remove, database, key, 0, key.length));
  }

  /** Postpones sending a long string that keeps changing. Returns false if the string has to be sent now. */
  private postpone(name: KeyName): boolean {
    const { resentHashes, postponed } = this;
    const { database, hash, key } = name;
    if (!this.isCopying) return false;
    const known = postponed.get(hash);
    if (known !== undefined) return isSameKey(known, name);
    if (resentHashes.delete(hash) && postponed.size < POSTPONED_MAX) {
      postponed.set(hash, { database, hash, key: copyBytes(key) });
      return true;
    }
    if (resentHashes.size === POSTPONED_MAX) resentHashes.clear();
    resentHashes.add(hash);
    return false;
  }

  private queuePostponed(): void {
    for (const { database, hash, key } of this.postponed.values())
      this.queue.push(database, hash, this.shard.lastVersion, key, 0, key.length);
    this.postponed.clear();
  }

  private continueTransfer(section: Section): void {
    const { bases } = this;
    const transfer = section.transfer as Transfer;
    if (!transfer.sendPiece()) return;
    const { collection } = transfer;
    const { database, hash, key, forest } = collection;
    section.transfer = null;
    transfer.base?.release();
    const mayChange = section === this.changes || transfer.isOutdated || forest.charge >= BASE_BYTES_MIN;
    if (mayChange && bases.size < BASES_MAX && !bases.has(hash)) bases.set(hash, collection);
    else forest.release();
    if (transfer.isOutdated) this.queue.push(database, hash, this.shard.lastVersion, key, 0, key.length);
  }
}

/** A batch's token, which is never 0. */
function tokenOf(batch: Uint8Array): number {
  const digest = new Digest();
  digest.ofRecord(batch, 0, batch.length);
  return 1 + (digest.a >>> 12) * 2 ** 32 + (digest.b >>> 0);
}

function isSameKey(a: KeyName, b: KeyName): boolean {
  return a.hash === b.hash && a.database === b.database && equalBytes(a.key, b.key);
}

function putFields(w: ByteWriter, { version, expiryMs, type }: Item | KeptCollection, usage: number): void {
  w.u64(version);
  w.u64(expiryMs);
  w.u8(type);
  w.u8(usage);
}

function putItem(w: ByteWriter, database: number, item: Item, usage: number): void {
  const at = beginRecord(w, RecordKind.put, database, item.keyBytes, item.keyStart, item.keyEnd);
  putFields(w, item, usage);
  w.bytes(item.valueBytes, item.valueStart, item.valueEnd);
  endRecord(w, at);
}

/**
 * Sends one version of a large collection, as edits to the target's version. The edits may span several records and
 * batches.
 */
class Transfer implements TreeEdits {
  /** Set if the key has changed again. It then has to be queued once this version has been sent completely. */
  isOutdated = false;
  private readonly steps = this.run();
  private isNew: boolean;
  private tree = 0;
  /** The position in the tree where the next edit applies, or -1 if an `Edit.seek` must be written first. */
  private rank = -1;
  /** The number of edits in the current record. */
  private editCount = 0;

  constructor(
    private readonly section: Section,
    readonly collection: KeptCollection,
    readonly base: Forest | null,
    private readonly usage: number,
  ) {
    this.isNew = base === null;
  }

  isOf(name: KeyName): boolean {
    return isSameKey(this.collection, name);
  }

  /** Writes edits until the section or the record is full. Returns true after the last one. */
  sendPiece(): boolean {
    const { out } = this.section;
    const { database, key } = this.collection;
    const kind = this.isNew ? RecordKind.newTrees : RecordKind.editTrees;
    const at = beginRecord(out, kind, database, key, 0, key.length);
    const versionAt = out.length;
    putFields(out, this.collection, this.usage);
    this.isNew = false;
    this.rank = -1;
    this.editCount = 0;
    const isDone = this.steps.next().done === true;
    if (!isDone) {
      out.putU32(versionAt, Math.floor(UNFINISHED_VERSION / 2 ** 32));
      out.putU32(versionAt + 4, UNFINISHED_VERSION >>> 0);
    }
    endRecord(out, at);
    return isDone;
  }

  private *run(): Generator<undefined, void> {
    for (const [index, tree] of this.collection.forest.trees.entries()) {
      this.tree = index;
      this.rank = -1;
      yield* diffTrees(this.base?.trees[index] ?? new Tree(tree.isSorted), tree, this);
      const out = this.seek(0);
      out.u8(Edit.check);
      for (const word of [tree.count, tree.sumA, tree.sumB]) out.u32(word >>> 0);
    }
  }

  remove(rank: number, count: number): void {
    const out = this.seek(rank);
    out.u8(Edit.remove);
    out.u32(count);
    this.editCount++;
  }

  insert(rank: number, { bytes, start, end }: RecordView): void {
    const out = this.seek(rank);
    out.u8(Math.min(end - start, Edit.insert));
    if (end - start >= Edit.insert) out.u32(end - start);
    out.bytes(bytes, start, end);
    this.rank++;
    this.editCount++;
  }

  shouldPause(records: number): boolean {
    // Comparing one of a tree's records costs much less than sending an item.
    this.section.workLeft -= records / 4;
    return this.section.isFull || this.editCount >= RECORD_EDITS_MAX;
  }

  private seek(rank: number): ByteWriter {
    const { out } = this.section;
    if (rank === this.rank) return out;
    out.u8(Edit.seek);
    out.u8(this.tree);
    out.u32((this.rank = rank));
    return out;
  }
}

/**
 * The changed keys, oldest first, stored in buffers. `shift` removes the oldest key and loads it into this object's
 * `database`, `hash`, `version` and `key`.
 */
class KeyQueue implements KeyName {
  database = 0;
  hash = 0;
  version = 0;
  key: Uint8Array = new Uint8Array(0);
  bytes = 0;
  private chunks: ByteWriter[] = [];
  /** The read position in the first chunk. */
  private position = 0;
  private readonly reader = new ByteReader(this.key);

  get isEmpty(): boolean {
    return this.bytes === 0;
  }

  push(database: number, hash: number, version: number, bytes: Uint8Array, start: number, end: number): void {
    let w = this.chunks.at(-1);
    if (w === undefined || w.length >= QUEUE_CHUNK_BYTES) this.chunks.push((w = new ByteWriter(1024)));
    const before = w.length;
    w.u8(database);
    w.u32(hash);
    w.u64(version);
    putKey(w, bytes, start, end);
    this.bytes += w.length - before;
  }

  shift(): boolean {
    const [chunk] = this.chunks;
    if (chunk === undefined) return false;
    const r = this.reader.reset(chunk.buffer, this.position, chunk.length);
    this.database = r.u8();
    this.hash = r.u32();
    this.version = r.u64();
    this.key = chunk.buffer.subarray(readKey(r), r.position);
    this.bytes -= r.position - this.position;
    this.position = r.remaining === 0 ? 0 : r.position;
    if (r.remaining === 0) this.chunks.shift();
    return true;
  }

  clear(): void {
    this.chunks = [];
    this.bytes = this.position = 0;
  }
}
