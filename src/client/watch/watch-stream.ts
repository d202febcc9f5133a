/**
 * Keeps one `Watch` call open, moving between nodes as needed, and passes on each shard's changes without gaps or
 * duplicates (docs/design/reads.md#watches).
 *
 * Every two seconds it sends a probe, which every shard must respond to. If the node has reported nothing for some
 * shard by the next probe, the node may be cut off from the cluster. The stream then moves to the next node.
 */
import { isTransient, QuorateError, type GroupId } from '../../foundation/base/index.js';
import {
  WATCH_REQUEST,
  WATCH_RESPONSE,
  type PositionMessage,
  type ShardChangesMessage,
  type WatchResponse,
} from '../../foundation/cache-codec/index.js';
import type { ClientStream, ClientStreamHandler, TransportFailure } from '../../foundation/ports/index.js';
import type { AgeMs } from '../age-clock.js';
import type { ClientDeps } from '../client-deps.js';
import { RoamingStream } from '../connections/roaming-stream.js';

const PROBE_MS = 2000;
/**
 * After a failure, the first address that has never been reached gets only this long to accept the stream. It may drop packets,
 * while the endpoint is a load balancer that has another node.
 */
const FIRST_GUESS_MS = 500;

export interface WatchedKeys {
  readonly prefixes: readonly Uint8Array[];
  readonly keys: readonly Uint8Array[];
  readonly withValues: boolean;
  /** Default: only database 0. */
  readonly allDatabases?: boolean;
  /** Whether shards without a position start at their oldest retained change, instead of now. */
  readonly fromOldest: boolean;
  /** Requests the most read keys under the first prefix, for `onHotKeys`. */
  readonly hotKeysLimit?: number;
}

export interface WatchStreamOwner {
  /**
   * Delivers one shard's changes. After this call, the owner has all of the shard's changes that were acknowledged
   * before `completeAt`, a time on this client's `AgeClock`. `completeAt` is null if the message doesn't respond
   * to a probe.
   */
  onChanges(changes: ShardChangesMessage, completeAt: AgeMs | null): void;
  /** The owner now has the changes of all shards that were acknowledged before `completeAt`. */
  onComplete?(completeAt: AgeMs): void;
  /** The keys don't include the prefix. */
  onHotKeys?(keys: readonly Uint8Array[]): void;
  /** The stream has failed permanently. */
  onFailure(error: QuorateError): void;
}

/**
 * After `close`, the owner gets no more calls, with one exception. A slot migration is reported with one message per shard. If
 * the owner calls `close` while handling one of those messages, it still gets the rest of them.
 */
export class WatchStream extends RoamingStream<WatchResponse, ClientStream> {
  /** Whether anything has arrived since the last regular probe. */
  private hasHeard = false;
  /** The number of streams since the last response that failed with an error that a retry doesn't fix. */
  private rejections = 0;
  /** The shards that haven't reported since the last regular probe. */
  private silent = new Set<GroupId>();
  /**
   * The cluster that the positions belong to. If another cluster replaces it, the owner must get a `resync` (a notice
   * of missed changes) for each shard. `lost` holds the shards whose `resync` hasn't been delivered yet.
   */
  private clusterId = '';
  private lost = new Set<GroupId>();

  /** `positions` is where to start. The stream takes ownership of the map. */
  constructor(
    private readonly deps: ClientDeps,
    private readonly watched: WatchedKeys,
    private readonly positions: Map<GroupId, PositionMessage>,
    private readonly owner: WatchStreamOwner,
  ) {
    super(deps.dispatcher.book, deps, deps.waits, (bytes) => WATCH_RESPONSE.decode(bytes));
  }

  /** The shards that have watched keys. Empty until the shard map arrives. */
  private get shards(): GroupId[] {
    const { routes } = this.deps.dispatcher;
    if (this.watched.prefixes.length > 0 || !routes.isKnown) return routes.shards.map(({ id }) => id);
    return this.watched.keys.map((key) => routes.shardOfKey(key));
  }

  /** Whether the client has switched to another cluster since the stream was last opened. */
  private get isClusterNew(): boolean {
    return this.clusterId !== '' && this.clusterId !== this.deps.dispatcher.routes.clusterId;
  }

  /** Starts the stream, or resumes it after `close`. It prefers its last address, or the node that sent the shard map. */
  override open(preferred = this.rounds.address || this.deps.dispatcher.mapAddress): void {
    if (this.deps.waits.isClosed) return;
    super.open(preferred);
    if (this.isClusterNew) {
      this.positions.clear();
      this.lost = new Set(this.shards);
    }
    this.clusterId = this.deps.dispatcher.routes.clusterId;
    const from = [...this.positions].map(([shard, position]) => ({ shard, position }));
    const { stream, rounds } = this;
    stream?.write(WATCH_REQUEST.encode({ ...this.watched, from, clusterId: this.clusterId }));
    this.probeRegularly();
    const known = this.book.get(rounds.address);
    if (known.isProven || !rounds.isFirstMove) return;
    this.deps.waits.after(FIRST_GUESS_MS, () => {
      if (stream === this.stream && !known.isProven) this.leave(`no connection within ${FIRST_GUESS_MS} ms`);
    });
  }

  /**
   * Sends a probe, which asks these shards to report a `completeAt`. An empty list means all shards. Returns the
   * current time, which is the `completeAt` value that their responses will carry.
   */
  probe(shards: readonly GroupId[]): AgeMs {
    // The probe's number encodes the time, so nothing has to be stored. It must not be 0.
    const probe = Math.floor(this.deps.ageClock.nowMs()) + 1;
    this.stream?.write(WATCH_REQUEST.encode({ probe, probeShards: shards }));
    return probe - 1;
  }

  /** Reports keys that were served from a near cache, without the first prefix. */
  reportHits(hitKeys: readonly Uint8Array[], hitDependencies: readonly Uint8Array[]): void {
    this.stream?.write(WATCH_REQUEST.encode({ hitKeys, hitDependencies }));
  }

  protected connect(address: string, handler: ClientStreamHandler): ClientStream {
    return this.deps.transport.openWatch(address, handler);
  }

  /** Other errors may concern only this watch, such as a limit on watches or a forbidden key. */
  protected blamesNode(code: TransportFailure['code']): boolean {
    return code === 'UNAVAILABLE';
  }

  private probeRegularly(): void {
    this.silent = new Set(this.shards);
    this.hasHeard = false;
    this.probe([]);
    this.cancelTimer = this.deps.waits.after(PROBE_MS, () => {
      const [shard] = this.silent;
      if (shard === undefined) return this.probeRegularly();
      this.leave(`shard ${shard} did not respond within ${PROBE_MS} ms`);
      if (!this.hasHeard) this.book.onSilence(this.book.get(this.rounds.address), this.deps);
    });
  }

  protected onMessage(response: WatchResponse): void {
    if (this.isClusterNew) return this.leave('the cluster was replaced');
    const { stream } = this;
    this.hasHeard = true;
    this.rejections = 0;
    if (response.listsHotKeys) this.owner.onHotKeys?.(response.hotKeys);
    let isInSlotMigration = false;
    for (const changes of response.shards) {
      if (stream !== this.stream && !(isInSlotMigration && changes.migrated)) return;
      isInSlotMigration = changes.migrated;
      this.silent.delete(changes.shard);
      if (changes.ended) this.positions.delete(changes.shard);
      else this.positions.set(changes.shard, changes.position);
      const reported = this.lost.delete(changes.shard) ? { ...changes, events: [], resync: true } : changes;
      this.owner.onChanges(reported, changes.probe === 0 ? null : changes.probe - 1);
    }
    if (response.probe === 0 || stream !== this.stream) return;
    // All shards have responded. Clear the whole set, because the node's list of shards may differ from this client's.
    this.silent.clear();
    this.rounds.reset();
    this.book.onAnswer(this.book.get(this.rounds.address));
    this.owner.onComplete?.(response.probe - 1);
  }

  protected onLeft({ code, message }: TransportFailure): void {
    const { wrongCluster } = this.deps.dispatcher;
    // One rejection isn't enough, because it may come from a login that has just expired. The shard map decides about clusters.
    const isFinal =
      !isTransient(code) && code !== 'WRONG_CLUSTER' && ++this.rejections > this.book.all.length;
    if (wrongCluster === null && !isFinal) return;
    this.close();
    this.owner.onFailure(wrongCluster ?? new QuorateError(code, message));
  }
}
