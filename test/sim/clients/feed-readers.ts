/**
 * Change feed readers in a simulated cluster, two per shard. Each keeps its position as it moves between nodes, and
 * builds a copy of the shard from events alone (see feed-follower.ts for its checks). At the end of a feed, the copy
 * must equal the replica's state. An event must be identical on all replicas, and a waiting reader must be woken when
 * there are new events.
 *
 * Readers run between events, outside the loop, so they don't affect the run.
 */
import { must, type GroupId, type Prng } from '../../../src/foundation/base/index.js';
import type { ChangeSubscriptions } from '../../../src/replication/shard-replica/index.js';
import type { Node } from '../../../src/server/node/api.js';
import { FeedViolation } from '../../../chaos/clients/feed-copy.js';
import { FeedFollower } from '../../support/clients/feed-follower.js';
import type { Marks } from '../checks/marks.js';
import type { SimCluster } from '../world/cluster.js';

const READERS_PER_SHARD = 2;
const MOVE_CHANCE = 0.02;
/** Makes some readers lag while others stay at the end of the feed. */
const READ_CHANCE = 0.4;
const VERIFY_CHANCE = 0.1;
const STEPS_MAX = 20;
const BYTES_MAX = [1, 100, 1000, 100_000];
/** Events kept per shard, for comparing replicas. */
const EVENTS_KEPT = 4000;

/** The events that were read from one shard. */
class SeenEvents {
  private readonly texts = new Map<number, string>();

  constructor(private readonly group: GroupId) {}

  note(version: number, text: string): void {
    const known = this.texts.get(version);
    if (known === undefined) this.texts.set(version, text);
    else if (known !== text)
      throw new FeedViolation(
        `shard ${this.group}: event ${version} is ${text} here, and ${known} elsewhere`,
      );
    this.texts.delete(version - EVENTS_KEPT);
  }
}

class ShardReader {
  readonly follower = new FeedFollower();
  node: Node | null = null;
  desk: ChangeSubscriptions | null = null;
  moves = 0;

  constructor(
    readonly group: GroupId,
    seen: SeenEvents,
  ) {
    this.follower.copy.onEvent = (version, text) => seen.note(version, text);
  }

  goTo(node: Node, desk: ChangeSubscriptions): void {
    this.node = node;
    this.desk = desk;
    this.follower.attach(desk);
    this.moves++;
  }
}

export class FeedReaders {
  private readonly readers: ShardReader[] = [];
  private highestGroup = 0;

  constructor(
    private readonly cluster: SimCluster,
    private readonly marks: Marks,
    private readonly prng: Prng,
  ) {}

  get events(): number {
    return this.readers.reduce((sum, { follower }) => sum + follower.copy.events, 0);
  }

  get moves(): number {
    return this.readers.reduce((sum, { moves }) => sum + moves, 0);
  }

  poll(): void {
    const { prng } = this;
    while (this.highestGroup < this.cluster.highestGroup) {
      const group = ++this.highestGroup;
      const seen = new SeenEvents(group);
      for (let i = 0; i < READERS_PER_SHARD; i++) this.readers.push(new ShardReader(group, seen));
    }
    for (const reader of this.readers) {
      if (!this.isThere(reader) || prng.chance(MOVE_CHANCE)) this.move(reader);
      if (reader.desk !== null && prng.chance(READ_CHANCE)) this.read(reader);
    }
  }

  /** Describes a reader that hasn't caught up. Returns null if all have caught up and match their replicas. */
  missing(): string | null {
    for (const reader of this.readers) {
      const { follower, group } = reader;
      if (!this.isThere(reader)) this.move(reader);
      if (reader.desk === null) {
        if (this.desks(group).length > 0) return `a reader of shard ${group} has no replica`;
        continue;
      }
      this.read(reader);
      // Suspect and stopped replicas serve no events.
      if (follower.last === 'unavailable') this.move(reader);
      if (follower.last !== 'end' || follower.isDue)
        return `a reader of shard ${group} is at ${JSON.stringify(follower.copy.position)}: ${follower.last}`;
      follower.verify();
    }
    return null;
  }

  private read(reader: ShardReader): void {
    const { prng, marks } = this;
    const { follower } = reader;
    if (follower.isForgotten)
      throw new FeedViolation(`shard ${reader.group}: there is more, and the reader was not called`);
    for (let left = STEPS_MAX; left > 0 && follower.isDue; left--) follower.step(prng.pick(BYTES_MAX));
    if (follower.last === 'ahead') marks.hit('feed_ahead');
    if (follower.last === 'end' && prng.chance(VERIFY_CHANCE)) follower.verify();
  }

  private move(reader: ShardReader): void {
    const places = this.desks(reader.group);
    if (!this.isThere(reader)) {
      reader.follower.forget();
      reader.node = reader.desk = null;
    }
    if (places.length === 0) return;
    const { node, desk } = this.prng.pick(places);
    reader.goTo(node, desk);
  }

  private desks(group: GroupId): { node: Node; desk: ChangeSubscriptions }[] {
    return this.cluster.machines.flatMap(({ life }) => {
      const desk = life?.node.feed(group) ?? null;
      return desk === null ? [] : [{ node: must(life, 'life').node, desk }];
    });
  }

  /** Whether the replica is the same one, in the same process. */
  private isThere({ node, desk, group }: ShardReader): boolean {
    if (node === null) return false;
    const isAlive = this.cluster.machines.some(({ life }) => life?.node === node);
    return isAlive && node.feed(group) === desk;
  }
}
