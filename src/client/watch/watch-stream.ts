/**
 * Keeps one call of `Watch` open, at one node after the other, and hands on each shard's changes without a gap or a repeat
 * (docs/decisions/0048-watch.md).
 *
 * Every two seconds it sends a probe. A node that has said nothing of some shard by the next one may be cut off from the
 * others, and is left for the next node.
 */
import { QuorateError, type GroupId, type MonoMs } from '../../base/index.js';
import {
  MalformedMessage,
  WATCH_REQUEST,
  WATCH_RESPONSE,
  type PositionMessage,
  type ShardChangesMessage,
  type WatchResponse,
} from '../../codec/cache/index.js';
import type { CancelTimer, ClientStream, TransportFailure } from '../../ports/index.js';
import type { ClientDeps } from '../client-deps.js';
import { backoffMs } from '../connections/backoff.js';

const PROBE_MS = 2000;
const REOPEN_MS_MIN = 50;
const REOPEN_MS_MAX = 1000;
/** The watch ends after more of these than there are nodes. A single one may be of a login that has just ended. */
const FINAL_REASONS: readonly string[] = ['INVALID_ARGUMENT', 'PERMISSION_DENIED', 'UNAUTHENTICATED'];

export interface WatchedKeys {
  readonly prefixes: readonly Uint8Array[];
  readonly keys: readonly Uint8Array[];
  readonly withValues: boolean;
  /** Default: only database 0. */
  readonly allDatabases?: boolean;
  /** Where shards without a position begin. */
  readonly fromOldest: boolean;
}

export interface WatchStreamOwner {
  /**
   * `completeAt` is a time of this client's monotonic clock: with these changes the owner has all of the shard that were
   * acknowledged before it. Null if the node didn't say.
   */
  onChanges(changes: ShardChangesMessage, completeAt: MonoMs | null): void;
  /** The same for all watched keys, in whichever shard they are. */
  onComplete?(completeAt: MonoMs): void;
  /** The stream has ended for good. */
  onFailure(error: QuorateError): void;
}

export class WatchStream {
  /** What went wrong last, for error messages. */
  lastFailure = 'no node has answered yet';
  private stream: ClientStream | null = null;
  private cancelTimer: CancelTimer | null = null;
  private address = '';
  private turn: number;
  /** Streams that were lost since the last response, and those of them that had one of `FINAL_REASONS`. */
  private failures = 0;
  private refusals = 0;
  /** The shards that were not heard of since the last regular probe. */
  private silent = new Set<GroupId>();
  /** The cluster of the positions, and the shards whose owner is yet to be told that the cluster was replaced. */
  private clusterId = '';
  private lost = new Set<GroupId>();

  /** `positions` says where to begin, and belongs to the stream from now on. */
  constructor(
    private readonly deps: ClientDeps,
    private readonly watched: WatchedKeys,
    private readonly positions: Map<GroupId, PositionMessage>,
    private readonly owner: WatchStreamOwner,
  ) {
    this.turn = deps.entropy.u32();
  }

  /** The shards that have watched keys; none while the shard map is unknown. */
  private get shards(): GroupId[] {
    const { routes } = this.deps.dispatcher;
    if (this.watched.prefixes.length > 0 || !routes.isKnown) return routes.shards.map(({ id }) => id);
    return this.watched.keys.map((key) => routes.shardOfKey(key));
  }

  /** Whether the client has switched to another cluster since the stream was last opened. */
  private get isClusterNew(): boolean {
    return this.clusterId !== '' && this.clusterId !== this.deps.dispatcher.routes.clusterId;
  }

  /** Begins, or goes on after `close`. `address`: by default that of the node which sent the shard map. */
  open(address = this.deps.dispatcher.mapAddress): void {
    if (this.deps.waits.isClosed) return;
    const addresses = this.deps.dispatcher.addresses();
    this.address = address || (addresses[this.turn++ % addresses.length] as string);
    const stream = this.deps.transport.openWatch(this.address, {
      onOpen: () => undefined,
      onDrain: () => undefined,
      onMessage: (bytes) => {
        if (stream === this.stream) this.onResponse(bytes, stream);
      },
      onEnd: (failure) => {
        if (stream === this.stream) this.onLost(failure);
      },
    });
    this.stream = stream;
    if (this.isClusterNew) {
      this.positions.clear();
      this.lost = new Set(this.shards);
    }
    this.clusterId = this.deps.dispatcher.routes.clusterId;
    const from = [...this.positions].map(([shard, position]) => ({ shard, position }));
    stream.write(WATCH_REQUEST.encode({ ...this.watched, from, clusterId: this.clusterId }));
    this.probeRegularly();
  }

  /** Asks for a `completeAt` of these shards; of all if the list is empty. Returns that time. */
  probe(shards: readonly GroupId[]): MonoMs {
    // The number is the time, so nothing has to be remembered. It must not be 0.
    const probe = Math.floor(this.deps.clock.monoMs()) + 1;
    this.stream?.write(WATCH_REQUEST.encode({ probe, probeShards: shards }));
    return probe - 1;
  }

  /** The owner is not called any more, except for the other shards of a hand-over that it is being told of. */
  close(): void {
    this.cancelTimer?.();
    this.cancelTimer = null;
    this.stream?.close();
    this.stream = null;
  }

  private probeRegularly(): void {
    this.silent = new Set(this.shards);
    this.probe([]);
    this.cancelTimer = this.deps.waits.after(PROBE_MS, () => {
      const [shard] = this.silent;
      if (shard === undefined) return this.probeRegularly();
      this.onLost({ code: 'UNAVAILABLE', message: `shard ${shard} did not answer within ${PROBE_MS} ms` });
    });
  }

  private onResponse(bytes: Uint8Array, stream: ClientStream): void {
    if (this.isClusterNew) return this.onLost({ code: 'UNAVAILABLE', message: 'the cluster was replaced' });
    let response: WatchResponse;
    try {
      response = WATCH_RESPONSE.decode(bytes);
    } catch (error) {
      if (!(error instanceof MalformedMessage)) throw error;
      return this.onLost({ code: 'UNAVAILABLE', message: `malformed response: ${error.message}` });
    }
    this.failures = this.refusals = 0;
    let isInHandOver = false;
    for (const changes of response.shards) {
      if (stream !== this.stream && !(isInHandOver && changes.handedOver)) return;
      isInHandOver = changes.handedOver;
      this.silent.delete(changes.shard);
      if (changes.ended) this.positions.delete(changes.shard);
      else this.positions.set(changes.shard, changes.position);
      const told = this.lost.delete(changes.shard) ? { ...changes, events: [], resync: true } : changes;
      this.owner.onChanges(told, changes.probe === 0 ? null : changes.probe - 1);
    }
    if (response.probe === 0 || stream !== this.stream) return;
    // The node may know of other shards than this client does.
    this.silent.clear();
    this.owner.onComplete?.(response.probe - 1);
  }

  private onLost({ code, message }: TransportFailure): void {
    const { dispatcher, entropy, waits } = this.deps;
    this.close();
    this.lastFailure = `${this.address}: ${message}`;
    if (dispatcher.wrongCluster !== null) return this.owner.onFailure(dispatcher.wrongCluster);
    const nodeCount = dispatcher.addresses().length;
    if (FINAL_REASONS.includes(code) && ++this.refusals > nodeCount)
      return this.owner.onFailure(new QuorateError(code, message));
    const rounds = Math.floor(++this.failures / nodeCount);
    const waitMs = rounds === 0 ? 0 : backoffMs(entropy, rounds, REOPEN_MS_MIN, REOPEN_MS_MAX);
    this.cancelTimer = waits.after(waitMs, () => this.open(''));
  }
}
