/** A Quorate cluster as the source of a mirror: its change feed names the keys, and a shard whose changes are missing is copied anew. */
import { clockOffsetOf, type BulkClient, type ShardSlots } from '../../client/index.js';
import { lineOf } from '../bytes-text.js';
import type { SourceEntry } from './tally.js';
import { ALL_SLOTS, DATABASES, onTargetClock, type KeyPage } from './target.js';
import type { Mirror, SourceProgress, Source } from './mirror.js';

const PROBE_MS = 250;
/** `EVENT_TYPE_CLEARED` of proto/quorate/v1/cache.proto. */
const CLEARED = 6;

type Positions = Parameters<BulkClient['changes']>[0];

export interface ClusterSourceDeps {
  readonly bulk: BulkClient;
  sleep(ms: number): Promise<void>;
  note(line: string): void;
}

export class ClusterSource implements Source {
  readonly name: string;
  private mirror: Mirror | null = null;
  /** How far the source's clock is ahead of the target's. */
  private aheadMs = 0;
  private hasNotedChanging = false;
  private positions: Positions = new Map();
  /** By shard, in milliseconds since the epoch. */
  private completeAtMs = new Map<number, number>();

  constructor(private readonly deps: ClusterSourceDeps) {
    this.name = `cluster ${deps.bulk.clusterId}`;
  }

  async feed(mirror: Mirror, position: unknown, signal: AbortSignal): Promise<never> {
    const { bulk } = this.deps;
    const positions: Positions = new Map(position as Positions | null);
    const completeAtMs = new Map<number, number>();
    Object.assign(this, { positions, completeAtMs, mirror });
    await bulk.syncClock();
    signal.throwIfAborted();
    this.aheadMs = clockOffsetOf(bulk.clusterMs, mirror.target.nowMs, mirror.target.nowMs);
    const copied = new Set(positions.keys());
    let failure: Error | null = null;
    let isPaused = false;
    const stream = bulk.changes(positions, {
      onChanges: ({ shard: id, events, resync }, completeAt) => {
        for (const { type, database, key } of events) if (type !== CLEARED) mirror.onChanged(database, key);
        // A flush concerns the slots of this shard, and the target's shards may have other ones.
        const isFlushed = events.some(({ type }) => type === CLEARED);
        if (resync)
          this.deps.note(
            `shard ${id} of the source no longer has all changes since the last one here: copying it anew`,
          );
        const shard = bulk.shards.find((known) => known.id === id);
        if (shard !== undefined && (resync || isFlushed || !copied.has(id))) {
          copied.add(id);
          // A placed key is not in the shard of its hash slot.
          mirror.prune(bulk.placements.isEmpty ? shard : ALL_SLOTS);
          mirror.copy(`shard ${id}`, pagesOf(bulk, shard));
        }
        if (completeAt !== null) completeAtMs.set(id, bulk.wallMsOf(completeAt));
        isPaused = mirror.isFull;
        if (isPaused) stream.close();
      },
      onFailure: (error) => (failure = error),
    });
    signal.addEventListener('abort', () => stream.close());
    stream.open();
    for (;;) {
      await this.deps.sleep(PROBE_MS);
      signal.throwIfAborted();
      if (failure !== null) throw failure as Error;
      if (!isPaused) stream.probe([]);
      else if (!mirror.isFull) {
        isPaused = false;
        stream.open();
      }
    }
  }

  async read(database: number, keys: readonly Uint8Array[]): Promise<SourceEntry[]> {
    const { mirror } = this;
    const states = await this.deps.bulk.read(database, keys, (key) => {
      if (!this.hasNotedChanging)
        this.deps.note(
          `the large value of ${lineOf(key.subarray(0, 60))} changes faster than it can be read; trying again`,
        );
      this.hasNotedChanging = true;
      mirror?.defer(database, key);
    });
    return onTargetClock(states, this.aheadMs);
  }

  progress(): SourceProgress | null {
    if (this.completeAtMs.size < this.deps.bulk.shards.length) return null;
    return { position: [...this.positions], completeAtMs: Math.min(...this.completeAtMs.values()) };
  }
}

export async function* pagesOf(
  bulk: BulkClient,
  shard: ShardSlots,
  databases = DATABASES,
  prefix?: Uint8Array,
): AsyncGenerator<KeyPage> {
  for (const database of databases)
    for await (const keys of bulk.keysOf(shard, database, prefix)) yield { database, keys };
}
