/** A connection's watched keys, and the node's upkeep of their markers in the shards (docs/design/transactions.md#watch). */
import { ByteReader, ByteWriter, copyBytes } from '../../../../foundation/base/index.js';
import { internalClient, Request, type CommandGateway } from '../../../gateway/port.js';
import { MARKER_LEASE_MS } from '../../../../shard/kv/index.js';
import type { Clock, Timers } from '../../../../foundation/ports/index.js';
import {
  encodeMarkerCall,
  MarkerAction,
  markerIdOf,
  putStampedKey,
  readStampedKey,
  Tag,
  type MarkerName,
  type StampedKey,
} from '../../../../shard/protocol/index.js';

/** Many clients pipeline the transaction with the WATCH. If the WATCH fails, the transaction must not run. */
export const WATCH_FAILED = 'a WATCH failed';

const WATCHED_BYTES_INITIAL = 64;
/** Several renewals in a row may fail before a marker expires. */
const RENEW_MS = MARKER_LEASE_MS / 5;
/** The delay before a failed renewal is retried. After an outage, a marker may expire before the next regular renewal. */
const RETRY_MS = 10_000;
/** Removals wait this long, or until there are this many, so that they share log entries. */
const REMOVE_MS = 100;
const DELAYED_MAX = 1024;
/** In addition to `MarkerKeeper.creatingCount`. */
const IN_FLIGHT_MAX = 1024;
/** Beyond this, markers are left to expire. */
const REMOVAL_BYTES_MAX = 16 * 1024 * 1024;
const REMOVAL_OVERHEAD_BYTES = 192;

/** The connection that starts a watch. */
interface Watcher {
  readonly server: {
    readonly markers: MarkerKeeper;
    readonly directory: { map(): { readonly routingVersion: number } };
  };
  readonly client: { readonly resumable: { afterAcknowledgment(run: () => void): void } | null };
}

/** The keys and their stamps, encoded as they appear in a transaction. */
export class WatchedKeys {
  count = 0;
  /** The number of WATCH commands that `SESSION WATCH` has restored. */
  restoredCount = 0;
  /** Why it can't be known whether the keys have changed, or ''. The next EXEC then fails. */
  lostBecause = '';
  /** That of the shard map at the first WATCH. */
  readonly routingVersion: number;
  private readonly keeper: MarkerKeeper;
  private readonly client: Watcher['client'];
  private encoded = new ByteWriter(WATCHED_BYTES_INITIAL);

  constructor({ server, client }: Watcher) {
    this.keeper = server.markers;
    this.client = client;
    this.routingVersion = server.directory.map().routingVersion;
  }

  /** The total size of all keys. */
  get size(): number {
    return this.encoded.length;
  }

  /** A view of all keys. */
  get bytes(): Uint8Array {
    return this.encoded.view();
  }

  add(stamped: StampedKey): void {
    const id = markerIdOf(stamped.stamp);
    if (this.lostBecause !== '') return id === 0 ? undefined : this.keeper.remove({ ...stamped, id });
    this.count++;
    putStampedKey(this.encoded, stamped);
    if (id !== 0) this.keeper.watches.add(this);
  }

  /** Drops the keys, and makes the next EXEC fail. */
  lose(reason: string): void {
    this.lostBecause ||= reason;
    if (this.keeper.watches.delete(this)) this.removeMarkers();
    this.count = 0;
    this.encoded = new ByteWriter(WATCHED_BYTES_INITIAL);
  }

  /** Removes the markers from their shards, once the client can no longer resend its EXEC. */
  release(): void {
    if (!this.keeper.watches.delete(this)) return;
    const { resumable } = this.client;
    if (resumable === null) this.removeMarkers();
    else resumable.afterAcknowledgment(() => this.removeMarkers());
  }

  private removeMarkers(): void {
    for (const marker of this.markers()) this.keeper.remove(marker);
  }

  /** Leaves the markers to another node, or to expire. */
  abandon(): void {
    this.keeper.watches.delete(this);
  }

  keys(): Iterable<StampedKey> {
    return stampedKeysIn(this.bytes);
  }

  *markers(): Generator<MarkerName, void> {
    for (const { database, key, stamp } of this.keys()) {
      const id = markerIdOf(stamp);
      if (id !== 0) yield { database, key, id };
    }
  }
}

/** @throws ShortBytesError */
export function* stampedKeysIn(bytes: Uint8Array): Generator<StampedKey, void> {
  for (const reader = new ByteReader(bytes); reader.remaining > 0;) yield readStampedKey(reader);
}

export interface MarkerKeeperDeps {
  readonly gateway: CommandGateway;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly limits: { readonly requestTimeoutMs: number };
}

/** Renews the markers of the node's connections, and removes them afterward. A removal that fails isn't repeated. */
export class MarkerKeeper {
  /** The watches that have markers. Each is added by `WatchedKeys`. */
  readonly watches = new Set<WatchedKeys>();
  /** How many markers WATCH commands are creating. Removals run as much in parallel, or they would fall behind. */
  creatingCount = 0;
  /** The watches whose markers have to be renewed, and the rest of the one that is in progress. */
  private readonly due = new Set<WatchedKeys>();
  private renewals: Iterator<MarkerName, void> | null = null;
  /** The removals that are waiting for the timer, and those that may be sent. */
  private delayed: MarkerName[] = [];
  private readonly removals: MarkerName[] = [];
  private removalBytes = 0;
  private inFlight = 0;
  private isRenewalScheduled = false;
  private isRetryScheduled = false;
  private readonly client = internalClient((action, bytes, start) => {
    this.inFlight--;
    if (action === MarkerAction.renew && bytes[start] === Tag.failed) this.retrySoon();
    this.send();
  });

  constructor(private readonly deps: MarkerKeeperDeps) {}

  /** Call this after each WATCH. */
  keepRenewing(): void {
    if (this.isRenewalScheduled || this.watches.size === 0) return;
    this.isRenewalScheduled = true;
    this.deps.timers.after(RENEW_MS, () => {
      this.isRenewalScheduled = false;
      this.renew(this.watches);
    });
  }

  private retrySoon(): void {
    if (this.isRetryScheduled) return;
    this.isRetryScheduled = true;
    this.deps.timers.after(RETRY_MS, () => {
      this.isRetryScheduled = false;
      this.renew(this.watches);
    });
  }

  renew(watches: Iterable<WatchedKeys>): void {
    for (const watched of watches) this.due.add(watched);
    this.send();
    this.keepRenewing();
  }

  remove({ database, key, id }: MarkerName): void {
    if (this.removalBytes >= REMOVAL_BYTES_MAX) return;
    this.removalBytes += REMOVAL_OVERHEAD_BYTES + key.length;
    const count = this.delayed.push({ database, key: copyBytes(key), id });
    if (count === 1) this.deps.timers.after(REMOVE_MS, this.endDelay);
    else if (count === DELAYED_MAX) this.deps.timers.soon(this.endDelay);
  }

  private readonly endDelay = (): void => {
    for (const marker of this.delayed) this.removals.push(marker);
    this.delayed = [];
    this.send();
  };

  /** Renewals come first, so that short watches can't delay those of a long one. */
  private send(): void {
    while (this.inFlight < IN_FLIGHT_MAX + (this.deps.gateway.hasRoom ? this.creatingCount : 0)) {
      const renewal = this.nextRenewal();
      const marker = renewal ?? this.removals.pop();
      if (marker === undefined) return;
      if (renewal === undefined) this.removalBytes -= REMOVAL_OVERHEAD_BYTES + marker.key.length;
      this.submit(renewal === undefined ? MarkerAction.remove : MarkerAction.renew, marker);
    }
  }

  private nextRenewal(): MarkerName | undefined {
    for (;;) {
      const next = this.renewals?.next();
      if (next?.done === false) return next.value;
      this.renewals = null;
      if (this.due.size === 0) return undefined;
      const watched = this.due.values().next().value as WatchedKeys;
      this.due.delete(watched);
      if (this.watches.has(watched)) this.renewals = watched.markers();
    }
  }

  private submit(action: MarkerAction, marker: MarkerName): void {
    const { gateway, clock, limits } = this.deps;
    const w = new ByteWriter(64 + marker.key.length);
    encodeMarkerCall(w, action, marker);
    const request = Request.of(w.view(), clock.monoMs() + limits.requestTimeoutMs);
    request.token = action;
    this.inFlight++;
    gateway.submit(this.client, request.toSlot(gateway.placements.slotOf(marker.database, marker.key)));
  }
}
