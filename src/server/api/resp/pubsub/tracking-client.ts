/** One connection's CLIENT TRACKING options, and how invalidations are sent to it. */
import type { ByteWriter } from '../../../../foundation/base/index.js';
import {
  Tag,
  writeArray,
  writeBulkBytes,
  writeBulkText,
  writeInt,
  writeNull,
  type RespVersion,
} from '../../../../shard/protocol/index.js';
import type { PushReceiver } from './subscriptions.js';
import type { WriteInvalidations } from './write-invalidations.js';

/** The channel on which a RESP2 client receives invalidations. */
const CHANNEL = '__redis__:invalidate';

/** The part of a connection's state that determines the format of its invalidations. */
interface InvalidationTarget {
  readonly version: RespVersion;
  readonly isSubscriber: boolean;
}

/** The connection that receives invalidations on a client's behalf. It may be on another node. */
export interface Redirect {
  readonly id: number;
  readonly isClosed: boolean;
  /** See `TrackingClient.invalidate`. */
  invalidate(w: ByteWriter, keys: Uint8Array | null): void;
  /** Calls `done`, possibly at once, when the connection has the invalidations so far, or they may have been lost. */
  afterInvalidations(done: () => void): void;
}

export interface TrackingOptions {
  /**
   * If true, the client gets invalidations for every key that starts with one of `prefixes`, even if it hasn't read the
   * key.
   */
  readonly isBroadcast: boolean;
  readonly prefixes: readonly string[];
  /** Only reads after CLIENT CACHING YES are tracked. */
  readonly optIn: boolean;
  /** All reads are tracked except those after CLIENT CACHING NO. */
  readonly optOut: boolean;
  /** The client gets no invalidations for its own changes. */
  readonly noLoop: boolean;
  /** The connection that receives the invalidations instead of this one. */
  readonly redirect: Redirect | null;
}

/**
 * Replaces the contents of `w` with the keys of an invalidation message. The same bytes are then used for every client
 * that gets the message.
 */
export function encodeKeys(w: ByteWriter, keys: readonly string[]): ByteWriter {
  w.reset();
  writeArray(w, keys.length);
  for (const key of keys) writeBulkBytes(w, key);
  return w;
}

/**
 * Pushes an invalidation of `keys` (see `encodeKeys`), or of all keys, if the connection can receive one. Overwrites
 * `w`.
 */
export function pushInvalidation(
  w: ByteWriter,
  target: InvalidationTarget,
  receiver: PushReceiver,
  keys: Uint8Array | null,
): void {
  w.reset();
  if (target.version === 3) {
    writeArray(w, 2);
    writeBulkText(w, 'invalidate');
  } else {
    if (!target.isSubscriber) return;
    writeArray(w, 3);
    writeBulkText(w, 'message');
    writeBulkText(w, CHANNEL);
  }
  if (keys === null) writeNull(w, target.version);
  else w.bytes(keys);
  // Send an invalidation of all keys immediately, ahead of any pending replies. While a shard has no leader, those
  // replies may take seconds, and the client shouldn't trust its cache for that long.
  receiver.push(w.buffer, w.length, keys === null);
}

export class TrackingClient {
  /** The CLIENT CACHING choice for the next command. */
  caching: 'yes' | 'no' | null = null;
  /** `Tracking.lossCount` when the client began to cache values, or Infinity if its cache is empty. */
  cachesSince = Infinity;
  /** True once all leaders are sending their changes to this node. Nothing is guaranteed before that. */
  isReady = false;
  /** True if the redirect target has closed and the client has been notified. */
  isRedirectBroken = false;

  /** Whether the client has ever had something to cache, and whether a script may have read undeclared keys for it. */
  hasCached = false;
  hasScriptReads = false;
  /** Null until the client writes to a key that it may have cached. */
  writes: WriteInvalidations | null = null;

  /** Null unless NOLOOP is on. */
  ownWrites: OwnWrites | null = null;
  /** With NOLOOP, the keys that match this client's prefixes and that other clients have just changed. */
  readonly changedByOthers = new Set<string>();

  constructor(
    public options: TrackingOptions,
    private readonly client: InvalidationTarget,
    private readonly receiver: PushReceiver,
  ) {
    this.configure(options);
  }

  /** The keys that the client has read stay tracked. */
  configure(options: TrackingOptions): void {
    this.options = options;
    this.isRedirectBroken = false;
    this.ownWrites = options.noLoop ? (this.ownWrites ?? new OwnWrites()) : null;
  }

  /** Whether the next command's reads are tracked. */
  get remembersReads(): boolean {
    const { isBroadcast, optIn, optOut } = this.options;
    if (isBroadcast) return false;
    if (optIn) return this.caching === 'yes';
    return !optOut || this.caching !== 'no';
  }

  /** Sends the client an invalidation of these keys (see `encodeKeys`). Null means all keys. */
  invalidate(w: ByteWriter, keys: ByteWriter | null): void {
    const { redirect } = this.options;
    const bytes = keys?.view() ?? null;
    if (redirect?.isClosed === true) this.reportBrokenRedirect(w, redirect.id);
    else if (redirect !== null) redirect.invalidate(w, bytes);
    else if (this.client.version === 3) pushInvalidation(w, this.client, this.receiver, bytes);
  }

  private reportBrokenRedirect(w: ByteWriter, id: number): void {
    this.isRedirectBroken = true;
    if (this.client.version !== 3) return;
    w.reset();
    writeArray(w, 2);
    writeBulkText(w, 'tracking-redir-broken');
    writeInt(w, id);
    this.receiver.push(w.buffer, w.length);
  }
}

/** Stands for the tag of an integer result above 0. */
export const POSITIVE = -1;

/** The single-key writes that NOLOOP recognizes, each with the result that means that the key changed. */
const CHANGES: ReadonlyMap<string, number> = new Map(
  (
    [
      [Tag.ok, 'set setex psetex hmset lset'],
      [Tag.int, 'incr decr incrby decrby hset hincrby lpush rpush'],
      [Tag.bytes, 'incrbyfloat hincrbyfloat getset lpop rpop spop xadd'],
      [
        POSITIVE,
        'del unlink setnx expire pexpire expireat pexpireat persist hsetnx hdel lrem sadd srem zadd zrem',
      ],
    ] as const
  ).flatMap(([tag, names]) => names.split(' ').map((name) => [name, tag] as const)),
);

/** How many keys written by scripts are remembered, and how long each may be. */
const SCRIPT_WRITES_MAX = 64;
const SCRIPT_KEY_BYTES_MAX = 1024;

interface KeyCounts {
  /** The number of writes in flight. */
  inFlight: number;
  /**
   * The number of changes to the key that have arrived and are assumed to come from writes still in flight. It never
   * exceeds `inFlight`.
   */
  held: number;
  /** The number of successful writes whose change hasn't arrived yet. */
  expected: number;
}

/**
 * Recognizes the changes that a client made itself, for CLIENT TRACKING with NOLOOP.
 *
 * A change doesn't identify its writer, and can arrive before or after the write's reply. Changes are therefore matched
 * to writes by counting, since each successful write in `CHANGES` makes exactly one change. If a write fails after a
 * change was attributed to it, the client gets the invalidation after all. A script's shard reports its versions.
 * Other writes aren't recognized, so the client gets invalidations for them.
 */
export class OwnWrites {
  /** The writes in flight, by the command's sequence number on its connection. */
  private readonly writes = new Map<number, { readonly key: string; readonly changedTag: number }>();
  private readonly counts = new Map<string, KeyCounts>();
  private scriptWrites: { key: string; afterVersion: number; lastVersion: number }[] = [];

  /** Whether the client may have made a change to the key after this version. */
  isAwaiting(key: string, version: number): boolean {
    return (
      this.counts.has(key) || this.scriptWrites.some((each) => each.lastVersion > version && each.key === key)
    );
  }

  /** See `ScriptKeyUse`. */
  addScriptWrite(key: string, afterVersion: number, lastVersion: number): void {
    const { scriptWrites } = this;
    if (key.length > SCRIPT_KEY_BYTES_MAX || this.isByScript(key, lastVersion)) return;
    if (scriptWrites.push({ key, afterVersion, lastVersion }) > SCRIPT_WRITES_MAX) scriptWrites.shift();
  }

  private isByScript(key: string, version: number): boolean {
    for (const each of this.scriptWrites)
      if (each.afterVersion < version && version <= each.lastVersion && each.key === key) return true;
    return false;
  }

  begin(sequence: number, command: string, key: string): void {
    const changedTag = CHANGES.get(command);
    if (changedTag === undefined) return;
    this.writes.set(sequence, { key, changedTag });
    let counts = this.counts.get(key);
    if (counts === undefined) {
      counts = { inFlight: 0, held: 0, expected: 0 };
      this.counts.set(key, counts);
    }
    counts.inFlight++;
  }

  /**
   * Handles a write's result, which starts with `tag`. Returns the key if the client needs an invalidation after all.
   */
  end(sequence: number, tag: number | undefined): string | null {
    const write = this.writes.get(sequence);
    const counts = write === undefined ? undefined : this.counts.get(write.key);
    if (write === undefined || counts === undefined) return null;
    this.writes.delete(sequence);
    counts.inFlight--;
    let mustInvalidate = false;
    if (tag === write.changedTag || (tag === POSITIVE && write.changedTag === Tag.int)) {
      if (counts.held > 0) counts.held--;
      else counts.expected++;
    } else if (counts.held > counts.inFlight) {
      counts.held--;
      mustInvalidate = true;
    }
    if (counts.inFlight + counts.expected === 0) this.counts.delete(write.key);
    return mustInvalidate ? write.key : null;
  }

  /** Whether a change appears to be one of the client's own. Call it exactly once for each change. */
  isOwn(key: string, version = 0): boolean {
    if (this.isByScript(key, version)) return true;
    const counts = this.counts.get(key);
    if (counts === undefined) return false;
    if (counts.expected > 0) {
      counts.expected--;
      if (counts.inFlight + counts.expected === 0) this.counts.delete(key);
      return true;
    }
    if (counts.held === counts.inFlight) return false;
    counts.held++;
    return true;
  }

  /**
   * Call this when changes were missed, possibly including the client's own. The caller is responsible for sending the
   * client an invalidation of all keys.
   */
  clear(): void {
    this.writes.clear();
    this.counts.clear();
    this.scriptWrites = [];
  }
}
