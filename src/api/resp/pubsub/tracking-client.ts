/** What CLIENT TRACKING set for one connection, and how its client is told of changed keys. */
import type { ByteWriter } from '../../../base/index.js';
import {
  Tag,
  writeArray,
  writeBulkBytes,
  writeBulkText,
  writeInt,
  writeNull,
  type RespVersion,
} from '../../../kv/index.js';
import type { PushReceiver } from './subscriptions.js';

/** The channel on which a client of RESP2 hears of changed keys. */
const CHANNEL = '__redis__:invalidate';

/** The part of a connection's state that says in which form it can be told. */
interface Told {
  readonly version: RespVersion;
  readonly isSubscriber: boolean;
}

/** The connection that gets a client's invalidations in its place, on this or another node. */
export interface Redirect {
  readonly id: number;
  readonly isClosed: boolean;
  /** As `TrackingClient.tell`. */
  tell(w: ByteWriter, keys: Uint8Array | null): void;
}

export interface TrackingOptions {
  /** The client is told of every key that begins with one of `prefixes`, whether it has read it or not. */
  readonly isBroadcast: boolean;
  readonly prefixes: readonly string[];
  /** Only reads after CLIENT CACHING YES count. */
  readonly optIn: boolean;
  /** All reads count but those after CLIENT CACHING NO. */
  readonly optOut: boolean;
  /** The client isn't told of the changes that it makes itself. */
  readonly noLoop: boolean;
  /** The connection that is told instead of this one. */
  readonly redirect: Redirect | null;
}

/** Replaces the contents of `w` with the keys of an invalidation message. They are encoded once, however many clients get them. */
export function encodeKeys(w: ByteWriter, keys: readonly string[]): ByteWriter {
  w.reset();
  writeArray(w, keys.length);
  for (const key of keys) writeBulkBytes(w, key);
  return w;
}

/** Pushes an invalidation of `keys` (`encodeKeys`), or of all keys, if the connection can take one. `w` is overwritten. */
export function pushInvalidation(
  w: ByteWriter,
  target: Told,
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
  // While a leader is lost, replies may take seconds, and the client should not rely on what it has for so long.
  receiver.push(w.buffer, w.length, keys === null);
}

export class TrackingClient {
  /** What CLIENT CACHING said for the next command. */
  caching: 'yes' | 'no' | null = null;
  /** Some keys that the client has read are in the table. */
  hasKeys = false;
  /** All leaders send their changes here. Before that nothing was promised. */
  isReady = false;
  /** The connection that was to be told is closed, and the client knows. */
  isRedirectBroken = false;

  /** Null unless the client wants to hear nothing of its own changes. */
  readonly ownWrites: OwnWrites | null;
  /** Keys with its prefixes that others have just changed, if it wants to hear nothing of its own changes. */
  readonly changedByOthers = new Set<string>();

  constructor(
    readonly options: TrackingOptions,
    private readonly client: Told,
    private readonly receiver: PushReceiver,
  ) {
    this.ownWrites = options.noLoop ? new OwnWrites() : null;
  }

  /** Whether the reads of the next command count. */
  get remembersReads(): boolean {
    const { isBroadcast, optIn, optOut } = this.options;
    if (isBroadcast) return false;
    if (optIn) return this.caching === 'yes';
    return !optOut || this.caching !== 'no';
  }

  /** Tells the client that these keys (`encodeKeys`) have changed; null stands for all keys. */
  tell(w: ByteWriter, keys: ByteWriter | null): void {
    const { redirect } = this.options;
    const bytes = keys?.view() ?? null;
    if (redirect?.isClosed === true) this.tellBrokenRedirect(w, redirect.id);
    else if (redirect !== null) redirect.tell(w, bytes);
    else if (this.client.version === 3) pushInvalidation(w, this.client, this.receiver, bytes);
  }

  private tellBrokenRedirect(w: ByteWriter, id: number): void {
    if (this.isRedirectBroken) return;
    this.isRedirectBroken = true;
    if (this.client.version !== 3) return;
    w.reset();
    writeArray(w, 2);
    writeBulkText(w, 'tracking-redir-broken');
    writeInt(w, id);
    this.receiver.push(w.buffer, w.length);
  }
}

/** Writes of one key, and the result that says that the key has changed. */
const CHANGES: ReadonlyMap<string, Tag> = new Map([
  ['set', Tag.ok],
  ['setex', Tag.ok],
  ['psetex', Tag.ok],
  ['incr', Tag.int],
  ['decr', Tag.int],
]);

interface KeyCounts {
  /** Writes without a result. */
  underWay: number;
  /** Changes that are taken for those of writes under way; not more than there are of these. */
  held: number;
  /** Successful writes whose change has not come yet. */
  expected: number;
}

/**
 * Recognises the changes that a client made itself, for CLIENT TRACKING with NOLOOP.
 *
 * A change comes without the name of its writer, and before or after the reply to the write. So changes are counted against
 * writes: each write of the kinds below that succeeds makes exactly one change. If a write fails after all, the client is told of
 * the change that was taken for its own. Other writes don't count, and the client is told of what they change.
 */
export class OwnWrites {
  /** By the sequence of the command, what it writes. */
  private readonly writes = new Map<number, { readonly key: string; readonly changedTag: Tag }>();
  private readonly counts = new Map<string, KeyCounts>();

  begin(sequence: number, command: string, key: string): void {
    const changedTag = CHANGES.get(command);
    if (changedTag === undefined) return;
    this.writes.set(sequence, { key, changedTag });
    let counts = this.counts.get(key);
    if (counts === undefined) {
      counts = { underWay: 0, held: 0, expected: 0 };
      this.counts.set(key, counts);
    }
    counts.underWay++;
  }

  /** A write has its result, which begins with `tag`. Returns the key if its client has to be told of a change after all. */
  end(sequence: number, tag: number | undefined): string | null {
    const write = this.writes.get(sequence);
    const counts = write === undefined ? undefined : this.counts.get(write.key);
    if (write === undefined || counts === undefined) return null;
    this.writes.delete(sequence);
    counts.underWay--;
    let mustTell = false;
    if (tag === write.changedTag) {
      if (counts.held > 0) counts.held--;
      else counts.expected++;
    } else if (counts.held > counts.underWay) {
      counts.held--;
      mustTell = true;
    }
    if (counts.underWay + counts.expected === 0) this.counts.delete(write.key);
    return mustTell ? write.key : null;
  }

  /** Whether a change is one of the client's own, as far as is known by now. */
  isOwn(key: string): boolean {
    const counts = this.counts.get(key);
    if (counts === undefined) return false;
    if (counts.expected > 0) {
      counts.expected--;
      if (counts.underWay + counts.expected === 0) this.counts.delete(key);
      return true;
    }
    if (counts.held === counts.underWay) return false;
    counts.held++;
    return true;
  }

  /** Changes were missed, perhaps those of the client's writes. The client is told to forget everything. */
  clear(): void {
    this.writes.clear();
    this.counts.clear();
  }
}
