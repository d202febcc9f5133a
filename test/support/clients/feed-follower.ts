/**
 * Follows a shard's change feed across replicas with a single position, and maintains a copy of the data. It loads the
 * full state only when the feed requires it. It reads only after a notification, so a missed notification leaves it
 * behind.
 */
import { ALL_SLOTS, ByteWriter, KNOWN_VERSIONS } from '../../../src/foundation/base/index.js';
import type {
  ChangeSubscriptions,
  FeedReader,
  FeedReply,
} from '../../../src/replication/shard-replica/index.js';
import { createKv, type FeedPosition } from '../../../src/shard/kv/index.js';
import type { SnapshotSource } from '../../../src/foundation/ports/index.js';
import { FeedCopy, FeedViolation, itemsIn, type Items } from '../../../chaos/clients/feed-copy.js';

const CHUNK_BYTES = 65_536;

export class FeedFollower {
  readonly copy = new FeedCopy();
  /** True if it was notified or switched replicas, and hasn't read to the end since. */
  isDue = false;
  /** The number of notifications, and of full states that it had to load. */
  calls = 0;
  resyncs = 0;
  last: FeedReply['kind'] = 'unavailable';
  private reader: FeedReader | null = null;
  private readonly out = new ByteWriter(4096);

  attach(desk: ChangeSubscriptions): void {
    this.reader?.close();
    this.reader = desk.open(() => {
      this.calls++;
      this.isDue = true;
    });
    if (this.reader === null) throw new FeedViolation('no reader');
    this.isDue = true;
  }

  /** The replica's node has disappeared without notice. */
  forget(): void {
    this.reader = null;
    this.isDue = false;
  }

  get isAttached(): boolean {
    return this.reader !== null;
  }

  /** Reads once. */
  step(bytesMax: number): FeedReply['kind'] {
    const { reader, copy, out } = this;
    if (reader === null) throw new FeedViolation('not attached');
    out.reset();
    const reply = reader.read(copy.position, bytesMax, out);
    this.last = reply.kind;
    if (!copy.follow(reply, out.view(), (hash, version, into) => reader.itemOf(hash, version, into)))
      this.resync(reader);
    this.isDue = reply.kind === 'changes' || reply.kind === 'too_old';
    return reply.kind;
  }

  /** Reads until no more events are available. */
  drain(bytesMax: number): FeedReply['kind'] {
    do this.step(bytesMax);
    while (this.isDue);
    return this.last;
  }

  /** True if the replica has unread events but sent no notification. This must never happen between two turns. */
  get isForgotten(): boolean {
    if (this.isDue || this.last !== 'end') return false;
    const newest = this.reader?.newest ?? null;
    return newest !== null && newest.version !== this.copy.position.version;
  }

  /** The feed's newest position, if the replica reports one. */
  get newest(): FeedPosition | null {
    return this.reader?.newest ?? null;
  }

  /** Compares the copy with the replica's state, if the copy has caught up. */
  verify(): void {
    const taken = this.reader?.takeState() ?? null;
    if (taken === null) return;
    const state = itemsOf(taken.state);
    const { index, version } = this.copy.position;
    if (taken.position.index !== index || taken.position.version !== version) return;
    const difference = this.copy.differenceFrom(state);
    if (difference !== null) throw new FeedViolation(`at entry ${index}: ${difference}`);
  }

  private resync(reader: FeedReader): void {
    const taken = reader.takeState();
    if (taken === null) throw new FeedViolation('too old, and no state to be had');
    this.copy.restart(taken.position, itemsOf(taken.state));
    this.resyncs++;
  }
}

export function itemsOf(source: SnapshotSource): Items {
  const chunks: Uint8Array[] = [];
  for (let chunk = source.next(CHUNK_BYTES); chunk !== null; chunk = source.next(CHUNK_BYTES))
    chunks.push(chunk.slice());
  source.release();
  checkLoads(chunks);
  return itemsIn(chunks);
}

/**
 * Throws if a replica would reject the snapshot. A running total that is wrong on all replicas doesn't make their state
 * hashes differ. It shows only when a loader recomputes it.
 */
function checkLoads(chunks: readonly Uint8Array[]): void {
  // Upgrade tests run the next version.
  const versions = { ...KNOWN_VERSIONS, max: KNOWN_VERSIONS.max + 1 };
  const kv = createKv({ versions, hashSeed: 0, valueBytesMax: CHUNK_BYTES, ...ALL_SLOTS });
  const loader = kv.loader();
  for (const chunk of chunks) loader.push(chunk);
  loader.finish();
  kv.close();
}
