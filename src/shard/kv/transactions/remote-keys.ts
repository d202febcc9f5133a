/**
 * Runs a request whose keys are in several shards (docs/design/transactions.md#across-shards). One shard runs
 * the request, on a scratch state that holds all of the request's keys. The keys that belong to other shards are called
 * *remote keys*. Large collections are shared with the scratch state instead of being copied. Afterward, the shard
 * stores its own changed keys, and returns the changed remote keys in the result. Each changed key gets one event in
 * the change feed. The scripts of a batch share the scratch state, and each one's changes are stored separately.
 */
import {
  appendCommand,
  ByteReader,
  ByteWriter,
  PlacementHint,
  SLOT_COUNT,
} from '../../../foundation/base/index.js';
import { receiveFound } from '../commands/arriving-keys.js';
import { CommandContext, KeysApartError } from '../commands/command-context.js';
import type { KeyGuard } from '../commands/context-scopes.js';
import { encodeImportKey, imageOfFound, type KeyChange } from '../commands/key-images.js';
import {
  DATABASE_COUNT,
  databaseOf,
  KEY_BYTES_MAX,
  keyCountOfScriptAt,
  keyIdOf,
  LOW_MEMORY,
  malformed,
  Op,
  putArray,
  putBytes,
  readKey,
  readOp,
  readValue,
  rejectOverLimit,
  REMOTE_KEY_BYTES_MAX,
} from '../../protocol/index.js';
import { DRAIN_OVERDRAFT_BYTES } from '../rules/shard-rules.js';
import { EventKind, EventName, keepsEntries, Prior } from '../feed/feed-events.js';
import { ChangeFeed, NO_FEED } from '../feed/feed.js';
import { Origin } from '../state/moved-key.js';
import { ShardState } from '../state/shard-state.js';
import type { Item } from '../../store/index.js';
import { stepsForLookup, type Pausable } from '../../compute/index.js';
import { TOO_LARGE_ACROSS_SHARDS } from './key-guards.js';

const ONLY_DECLARED_KEYS =
  'ERR a script whose keys are in several shards can only use the keys that it declares';
/** The cost of setting up the scratch state. */
const SCRATCH_STEPS = 2000;

interface ScratchKey {
  readonly database: number;
  readonly name: Uint8Array;
  readonly isRemoteKey: boolean;
  /** All of the request's changes together, or null if it has made none. */
  change: KeyChange | null;
  event: EventName;
  eventRank: number;
}

/**
 * If a request changes a key several times, the event of the highest-ranked change is reported. If ranks are equal, the
 * later change wins. For example, XADD followed by XACK is reported as `xadd`.
 */
const EVENT_RANKS = { silent: 0, expiry: 1, groups: 2, value: 3 } as const;

/** Tracks the scratch state's keys. It observes their changes by acting as that state's change feed. */
class ScratchKeys extends ChangeFeed implements KeyGuard {
  /** The keys that the running request may use. */
  keys = new Map<string, ScratchKey>();
  /**
   * Which keys are being loaded into the scratch state, or null once loading has finished. During loading, every key
   * that is looked up in the scratch state is added to `keys`.
   */
  loads: 'remote' | 'own' | null = 'remote';
  private readonly hint = new PlacementHint();

  constructor(private readonly c: CommandContext) {
    super(NO_FEED);
  }

  onKey(bytes: Uint8Array, start: number, end: number): void {
    const { database, placements } = this.c.state;
    const id = keyIdOf(database, bytes, start, end);
    if (this.keys.has(id)) return;
    if (this.loads === null) {
      const hint = this.hint.copy().add(database, bytes, start, end);
      this.c.usedKeys.add(placements, database, bytes, start, end);
      this.reject(`${ONLY_DECLARED_KEYS}, so declare this key if you can. ${hint.text()}`);
    }
    this.hint.add(database, bytes, start, end);
    const name = bytes.subarray(start, end);
    this.keys.set(id, {
      database,
      name,
      isRemoteKey: this.loads === 'remote',
      change: null,
      event: EventName.ofKind,
      eventRank: 0,
    });
  }

  onWholeShard(): void {
    this.reject(`${ONLY_DECLARED_KEYS}. ${this.hint.copy().addDatabase(this.c.state.database).text()}`);
  }

  private reject(text: string): never {
    if (!this.c.usedKeys.isInScript) rejectOverLimit(text);
    throw new KeysApartError(text, this.c.usedKeys.scriptLink());
  }

  override record(
    kind: EventKind,
    _version: number,
    database: number,
    item: Item,
    name: EventName = EventName.ofKind,
    prior: Prior = Prior.sameType,
  ): void {
    const key = this.keys.get(keyIdOf(database, item.keyBytes, item.keyStart, item.keyEnd));
    if (key === undefined || this.loads !== null) return;
    const isOfGroups = kind === EventKind.set && prior === Prior.sameType && keepsEntries(name);
    const change = kind === EventKind.expiry ? 'expiry' : isOfGroups ? 'groups' : 'value';
    const rank = EVENT_RANKS[isOfGroups && name === EventName.silent ? 'silent' : change];
    if (rank >= key.eventRank) {
      key.eventRank = rank;
      // With a second change, the whole key is stored, and the event's kind no longer says what happened.
      key.event = change === 'expiry' && name === EventName.ofKind ? EventName.expire : name;
    }
    key.change = key.change === null || key.change === change ? change : 'value';
  }
}

/** Runs what is at `c.reader`'s position: a single request, or a *part* (a list of requests for one shard). */
export interface NestedRunners {
  part(c: CommandContext): Pausable<boolean>;
  request(c: CommandContext): Pausable<void>;
}

/**
 * Runs a request that carries remote keys (`Op.withRemoteKeys` or `Op.readWithRemoteKeys`). `c.reader` must be at its
 * operands. For a write, the caller must have created a savepoint.
 */
export function* runWithRemoteKeys(
  c: CommandContext,
  state: ShardState,
  isBatch: boolean,
  run: NestedRunners,
): Pausable<void> {
  const { reader, out } = c;
  const { isWrite } = c.request;
  const { hashSeed, limits, work } = state;
  work.charge(SCRATCH_STEPS);
  const scratch = new ShardState(
    { hashSeed, firstSlot: 0, lastSlot: SLOT_COUNT - 1 },
    undefined,
    limits,
    work,
  );
  const inner = new CommandContext(scratch, null, c.valueBytesMax);
  const keys = new ScratchKeys(inner);
  scratch.databases.holds.begin();
  scratch.feed = keys;
  scratch.observers = state.observers;
  scratch.hasCaller = state.hasCaller && !c.part.ignoresLimits;
  c.command.touchesKeys = true;
  scratch.clusterVersion = state.clusterVersion;
  scratch.timestampMs = Math.max(state.timestampMs, c.request.nowMs);
  scratch.wallOffset = state.wallOffset;
  scratch.lastVersion = scratch.timestampMs % 2 ** 32;
  inner.request.nowMs = scratch.timestampMs;
  inner.beginRequest(new ByteWriter(64));
  inner.entry.aheadOfWallMs = c.entry.aheadOfWallMs;
  inner.request.ownClock = c.clock;
  inner.request.salt = c.request.salt;
  inner.part.guard = keys;
  inner.outer = c;
  inner.request.isSliced = c.request.isSliced;
  const free = (): void => {
    inner.closeCollections();
    scratch.dropJournal();
    scratch.databases.clear();
    c.part.scratch = null;
  };
  c.part.scratch = { context: inner, free };
  try {
    inner.reader.reset(reader.view(reader.u32()));
    if (!(yield* run.part(inner))) throw malformed('remote keys');
    keys.loads = 'own';
    for (let left = reader.u32(); left > 0; left--) {
      const database = reader.u8();
      if (database >= DATABASE_COUNT) throw malformed('database of a key');
      shareOwnKey(c, inner, database, reader.buffer.subarray(readKey(reader), reader.position));
      if (c.shouldPause()) yield;
    }
    keys.loads = null;
    // The remote keys' memory isn't garbage, and what the request adds to the scratch state counts toward no shard.
    const { heapBytes } = work;
    work.setHeapBytes(0);
    work.spendMemory(heapBytes);
    scratch.budget = { ...scratch.budget, bytesMax: scratch.charge + Math.max(1, work.memoryBytesLeft) };

    const writes = new ByteWriter(64);
    const runOne = function* (request: Uint8Array): Pausable<void> {
      inner.out = out;
      inner.request.isWrite = isWrite;
      inner.reader.reset(request);
      yield* run.request(inner);
      while (!scratch.commit()) yield;
      for (const messages of scratch.messages.splice(0)) state.messages.push(messages);
      inner.closeCollections();
      yield* storeChanges(c, inner, keys.keys.values(), writes);
    };
    putArray(out, 2);
    yield* isBatch ? runScripts(c, inner, keys, runOne) : runOne(reader.view(reader.remaining));
    putBytes(out, writes.view());
  } finally {
    c.part.scratch?.free();
  }
}

/** Runs the scripts of a batch, which are at `c.reader`'s position. Each one can use only the keys that it declares. */
function* runScripts(
  c: CommandContext,
  inner: CommandContext,
  keys: ScratchKeys,
  runOne: (script: Uint8Array) => Pausable<void>,
): Pausable<void> {
  const { reader, out } = c;
  const all = keys.keys;
  putArray(out, 0);
  const countAt = out.length - 4;
  for (let count = 1; reader.remaining > 0; count++) {
    const script = reader.view(reader.u32());
    keys.keys = yield* declaredKeysOf(c, script, all);
    inner.usedKeys.clear();
    yield* runOne(script);
    for (const key of keys.keys.values()) {
      // The shard now uses the value that the script has built, so the scratch state must not edit it in place.
      if (key.change !== null && !key.isRemoteKey) {
        inner.state.select(key.database);
        if (inner.findKey(key.name, 0, key.name.length)) inner.state.removeFound(EventKind.deleted);
        shareOwnKey(c, inner, key.database, key.name);
      }
      key.change = null;
      key.event = EventName.ofKind;
      key.eventRank = 0;
      if (c.shouldPause()) yield;
    }
    c.work.setHeapBytes(0);
    out.putU32(countAt, count);
    if (c.shouldPause()) yield;
  }
}

function* declaredKeysOf(
  c: CommandContext,
  script: Uint8Array,
  all: ReadonlyMap<string, ScratchKey>,
): Pausable<Map<string, ScratchKey>> {
  const reader = new ByteReader(script);
  if (readOp(reader) !== Op.eval) throw malformed('a batch with remote keys that is not all scripts');
  reader.skip(keyCountOfScriptAt(script, reader.position, script.length) - reader.position);
  const keyCount = reader.u32();
  reader.u32();
  const declared = new Map<string, ScratchKey>();
  for (let left = keyCount; left > 0; left--) {
    const start = readValue(reader);
    const length = reader.position - start;
    if (length > KEY_BYTES_MAX) throw malformed('key of a script');
    c.work.charge(stepsForLookup(length, false));
    const id = keyIdOf(databaseOf(script, 0), script, start, reader.position);
    const key = all.get(id);
    if (key !== undefined) declared.set(id, key);
    if (c.shouldPause()) yield;
  }
  return declared;
}

/** Gives the item of one of the shard's own keys to the scratch state. */
function shareOwnKey(c: CommandContext, inner: CommandContext, database: number, name: Uint8Array): void {
  const { state } = c;
  inner.state.select(database);
  const exists = inner.findKey(name, 0, name.length);
  state.select(database, true);
  if (!c.findKey(name, 0, name.length)) return;
  if (state.found.forest === null) c.work.retain(c.foundLength);
  const { expiryMs } = state.found;
  receiveFound(inner, exists, { origin: Origin.scratch, expiryMs, event: EventName.ofKind }, c);
}

/** Stores the shard's own changed keys. Appends the requests that write the changed remote keys to `writes`. */
function* storeChanges(
  c: CommandContext,
  inner: CommandContext,
  keys: Iterable<ScratchKey>,
  writes: ByteWriter,
): Pausable<void> {
  const call = new ByteWriter(64);
  for (const key of keys) {
    const { database, name, change } = key;
    if (change === null) continue;
    inner.state.select(database, true);
    const exists = inner.findKey(name, 0, name.length);
    if (!key.isRemoteKey) storeOwnKey(c, inner, key, exists);
    else {
      const bytesLeft = REMOTE_KEY_BYTES_MAX - writes.length;
      const image = yield* imageOfFound(inner, exists, bytesLeft, change);
      if (bytesLeft < 0 || typeof image === 'number') throw TOO_LARGE_ACROSS_SHARDS;
      call.reset();
      encodeImportKey(call, database, name, image, key.event);
      appendCommand(writes, call.buffer, 0, call.length);
    }
    if (c.shouldPause()) yield;
  }
}

function storeOwnKey(c: CommandContext, inner: CommandContext, key: ScratchKey, exists: boolean): void {
  const { state } = c;
  const { name, event } = key;
  state.select(key.database);
  const existed = c.findKey(name, 0, name.length);
  if (!exists)
    return existed ? state.removeFound(EventKind.deleted, event) : state.removeMissing(name, 0, name.length);
  const { expiryMs } = inner.state.found;
  c.checkLease(inner.state.found, expiryMs, existed);
  if (existed && key.change === 'expiry') return state.putFoundWithExpiry(expiryMs);
  state.isDraining = inner.state.isDraining;
  const addedBytes = c.addedBytesOf(inner.storedLength, existed);
  const mayGoToDisk = state.rules.hasTier && inner.state.found.forest === null;
  if (
    addedBytes > 0 &&
    !mayGoToDisk &&
    !c.hasMemoryFor(addedBytes - (state.isDraining ? DRAIN_OVERDRAFT_BYTES : 0))
  )
    throw c.lackOfMemory();
  if (addedBytes > 0 && !state.isDraining && c.isAboveCeiling(addedBytes)) throw LOW_MEMORY;
  const isWatched = key.change !== 'groups';
  receiveFound(c, existed, { origin: Origin.scratch, expiryMs, event, isWatched }, inner);
}
