/**
 * Sends the shard map to clients, either once (GetShardMap) or after every change (WatchShardMap). Changes in quick
 * succession are combined, unless keys have moved. A slow watcher gets only the latest map.
 *
 * Invariants: at most one map is buffered in a watcher's stream. The map is encoded once per change, for all watchers
 * that may see the same placements.
 */
import { visiblePlacements, type Login } from '../../access/index.js';
import type { KeyPlacements } from '../../../foundation/base/index.js';
import { encodeMapMessage, MalformedMessage, UNARY_REQUESTS } from '../../../foundation/cache-codec/index.js';
import type {
  CacheFailure,
  MessageStream,
  MessageStreamHandler,
  Timers,
} from '../../../foundation/ports/index.js';
import type { ClusterDirectory } from '../../../foundation/topology/index.js';
import { MAP_CHANGE_DELAY_MS, MAP_RETRY_MS } from './call-deps.js';
import type { OutcomeEncoder } from './operation-outcome.js';

/** Encodes the map for clients. It omits removed nodes, and lists the shards in slot order with their known leaders. */
function encodeDirectory(directory: ClusterDirectory, placements: KeyPlacements): Uint8Array {
  const map = directory.map();
  const plainPrefixes = directory.plainPrefixes();
  return encodeMapMessage({
    clusterId: directory.clusterId(),
    version: map.version,
    placements: placements.list,
    evictedPrefixes: directory.evictedPrefixes(),
    ...(!plainPrefixes.includes('') && { acceptsCompressed: true, plainPrefixes }),
    nodes: map.nodes
      .filter((node) => node.state !== 'removed')
      .map(({ id, addresses: { grpc, resp, respMoved } }) => ({
        id,
        grpc,
        resp,
        respMoved,
        zone: directory.zoneOf(id),
      })),
    shards: [...map.shards]
      .sort((a, b) => a.firstSlot - b.firstSlot)
      .map(({ id, firstSlot, lastSlot, replicas }) => {
        const leader = directory.leaderOf(id);
        return {
          id,
          firstSlot,
          lastSlot,
          nodes: replicas.map(({ node }) => node),
          leader,
          term: leader === 0 ? 0 : directory.leaderTermOf(id),
        };
      }),
  });
}

export interface ShardMapDeps {
  readonly directory: ClusterDirectory;
  readonly timers: Timers;
  readonly encoder: OutcomeEncoder;
}

export class ShardMapCalls {
  private readonly watchers = new Set<Watcher>();
  /** The encoded maps, by their placements. They are cleared when the map changes, and encoded again on demand. */
  private encoded = new WeakMap<KeyPlacements, Uint8Array>();
  private routingVersion = 0;
  private isSendScheduled = false;
  private isStopped = false;

  constructor(private readonly deps: ShardMapDeps) {
    deps.directory.onChange(() => this.onChange());
  }

  /** Returns the user's current map in encoded form. The bytes must not be modified. */
  current({ principal }: Login): Uint8Array {
    const { directory } = this.deps;
    const placements = visiblePlacements(directory.map().placements, principal.permissions);
    const bytes = this.encoded.get(placements) ?? encodeDirectory(directory, placements);
    this.encoded.set(placements, bytes);
    return bytes;
  }

  watch(login: Login, request: Uint8Array, stream: MessageStream): MessageStreamHandler {
    const watcher = new Watcher(
      stream,
      () => this.current(login),
      (gone) => this.watchers.delete(gone),
    );
    const rejection = rejectionOf(request);
    if (this.isStopped) stream.end(this.deps.encoder.callFailure('UNAVAILABLE', 'the node is shutting down'));
    else if (rejection !== null) stream.end(this.deps.encoder.callFailure('INVALID_ARGUMENT', rejection));
    else {
      this.watchers.add(watcher);
      watcher.sendNewest();
    }
    return watcher;
  }

  stop(): void {
    this.isStopped = true;
    const failure = this.deps.encoder.callFailure('UNAVAILABLE', 'the node is shutting down');
    for (const watcher of this.watchers) watcher.end(failure);
    this.watchers.clear();
  }

  private onChange(): void {
    this.encoded = new WeakMap();
    for (const watcher of this.watchers) watcher.isStale = true;
    const routingVersion = this.deps.directory.map().routingVersion;
    if (routingVersion !== this.routingVersion) {
      // Send this map immediately, because clients hold back their calls for the moved keys until they have it.
      this.routingVersion = routingVersion;
      for (const watcher of this.watchers) watcher.sendNewest();
    }
    this.sendAfter(MAP_CHANGE_DELAY_MS);
  }

  private sendAfter(delayMs: number): void {
    if (this.isSendScheduled || this.watchers.size === 0) return;
    this.isSendScheduled = true;
    this.deps.timers.after(delayMs, () => {
      this.isSendScheduled = false;
      let haveAllSent = true;
      for (const watcher of this.watchers) if (!watcher.sendNewest()) haveAllSent = false;
      if (!haveAllSent) this.sendAfter(MAP_RETRY_MS);
    });
  }
}

function rejectionOf(request: Uint8Array): string | null {
  try {
    UNARY_REQUESTS.GetShardMap.decode(request);
    return null;
  } catch (error) {
    if (!(error instanceof MalformedMessage)) throw error;
    return `malformed request: ${error.message}`;
  }
}

class Watcher implements MessageStreamHandler {
  /** Whether the map has changed since it was last sent. */
  isStale = true;
  private hasSent = false;

  constructor(
    private readonly stream: MessageStream,
    private readonly currentMap: () => Uint8Array,
    private readonly onGone: (watcher: Watcher) => void,
  ) {}

  /**
   * Sends the map if it has changed. Returns false if the client hasn't read the previous map yet, so the caller must
   * retry.
   */
  sendNewest(): boolean {
    if (!this.isStale) return true;
    // Always send the first map immediately. If it were skipped, nothing would retry it until the map changes.
    if (this.hasSent && this.stream.bufferedBytes() > 0) return false;
    this.hasSent = true;
    this.isStale = false;
    this.stream.write(this.currentMap());
    return true;
  }

  end(failure: CacheFailure): void {
    this.stream.end(failure);
  }

  onMessage(): void {
    // The client's only message is the request that opened the call.
  }

  onDrain(): void {
    // `sendNewest` checks the stream's buffer instead.
  }

  onHalfClose(): void {
    // The client has finished sending, but still wants the map.
  }

  onClose(): void {
    this.onGone(this);
  }
}
