/**
 * Encodes a shard's state as chunks, and loads or reads it from them.
 *
 *   first chunk:  u8 1 (header) | u8 layout (4) | u32 clusterVersion | u64 hashSeed | u16 firstSlot | u16 lastSlot
 *                 | u64 timestampMs | u64 lastVersion | u64 itemCount | u32 sum a | u32 sum b
 *                 | u64 budget version | u64 bytesMax | u64 itemsMax
 *                 | u32 sessions | u32 sum a | u32 sum b of the sessions
 *                 | if the shard ever had rules: the rules (rule-encoding.ts) | the usage of each (rule-usage.ts)
 *                 | the progress of each index (ordered-index.ts)
 *   if it was ever read-only:  u8 9 | the mode (read-only.ts)
 *   if it no longer has its initial ownership:  u8 20 | the keys that it owns (foundation/base/ownership.ts)
 *                 | its state in a slot migration between shards (slot-migration-state.ts)
 *   if it ever lost writes:  u8 30 | u64 history (foundation/base/ids.ts)
 *   if it ever published messages:  u8 40 | u64 the number of their batches
 *   if it has linked keys:  u8 23 | the links (foundation/base/linked-keys.ts)
 *   for each record of transactions across shards:  u8 24 | the record (shard-transactions.ts)
 *   if it has markers, or was ever swapped or rewound:  u8 34 | epochs | marker… (key-watches.ts)
 *   if it has work debt:  u8 10 | u64 steps | u64 earned steps (work-budget.ts)
 *   if its work limits were ever changed:  u8 31 | the limits (work-limits.ts)
 *   if a request has taken a tick:  u8 14 | u64 the latest tick (request-clock.ts)
 *   if its time differs from the wall clock:  u8 15 | the wall offset (foundation/base/entry-frame.ts)
 *   for each stored script:  u8 11 | the script (script-table.ts)
 *   if it has cold items (items on disk):  u8 6 | u64 number of cold items
 *   if it has had sessions:  u8 32, u8 3 and u8 21 (sessions/session-chunks.ts)
 *   in-memory items of databases other than 0:  u8 4 | u8 database | u64 items in that database | item…
 *   in-memory items of database 0:  u8 2 | item…
 *   cold items:  u8 5 | u8 database | item…
 *
 *   item:  u64 version | u64 expiryMs | u16 key length | u32 value length | key | value
 *
 * A collection's value length has bit 31 set, and is followed by u8 type. A large collection is stored as trees
 * of records. The rest of its length field is 0, and the following takes the place of its value:
 *
 *   u8 trees | (u8 isSorted | u32 records)… | (u8 length, or 255 and u32 length | record)…
 *
 * Records that don't fit in one chunk continue in the next chunk of the same kind, before that chunk's first item. So
 * does the value of a long string (long-values.ts).
 *
 * The header's `itemCount` and checksums (sum a and sum b) cover the items of all databases, in memory and on disk. The
 * loaded state must match them at the end, so a lost, duplicated or corrupt chunk is detected even if the transport's
 * checks missed it.
 */
import {
  ALL_SLOTS,
  keepShape,
  assert,
  BUFFERS,
  ByteReader,
  ByteWriter,
  concatBytes,
  copyBytes,
  EMPTY_BYTES,
  isSlotRange,
  KNOWN_VERSIONS,
  knowsVersion,
  putLinks,
  putOwnership,
  putSlots,
  readLinks,
  readOwnership,
  UnknownSnapshotFormat,
  UnknownVersionError,
  hasWallOffset,
  putWallOffset,
  readWallOffset,
  type VersionRange,
} from '../../../foundation/base/index.js';
import type { SnapshotLoader, SnapshotSource } from '../../../foundation/ports/index.js';
import {
  COMPRESSED_STRING_TYPE,
  defragmentAfterSlice,
  Digest,
  emptyRecordView,
  Forest,
  ForestWalk,
  Item,
  LargeBuffer,
  PACKED_BYTES_MAX,
  reclaimAfterWork,
  STRING_TYPE,
  Tree,
  valueTypeWithCode,
  type ColdTierDeps,
  type RecordView,
} from '../../store/index.js';
import { DATABASE_COUNT } from '../../protocol/index.js';
import { ShardRules } from '../rules/shard-rules.js';
import { encodeSessions, readSessions, SESSION_CHUNKS } from '../sessions/session-chunks.js';
import type { FrozenDatabases, FrozenPart } from './databases.js';
import { putReadOnlyMode, readReadOnlyMode } from './read-only.js';
import { ShardState, type ShardLimits } from './shard-state.js';
import { putWorkLimits, readWorkLimits } from './work-limits.js';
import { MovedKey, Origin, storeMovedKey } from './moved-key.js';
import { KeyLinks } from './key-links.js';
import { LONG_VALUE_BYTES } from '../long-values.js';

const CHUNK_HEADER = 1;
const CHUNK_ITEMS = 2;
const CHUNK_DATABASE_ITEMS = 4;
const CHUNK_READ_ONLY = 9;
const CHUNK_WORK_DEBT = 10;
const CHUNK_WORK_LIMITS = 31;
const CHUNK_SCRIPT = 11;
const CHUNK_CLOCK = 14;
const CHUNK_WALL_OFFSET = 15;
const CHUNK_OWNERSHIP = 20;
const CHUNK_LINKS = 23;
const CHUNK_TRANSACTION = 24;
const CHUNK_HISTORY = 30;
const CHUNK_PUBLISHED = 40;
const CHUNK_WATCHES = 34;
const CHUNK_COLD_ITEMS = 5;
const CHUNK_COLD_COUNT = 6;
const LAYOUT = 4;
const HAS_TYPE = 2 ** 31;
/** An item's version, expiry and two lengths. */
const ITEM_HEAD_BYTES = 22;
const LONG_RECORD = 255;
/**
 * The maximum number of cold items in a chunk. Each needs a disk read, and nothing else runs while a chunk is being
 * built.
 */
const CHUNK_COLD_ITEMS_MAX = 512;

/** Reads a frozen view of the state while the state continues to change. */
export class KvSnapshotSource implements SnapshotSource {
  /** Chunks that come before the items, in reverse order. */
  private readonly head: (Uint8Array | (() => Uint8Array))[];
  private readonly items: FrozenDatabases;
  private readonly item = new Item();
  private readonly writer = new ByteWriter(0, BUFFERS);
  /** The records of `item` that are not written yet, if it is a large collection. */
  private records: ForestWalk | null = null;
  private readonly record = emptyRecordView();
  /** The part of `item`'s value that is not written yet, if it is a long string. */
  private valueRest: Uint8Array = EMPTY_BYTES;

  constructor(state: ShardState) {
    this.head = [
      ...encodeSessions(state.sessions).reverse(),
      ...encodeColdCount(state),
      ...encodeScripts(state).reverse(),
      ...encodeWallOffset(state),
      ...encodeClock(state),
      ...encodeWorkLimits(state),
      ...encodeWorkDebt(state),
      ...state.watches.encode(CHUNK_WATCHES).reverse(),
      ...encodeTransactions(state).reverse(),
      ...encodeLinks(state),
      ...encodeNumber(CHUNK_PUBLISHED, state.publishedBatches),
      ...encodeNumber(CHUNK_HISTORY, state.history),
      ...encodeOwnership(state),
      ...encodeReadOnly(state),
      encodeHeader(state),
    ];
    this.items = state.databases.freeze();
  }

  next(bytesMax: number): Uint8Array | null {
    const before = this.head.pop();
    if (before !== undefined) return typeof before === 'function' ? before() : before;
    for (const { items } = this; items.part !== undefined; items.nextPart())
      if (this.writeItems(items.part, bytesMax)) return this.writer.view();
    return null;
  }

  /** Writes a chunk with the part's next items. Returns false if none are left. */
  private writeItems({ database, isCold, items, itemCount }: FrozenPart, bytesMax: number): boolean {
    const { writer, item, record } = this;
    if (this.records !== null || this.valueRest.length > 0) this.checkIsWhole();
    writer.reset();
    if (isCold) {
      writer.u8(CHUNK_COLD_ITEMS);
      writer.u8(database);
    } else if (database === 0) writer.u8(CHUNK_ITEMS);
    else {
      writer.u8(CHUNK_DATABASE_ITEMS);
      writer.u8(database);
      writer.u64(itemCount);
    }
    const headBytes = writer.length;
    const countMax = isCold ? CHUNK_COLD_ITEMS_MAX : Infinity;
    for (let count = 0; count === 0 || (count < countMax && writer.length < bytesMax); count++) {
      if (this.valueRest.length > 0) {
        const piece = this.valueRest.subarray(0, bytesMax);
        writer.bytes(piece);
        this.valueRest =
          piece.length < this.valueRest.length ? this.valueRest.subarray(piece.length) : EMPTY_BYTES;
        continue;
      }
      if (this.records?.next(record) === true) {
        encodeRecord(writer, record);
        continue;
      }
      this.records = null;
      if (!items.next(item)) {
        this.checkIsWhole();
        break;
      }
      encodeItemHead(writer, item);
      const { valueBytes, valueStart, valueEnd } = item;
      if (item.forest !== null) this.records = new ForestWalk(item.forest);
      else if (valueEnd - valueStart <= LONG_VALUE_BYTES) writer.bytes(valueBytes, valueStart, valueEnd);
      else this.valueRest = valueBytes.subarray(valueStart, valueEnd);
    }
    return writer.length > headBytes;
  }

  private checkIsWhole(): void {
    if (this.items.isCutOff) throw new Error('the table was closed while a snapshot of it was read');
  }

  get garbageShare(): number {
    return this.items.garbageShare;
  }

  release(): void {
    this.records = null;
    this.valueRest = EMPTY_BYTES;
    BUFFERS.give(this.writer.buffer);
    this.writer.buffer = EMPTY_BYTES;
    this.items.release();
  }
}

let areShapesKept = false;

/** Without these samples, V8 would compile the code for snapshots, and some of the table's, again for each checkpoint. */
export function keepSnapshotShapes(): void {
  if (areShapesKept) return;
  areShapesKept = true;
  const state = new ShardState({ hashSeed: 0, ...ALL_SLOTS });
  keepShape([new KvSnapshotSource(state), new ForestWalk(new Forest([]))]);
}

interface ExpectedEnd {
  readonly itemCount: number;
  readonly sumA: number;
  readonly sumB: number;
  sessions: number;
  sessionsA: number;
  sessionsB: number;
}

const NOTHING: ExpectedEnd = { itemCount: 0, sumA: 0, sumB: 0, sessions: 0, sessionsA: 0, sessionsB: 0 };

/** Builds a new state from the chunks, and installs it only when it is complete. */
export class KvSnapshotLoader implements SnapshotLoader {
  protected state: ShardState | null = null;
  protected expected: ExpectedEnd = NOTHING;
  private coldItemCount = 0;
  private isCanceled = false;
  private readonly reader = new ByteReader(new Uint8Array(0));
  /** A view of the reader's chunk, with which items are read, copied and hashed a word at a time. */
  private view: DataView = new DataView(EMPTY_BYTES.buffer);
  private readonly key = new MovedKey();
  /** It is kept from one key to the next, which share their chunk and their tier. */
  private readonly item = this.key.item;
  /**
   * The large collection whose records are being read into `item`, and the expected record count of each of its trees.
   */
  private partial: { readonly forest: Forest; readonly counts: number[]; readonly database: number } | null =
    null;
  /** The long string that is being read into `item`. It is complete when `length` bytes of the buffer are used. */
  private longString: {
    readonly buffer: LargeBuffer;
    readonly keyLength: number;
    readonly length: number;
    readonly type: number;
    readonly database: number;
    readonly isCold: boolean;
  } | null = null;

  constructor(
    private readonly known: VersionRange,
    private readonly install: (state: ShardState) => void,
    private readonly cold?: ColdTierDeps,
    private readonly limits?: ShardLimits,
  ) {}

  /** The charge of what has been loaded so far. */
  get charge(): number {
    return this.state?.charge ?? 0;
  }

  mustWait(resume: () => void): boolean {
    return this.state?.databases.tier?.deps.store.mustWait(resume) ?? false;
  }

  /** Frees what was loaded, and ignores the rest of the snapshot. */
  cancel(): void {
    this.isCanceled = true;
    this.drop();
  }

  push(chunk: Uint8Array): void {
    if (this.isCanceled) return;
    try {
      this.read(chunk);
    } catch (error) {
      this.drop();
      throw error;
    }
  }

  drop(): void {
    this.partial?.forest.release();
    this.longString?.buffer.free();
    this.partial = this.longString = null;
    this.state?.databases.clear(); // frees the shared memory of what was built so far
    this.state?.rules.releaseIndexes();
    this.state = null;
  }

  private read(chunk: Uint8Array): void {
    const reader = this.reader.reset(chunk);
    this.view = new DataView(chunk.buffer, chunk.byteOffset, chunk.length);
    const kind = reader.u8();
    if (this.state === null) {
      rejectIf(kind !== CHUNK_HEADER, `begins with a chunk of kind ${kind}`);
      this.readHeader(reader);
    } else if (kind === CHUNK_COLD_COUNT) {
      this.coldItemCount = reader.u64();
      rejectIf(reader.remaining !== 0, 'the cold item count has the wrong length');
    } else if (kind === CHUNK_COLD_ITEMS) {
      this.readColdItems(reader, this.state);
    } else if (kind === CHUNK_READ_ONLY) {
      this.state.readOnly = readReadOnlyMode(reader);
      rejectIf(reader.remaining !== 0, 'the read-only flag has the wrong length');
    } else if (kind === CHUNK_OWNERSHIP) {
      this.state.ownership = readOwnership(reader);
      this.state.rules = this.state.rules.withOwnership(this.state.ownership);
      this.state.slotMigration.load(reader);
      rejectIf(reader.remaining !== 0, 'the ownership record has the wrong length');
    } else if (kind === CHUNK_HISTORY) {
      this.state.history = reader.u64();
      rejectIf(reader.remaining !== 0, 'the history number has the wrong length');
    } else if (kind === CHUNK_PUBLISHED) {
      this.state.publishedBatches = reader.u64();
      rejectIf(reader.remaining !== 0, 'the number of published batches has the wrong length');
    } else if (kind === CHUNK_LINKS) {
      this.state.links = new KeyLinks(readLinks(reader));
      rejectIf(reader.remaining !== 0, 'the links record has the wrong length');
    } else if (kind === CHUNK_TRANSACTION) {
      this.state.transactions.load(copyBytes(chunk, 1, chunk.length));
    } else if (kind === CHUNK_WATCHES) {
      this.state.watches.load(reader);
    } else if (kind === CHUNK_WORK_DEBT) {
      this.state.debt.steps = reader.u64();
      this.state.debt.earnedSteps = reader.u64();
      rejectIf(reader.remaining !== 0, 'the work debt has the wrong length');
    } else if (kind === CHUNK_WORK_LIMITS) {
      this.state.workLimits = readWorkLimits(reader);
      rejectIf(reader.remaining !== 0, 'the work limits have the wrong length');
    } else if (kind === CHUNK_CLOCK) {
      this.state.clock.lastUs = reader.u64();
      rejectIf(reader.remaining !== 0, 'the clock has the wrong length');
    } else if (kind === CHUNK_WALL_OFFSET) {
      this.state.wallOffset = readWallOffset(reader, this.state.timestampMs);
    } else if (kind === CHUNK_SCRIPT) {
      rejectIf(!this.state.scripts.load(reader) || reader.remaining !== 0, 'invalid script');
    } else if (SESSION_CHUNKS.includes(kind)) {
      rejectIf(this.state.databases.itemCount > 0, 'sessions come after items');
      rejectIf(!readSessions(reader, kind, this.state.sessions), 'invalid session, reply or pop');
    } else {
      rejectIf(
        kind !== CHUNK_ITEMS && kind !== CHUNK_DATABASE_ITEMS,
        `chunk of kind ${kind} after the first`,
      );
      rejectIf(this.state.databases.coldItemCount > 0, 'in-memory items come after cold items');
      this.selectDatabase(reader, kind, this.state);
      this.readRecords(reader, this.state);
      this.readLongString(reader, this.state);
      while (reader.remaining > 0) this.readItem(reader, this.state);
      reclaimAfterWork(chunk.length);
      defragmentAfterSlice(chunk.length);
    }
  }

  finish(): void {
    const { state } = this;
    if (this.isCanceled) return;
    if (state === null) throw new RangeError('snapshot: empty');
    try {
      this.check(state);
    } catch (error) {
      this.drop();
      throw error;
    }
    this.state = null;
    state.databases.endLoad();
    this.install(state);
  }

  private check(state: ShardState): void {
    const { expected } = this;
    rejectIf(this.partial !== null, 'its last collection is incomplete');
    rejectIf(this.longString !== null, 'its last string is incomplete');
    const { itemCount } = state.databases;
    const { a: sumA, b: sumB } = digestsOf(state);
    rejectIf(itemCount !== expected.itemCount, `${itemCount} items instead of ${expected.itemCount}`);
    rejectIf(sumA !== expected.sumA || sumB !== expected.sumB, 'its items are not those that were written');
    const { a, b } = state.sessions.sums();
    rejectIf(
      state.sessions.count !== expected.sessions || a !== expected.sessionsA || b !== expected.sessionsB,
      'its sessions are not those that were written',
    );
  }

  private readHeader(reader: ByteReader): void {
    const layout = reader.u8();
    if (layout !== LAYOUT) throw new UnknownSnapshotFormat(layout);
    const clusterVersion = reader.u32();
    if (!knowsVersion(this.known, clusterVersion))
      throw new UnknownVersionError('the snapshot of a shard', clusterVersion, this.known);
    const hashSeed = reader.u64();
    const slots = { firstSlot: reader.u16(), lastSlot: reader.u16() };
    rejectIf(!isSlotRange(slots), `slots ${slots.firstSlot} to ${slots.lastSlot}`);
    const state = new ShardState({ hashSeed, ...slots }, this.cold, this.limits);
    state.clusterVersion = clusterVersion;
    state.timestampMs = reader.u64();
    state.lastVersion = reader.u64();
    const expected = { ...NOTHING, itemCount: reader.u64(), sumA: reader.u32(), sumB: reader.u32() };
    state.budget = { version: reader.u64(), bytesMax: reader.u64(), itemsMax: reader.u64() };
    expected.sessions = reader.u32();
    expected.sessionsA = reader.u32();
    expected.sessionsB = reader.u32();
    this.expected = expected;
    if (reader.remaining > 0) state.setRules(ShardRules.load(reader, state.ownership));
    rejectIf(reader.remaining !== 0, 'the header has the wrong length');
    this.state = state;
  }

  /** Selects the database of the chunk's items, and prepares its table for them. */
  private selectDatabase(reader: ByteReader, kind: number, state: ShardState): void {
    const isFirst = kind === CHUNK_ITEMS;
    const database = isFirst ? 0 : reader.u8();
    // Database 0 comes last, and has all remaining items.
    const itemCount = isFirst
      ? this.expected.itemCount - this.coldItemCount - state.databases.itemCount
      : reader.u64();
    rejectIf(database >= DATABASE_COUNT || (database === 0 && !isFirst), `items of database ${database}`);
    rejectIf(itemCount < 0 || itemCount > this.expected.itemCount, 'more items than in its header');
    state.select(database);
    this.prepareTable(state, itemCount);
  }

  protected prepareTable(state: ShardState, itemCount: number): void {
    if (state.table.itemCount === 0) state.table.beginLoad(itemCount);
  }

  private readColdItems(reader: ByteReader, state: ShardState): void {
    const database = reader.u8();
    rejectIf(database >= DATABASE_COUNT, `items of database ${database}`);
    rejectIf(this.partial !== null, 'cold items inside a collection');
    this.prepareTier(state);
    state.select(database);
    this.item.isCold = true;
    this.readLongString(reader, state);
    while (reader.remaining > 0) this.readItem(reader, state);
  }

  protected prepareTier(state: ShardState): void {
    state.useTier();
  }

  private readItem(reader: ByteReader, state: ShardState): void {
    const { item, view } = this;
    const at = reader.position;
    reader.skip(ITEM_HEAD_BYTES);
    item.version = safeIntegerAt(view, at);
    item.expiryMs = safeIntegerAt(view, at + 8);
    const keyLength = view.getUint16(at + 16);
    let valueLength = view.getUint32(at + 18);
    const type = valueLength < HAS_TYPE ? STRING_TYPE : reader.u8();
    if (valueLength >= HAS_TYPE) {
      valueLength -= HAS_TYPE;
      const isCollection = valueTypeWithCode(type) !== undefined && valueLength <= PACKED_BYTES_MAX;
      const isCompressed = type === COMPRESSED_STRING_TYPE && valueLength > 0;
      if (!isCollection && !isCompressed) rejectIf(true, `value of type ${type}`);
    }
    const start = reader.position;
    reader.skip(keyLength);
    if (item.version === 0 || (item.version > state.lastVersion && !state.slotMigration.mayHaveOrphans))
      rejectIf(true, `item of version ${item.version}`);
    if (valueLength > LONG_VALUE_BYTES) {
      const length = keyLength + valueLength;
      const buffer = new LargeBuffer(length);
      buffer.write(0, reader.buffer, start, reader.position);
      this.longString = { buffer, keyLength, length, type, database: state.database, isCold: item.isCold };
      return this.readLongString(reader, state);
    }
    reader.skip(valueLength);
    // Storing a reference to the chunk calls into the garbage collector, so it is done once for all of its items.
    if (item.valueView !== view) {
      item.setKey(reader.buffer, 0, 0);
      item.setValue(reader.buffer, 0, 0);
      item.valueView = view;
    }
    item.keyStart = start;
    item.keyEnd = item.valueStart = start + keyLength;
    item.valueEnd = reader.position;
    item.type = type;
    if (type === STRING_TYPE || valueLength > 0) return this.addKey(state, this.key);
    rejectIf(item.isCold, 'a large collection on disk');
    item.setKey(copyBytes(reader.buffer, start, start + keyLength), 0, keyLength);
    const trees: Tree[] = [];
    const counts: number[] = [];
    for (let left = reader.u8(); left > 0; left--) {
      trees.push(new Tree(reader.u8() === 1));
      counts.push(reader.u32());
    }
    this.partial = { forest: new Forest(trees), counts, database: state.database };
    this.readRecords(reader, state);
  }

  /** Reads as much of the long string as the chunk has, and adds it once it is complete. */
  private readLongString(reader: ByteReader, state: ShardState): void {
    if (this.longString === null) return;
    const { buffer, keyLength, length, type, database, isCold } = this.longString;
    rejectIf(
      database !== state.database || isCold !== this.item.isCold,
      'a string continues in another table',
    );
    const piece = reader.view(Math.min(reader.remaining, length - buffer.used));
    buffer.write(buffer.used, piece, 0, piece.length);
    if (buffer.used < length) return;
    const { bytes, start } = buffer;
    this.item.setKey(bytes, start, start + keyLength);
    this.item.setValue(bytes, start + keyLength, start + length);
    this.item.type = type;
    this.key.buffer = buffer;
    this.addKey(state, this.key);
    this.key.buffer = undefined;
    this.item.release();
    this.longString = null;
    buffer.free();
  }

  /** Reads as many records of the partial collection as the chunk has, and adds it once it is complete. */
  private readRecords(reader: ByteReader, state: ShardState): void {
    if (this.partial === null) return;
    const { forest, counts, database } = this.partial;
    rejectIf(database !== state.database, 'a collection continues in another database');
    for (const [i, tree] of forest.trees.entries()) {
      while (tree.count < (counts[i] as number)) {
        if (reader.remaining === 0) return;
        const short = reader.u8();
        const length = short === LONG_RECORD ? reader.u32() : short;
        reader.skip(length);
        this.addRecord(tree, reader.buffer, reader.position - length, reader.position);
      }
    }
    this.item.setForest(this.item.type, forest);
    this.addKey(state, this.key);
    forest.release();
    this.partial = null;
  }

  protected addRecord(tree: Tree, bytes: Uint8Array, start: number, end: number): void {
    tree.insert(tree.count, bytes, start, end);
  }

  /**
   * Every item in a snapshot must pass through this method, because a subclass (`SnapshotReader`) overrides it to read
   * backups.
   */
  protected addKey(state: ShardState, key: MovedKey): void {
    const { item } = key;
    item.hash = state.hash(item.keyBytes, item.keyStart, item.keyEnd);
    storeMovedKey(state, Origin.snapshot, key);
  }
}

function encodeHeader(state: ShardState): Uint8Array {
  const { databases, budget, sessions } = state;
  const sums = sessions.sums();
  const { a: sumA, b: sumB } = digestsOf(state);
  const w = new ByteWriter(64);
  w.u8(CHUNK_HEADER);
  w.u8(LAYOUT);
  w.u32(state.clusterVersion);
  w.u64(state.hashSeed);
  putSlots(w, state.ownership);
  w.u64(state.timestampMs);
  w.u64(state.lastVersion);
  w.u64(databases.itemCount);
  w.u32(sumA);
  w.u32(sumB);
  w.u64(budget.version);
  w.u64(budget.bytesMax);
  w.u64(budget.itemsMax);
  w.u32(sessions.count);
  w.u32(sums.a);
  w.u32(sums.b);
  if (state.rules.version !== 0) state.rules.encode(w);
  return w.take();
}

/**
 * The chunk with the number of cold items, if there are any. A loader needs it to know how many items will be in
 * memory.
 */
function encodeColdCount({ databases: { coldItemCount } }: ShardState): Uint8Array[] {
  if (coldItemCount === 0) return [];
  const w = new ByteWriter(16);
  w.u8(CHUNK_COLD_COUNT);
  w.u64(coldItemCount);
  return [w.take()];
}

function encodeReadOnly({ readOnly }: ShardState): Uint8Array[] {
  if (readOnly.version === 0) return [];
  const w = new ByteWriter(32);
  w.u8(CHUNK_READ_ONLY);
  putReadOnlyMode(w, readOnly);
  return [w.take()];
}

function encodeOwnership({ ownership, slotMigration }: ShardState): Uint8Array[] {
  if (ownership.epoch === 0) return [];
  const w = new ByteWriter(512);
  w.u8(CHUNK_OWNERSHIP);
  putOwnership(w, ownership);
  slotMigration.encode(w);
  return [w.take()];
}

function encodeNumber(kind: number, value: number): Uint8Array[] {
  if (value === 0) return [];
  const w = new ByteWriter(16);
  w.u8(kind);
  w.u64(value);
  return [w.take()];
}

function encodeLinks({ links }: ShardState): Uint8Array[] {
  if (links.list.length === 0) return [];
  const w = new ByteWriter(256);
  w.u8(CHUNK_LINKS);
  putLinks(w, links.list);
  return [w.take()];
}

function encodeTransactions({ transactions }: ShardState): Uint8Array[] {
  return transactions.encode().map((record) => concatBytes([Uint8Array.of(CHUNK_TRANSACTION), record]));
}

function encodeWorkDebt({ debt }: ShardState): Uint8Array[] {
  if (debt.steps === 0 && debt.earnedSteps === 0) return [];
  const w = new ByteWriter(32);
  w.u8(CHUNK_WORK_DEBT);
  w.u64(debt.steps);
  w.u64(debt.earnedSteps);
  return [w.take()];
}

function encodeWorkLimits({ workLimits }: ShardState): Uint8Array[] {
  if (workLimits.version === 0) return [];
  const w = new ByteWriter(32);
  w.u8(CHUNK_WORK_LIMITS);
  putWorkLimits(w, workLimits);
  return [w.take()];
}

function encodeClock({ clock }: ShardState): Uint8Array[] {
  if (clock.lastUs === 0) return [];
  const w = new ByteWriter(16);
  w.u8(CHUNK_CLOCK);
  w.u64(clock.lastUs);
  return [w.take()];
}

function encodeWallOffset({ wallOffset }: ShardState): Uint8Array[] {
  if (!hasWallOffset(wallOffset)) return [];
  const w = new ByteWriter(32);
  w.u8(CHUNK_WALL_OFFSET);
  putWallOffset(w, wallOffset);
  return [w.take()];
}

function encodeScripts({ scripts }: ShardState): Uint8Array[] {
  return scripts.encode().map((script) => concatBytes([Uint8Array.of(CHUNK_SCRIPT), script]));
}

/** The sums of all items' digests, which also depend on each item's database. */
function digestsOf({ databases }: ShardState): { a: number; b: number } {
  const sum = new Digest();
  databases.addDigests(sum);
  return { a: sum.a >>> 0, b: sum.b >>> 0 };
}

/** Encodes everything before the item's value or records. */
function encodeItemHead(w: ByteWriter, item: Item): void {
  const keyLength = item.keyEnd - item.keyStart;
  if (keyLength > 0xffff) assert(false, `key of ${keyLength} bytes`);
  w.u64(item.version);
  w.u64(item.expiryMs);
  w.u16(keyLength);
  const { type, forest } = item;
  if (type === STRING_TYPE) w.u32(item.valueEnd - item.valueStart);
  else {
    w.u32(HAS_TYPE + (forest === null ? item.valueEnd - item.valueStart : 0));
    w.u8(type);
  }
  w.bytes(item.keyBytes, item.keyStart, item.keyEnd);
  if (forest === null) return;
  w.u8(forest.trees.length);
  for (const { isSorted, count } of forest.trees) {
    w.u8(isSorted ? 1 : 0);
    w.u32(count);
  }
}

function encodeRecord(w: ByteWriter, { bytes, start, end }: RecordView): void {
  w.u8(Math.min(end - start, LONG_RECORD));
  if (end - start >= LONG_RECORD) w.u32(end - start);
  w.bytes(bytes, start, end);
}

/** Like `ByteReader.u64`. */
function safeIntegerAt(view: DataView, at: number): number {
  const high = view.getUint32(at);
  rejectIf(high > 0x1fffff, 'an integer is above 2^53');
  const low = view.getUint32(at + 4);
  return high === 0 ? low : high * 2 ** 32 + low;
}

function rejectIf(condition: boolean, what: string): void {
  if (condition) throw new RangeError(`snapshot: ${what}`);
}

/** Reads the items of a snapshot without keeping them, for backups. The loader does the decoding. */
export class SnapshotReader extends KvSnapshotLoader {
  private itemsRead = 0;

  /**
   * The item, and a large collection's trees, are valid only during the callback. If `buildsTrees` is false, the trees
   * track their sizes but store no records.
   */
  constructor(
    private readonly onItem: (database: number, item: Item) => void,
    private readonly buildsTrees = true,
  ) {
    super(KNOWN_VERSIONS, () => undefined);
  }

  /** Throws a `RangeError` if items are missing. */
  override finish(): void {
    rejectIf(this.state === null, 'empty');
    const { itemCount } = this.expected;
    this.drop();
    if (this.itemsRead !== itemCount)
      throw new RangeError(`snapshot: ${this.itemsRead} items instead of ${itemCount}`);
  }

  protected override prepareTable(): void {
    // No item is stored.
  }

  protected override prepareTier(): void {
    // No cold item is stored either.
  }

  protected override addRecord(tree: Tree, bytes: Uint8Array, start: number, end: number): void {
    if (this.buildsTrees) super.addRecord(tree, bytes, start, end);
    else tree.append(1, end - start, 0, 0, 0);
  }

  protected override addKey(state: ShardState, { item }: MovedKey): void {
    this.itemsRead++;
    if (!state.isOrphaned(state.database, item)) this.onItem(state.database, item);
  }
}
