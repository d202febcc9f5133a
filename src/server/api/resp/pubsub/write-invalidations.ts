/**
 * Gives a client with CLIENT TRACKING the invalidations for its own writes in time
 * (docs/design/reads.md#a-clients-own-invalidations). An invalidation follows the replies to all commands received so
 * far. So it is enough to hold back a write's result until its invalidations are queued.
 *
 *   sent --each cached key that it names is invalidated-----------------------> delivered
 *     \--result--> held --the same, or the node has all of the shard's changes--^
 *                    \--that takes too long--> delivered, with an invalidation of all keys
 *
 * Two connections have no common order, so with REDIRECT the invalidation only precedes the replies to commands that
 * are sent on the target after the write's reply. Such a write always waits for all of the shard's changes, and then
 * for a reply from the target's node if that is another one.
 */
import { ByteWriter, Consistency, type GroupId } from '../../../../foundation/base/index.js';
import type { KeyChanges } from '../../../../cluster/bus/index.js';
import {
  internalClient,
  Request,
  SEVERAL_SHARDS,
  type ClientQueue,
  type CommandGateway,
} from '../../../gateway/port.js';
import { readFlags } from '../../../../replication/group/index.js';
import { decodeChanges, encodeChanges } from '../../../../shard/kv/index.js';
import type { CancelTimer, Clock, Timers } from '../../../../foundation/ports/index.js';
import { Tag } from '../../../../shard/protocol/index.js';

/** A changed key's invalidation normally arrives within this time, which saves asking the shard. */
const ASK_AFTER_MS = 2;
/** How long a node waits for a shard's changes. */
export const CATCH_UP_MS_MAX = 250;
/** A write with more cached keys is treated as if it could change any key. */
const NAMED_KEYS_MAX = 64;
/** Held results don't count toward the client's output limit, so they have a limit of their own. */
const HELD_BYTES_MAX = 1024 * 1024;
const NO_KEYS = { prefixes: [], keys: [], withValues: false };

export interface CatchUpDeps {
  readonly changes: Pick<KeyChanges, 'versionOf'>;
  readonly gateway: Pick<CommandGateway, 'submit' | 'shards'>;
  readonly clock: Clock;
  readonly timers: Timers;
}

/** Waits until this node has received the changes of all writes that some shards had acknowledged at the start. */
class CatchUp {
  /** The version to wait for in each shard. Infinity until the shard has reported it. */
  private readonly versions = new Map<GroupId, number>();
  /** For each shard, when the last cross-shard write that has to finish was prepared. */
  private readonly preparedMs = new Map<GroupId, number>();
  private readonly client = internalClient((shard, bytes, start, end) =>
    this.onResult(shard, bytes, start, end),
  );
  private readonly cancelTimeout: CancelTimer;

  constructor(
    private readonly all: CatchUps,
    shards: ReadonlySet<GroupId>,
    /** A cross-shard write is acknowledged before all of its shards have applied it. */
    private readonly isAcrossShards: boolean,
    private readonly done: (hasCaughtUp: boolean) => void,
  ) {
    this.cancelTimeout = all.deps.timers.after(CATCH_UP_MS_MAX, () => this.end(false));
    for (const shard of shards) this.ask(shard);
  }

  private ask(shard: GroupId): void {
    const { gateway, clock } = this.all.deps;
    const w = new ByteWriter(64);
    encodeChanges(w, 'newest', NO_KEYS);
    this.versions.set(shard, Infinity);
    const request = new Request().resetFrom(w, shard, clock.monoMs() + CATCH_UP_MS_MAX);
    gateway.submit(this.client, request.toShard(shard).with(readFlags(Consistency.linearizable)));
  }

  private onResult(shard: GroupId, bytes: Uint8Array, start: number, end: number): void {
    if (!this.all.running.has(this)) return;
    if (bytes[start] !== Tag.bytes) return this.end(false);
    const { position, prepared } = decodeChanges(bytes, start, end);
    if (this.isAcrossShards && prepared !== null) {
      const lastMs = this.preparedMs.get(shard) ?? prepared.newestMs;
      this.preparedMs.set(shard, lastMs);
      if (prepared.oldestMs <= lastMs) return this.ask(shard);
    }
    this.versions.set(shard, position.version);
    this.all.checkSoon();
  }

  check(): void {
    const { changes } = this.all.deps;
    for (const [shard, version] of this.versions) if ((changes.versionOf(shard) ?? -1) < version) return;
    this.end(true);
  }

  private end(hasCaughtUp: boolean): void {
    this.cancelTimeout();
    this.all.running.delete(this);
    this.done(hasCaughtUp);
  }
}

export class CatchUps {
  readonly running = new Set<CatchUp>();
  private isScheduled = false;

  constructor(readonly deps: CatchUpDeps) {}

  /** `done` is called once, in a later turn. */
  start(results: readonly HeldResult[], done: (hasCaughtUp: boolean) => void): void {
    const shards = new Set(results.flatMap((result) => result.shards));
    const isAcrossShards = results.some((result) => result.isAcrossShards);
    this.running.add(new CatchUp(this, shards, isAcrossShards, done));
  }

  /** Call this when changes have arrived. */
  checkSoon(): void {
    if (this.isScheduled || this.running.size === 0) return;
    this.isScheduled = true;
    this.deps.timers.soon(() => {
      this.isScheduled = false;
      for (const each of [...this.running]) each.check();
    });
  }
}

/** A write that may change keys that its client has cached. */
interface Write {
  /** Those keys, until they are invalidated. Null if only the shard knows which they are. */
  keys: Set<string> | null;
}

interface HeldResult {
  readonly write: Write;
  /** Where the write ran. */
  readonly shards: readonly GroupId[];
  readonly isAcrossShards: boolean;
  readonly bytes: number;
  readonly deliver: () => void;
}

/** How a client's invalidations are sent. */
export interface InvalidationSender {
  /** Calls `done` when the changes that the node has received so far can no longer be overtaken by a reply. */
  afterInvalidations(done: () => void): void;
  invalidateAll(): void;
}

/** One client's writes that wait for their invalidations. */
export class WriteInvalidations {
  /** The command or transaction that is about to be sent. */
  private next: Write | null = null;
  /** The writes in flight, by the tokens of their results. */
  private readonly sent = new Map<number, Write>();
  private readonly byKey = new Map<string, Set<Write>>();
  private readonly held = new Set<HeldResult>();
  private heldBytes = 0;
  /** The results that were held after the last catch-up began. */
  private uncovered: HeldResult[] = [];
  private isCatchingUp = false;
  private isDeliveryScheduled = false;

  constructor(
    private readonly catchUps: CatchUps,
    private readonly sender: InvalidationSender,
  ) {}

  /** The next request may change this cached key. Null stands for any key. Returns whether more keys matter. */
  expect(key: string | null): boolean {
    const write = (this.next ??= { keys: new Set() });
    if (key === null || write.keys?.size === NAMED_KEYS_MAX) write.keys = null;
    else write.keys?.add(key);
    return write.keys !== null;
  }

  /** Call this once the request's reply has its place among the replies. */
  onSent(token: number): void {
    const write = this.next;
    if (write === null) return;
    this.next = null;
    this.sent.set(token, write);
    for (const key of write.keys ?? [])
      this.byKey.set(key, (this.byKey.get(key) ?? new Set<Write>()).add(write));
  }

  get awaitsKeys(): boolean {
    return this.byKey.size > 0;
  }

  /** Call this when the key's invalidation has been queued. */
  onInvalidated(key: string): void {
    const writes = this.byKey.get(key);
    if (writes === undefined) return;
    this.byKey.delete(key);
    for (const { keys } of writes) keys?.delete(key);
    if (this.isDeliveryScheduled || this.held.size === 0) return;
    // The client may be in the middle of a command.
    this.isDeliveryScheduled = true;
    this.catchUps.deps.timers.soon(() => {
      this.isDeliveryScheduled = false;
      this.deliver([...this.held].filter(({ write }) => write.keys?.size === 0));
    });
  }

  /** Whether the result at `start` must be passed to `hold`. An error means that no change is known to have happened. */
  mustHold(token: number, bytes: Uint8Array, start: number, end: number): boolean {
    const write = this.sent.get(token);
    if (write === undefined) return false;
    const hasRun = start < end && bytes[start] !== Tag.error && bytes[start] !== Tag.failed;
    if (hasRun && write.keys?.size !== 0) {
      if (this.heldBytes < HELD_BYTES_MAX) return true;
      this.sender.invalidateAll();
    }
    this.sent.delete(token);
    this.forget(write);
    return false;
  }

  /** `queue` is delivering the write's result, whose size is `bytes`. */
  hold(token: number, queue: ClientQueue, bytes: number, deliver: () => void): void {
    const { gateway, timers } = this.catchUps.deps;
    const write = this.sent.get(token) as Write;
    this.sent.delete(token);
    const isAcrossShards = queue.resultShard === SEVERAL_SHARDS;
    const shards = isAcrossShards
      ? (queue.transactionShards ?? gateway.shards().map(({ shard }) => shard))
      : [queue.resultShard];
    const result = { write, shards, isAcrossShards, bytes, deliver };
    this.held.add(result);
    this.uncovered.push(result);
    this.heldBytes += bytes;
    if (this.isCatchingUp) return;
    this.isCatchingUp = true;
    if (write.keys === null) timers.soon(() => this.catchUp());
    else timers.after(ASK_AFTER_MS, () => this.catchUp());
  }

  /** One request to each shard covers all results that are being held. */
  private catchUp(): void {
    const results = this.uncovered.filter((result) => this.held.has(result));
    this.uncovered = [];
    this.isCatchingUp = results.length > 0;
    if (!this.isCatchingUp) return;
    this.catchUps.start(results, (hasCaughtUp) => {
      if (!hasCaughtUp && results.some((result) => this.held.has(result))) this.sender.invalidateAll();
      this.sender.afterInvalidations(() => this.deliver(results));
      this.catchUp();
    });
  }

  private deliver(results: readonly HeldResult[]): void {
    for (const result of results) {
      if (!this.held.delete(result)) continue;
      this.heldBytes -= result.bytes;
      this.forget(result.write);
      result.deliver();
    }
  }

  private forget(write: Write): void {
    for (const key of write.keys ?? []) {
      const writes = this.byKey.get(key);
      if (writes?.delete(write) === true && writes.size === 0) this.byKey.delete(key);
    }
  }
}
