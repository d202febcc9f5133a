/**
 * One reader for each shard's change feed. A reader keeps its position as it moves between nodes that fail and restart.
 * It maintains a copy from the events alone (chaos/clients/feed-copy.ts rejects gaps, duplicates and reordering), and
 * reloads the full state only when its position is too old. At the end, it compares its copy with every replica.
 */
import net from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';

import type { Prng } from '../../src/foundation/base/index.js';
import { FeedCopy, FeedViolation, itemsIn } from '../clients/feed-copy.js';
import { feedSocketPath, onLine, type FeedRequest, type FeedResponse } from './feed-calls.js';

/** Each read opens a connection, and the readers share the machine with the cluster. */
const EVERY_MS = 300;
const REPLY_MS_MAX = 2_000;
const BYTES_MAX = [100, 1_000, 100_000];
/** The probability that a reader switches nodes even though its current node is responding. */
const MOVE_CHANCE = 0.2;

export interface FeedFindings {
  readonly events: number;
  readonly moves: number;
  /** How many times a reader fell too far behind and reloaded the state. */
  readonly resyncs: number;
  /** The number of replicas that were compared with a copy at the end. */
  readonly compared: number;
  /** Shards for which no replica was compared. */
  readonly uncompared: readonly number[];
  readonly violations: readonly string[];
}

/** Returns null if nothing is listening, or if the node has exited or is paused. */
function ask(dataDirectory: string, request: FeedRequest): Promise<FeedResponse | null> {
  return new Promise((resolve) => {
    const socket = net.connect(feedSocketPath(dataDirectory));
    const timer = setTimeout(() => socket.destroy(), REPLY_MS_MAX);
    socket.on('error', () => undefined); // `close` follows
    socket.on('close', () => {
      clearTimeout(timer);
      resolve(null); // no effect if the response has already arrived
    });
    onLine(socket, (line) => {
      resolve(JSON.parse(line) as FeedResponse);
      socket.destroy();
    });
    socket.write(`${JSON.stringify(request)}\n`);
  });
}

export class FeedReaderOfShard {
  readonly copy = new FeedCopy();
  moves = 0;
  resyncs = 0;
  compared = 0;
  violation: string | null = null;
  private directory: string;
  /** The version of the last event that the current node had. */
  private newestVersion = 0;

  constructor(
    private readonly group: number,
    /** The current nodes' data directories. */
    private readonly directories: () => readonly string[],
    private readonly prng: Prng,
  ) {
    this.directory = prng.pick(directories());
  }

  async run(isOver: () => boolean): Promise<void> {
    while (!isOver() && this.violation === null) {
      const kind = await this.step();
      if (kind === 'elsewhere' || this.prng.chance(MOVE_CHANCE)) this.move();
      if (kind !== 'changes' || this.copy.position.version >= this.newestVersion) await sleep(EVERY_MS);
    }
  }

  /**
   * Reads to the end of the feed on each node that has a replica, and compares the copy with it. All writes must have
   * stopped.
   */
  async compare(): Promise<void> {
    for (const directory of this.directories()) {
      this.directory = directory;
      let kind = await this.step();
      while (kind === 'changes' || kind === 'too_old') kind = await this.step();
      if (kind !== 'end' || this.violation !== null) continue;
      const state = await ask(directory, { group: this.group, from: null });
      if (state?.kind !== 'state' || state.position.version !== this.copy.position.version) continue;
      this.compared++;
      const difference = this.copy.differenceFrom(itemsIn(state.chunks.map(bytesOf)));
      if (difference !== null) this.violation = `at event ${state.position.version}: ${difference}`;
    }
  }

  private move(): void {
    this.directory = this.prng.pick(this.directories());
    this.moves++;
  }

  private async step(): Promise<string> {
    const { copy, group, directory } = this;
    const bytesMax = this.prng.pick(BYTES_MAX);
    const response = await ask(directory, { group, from: copy.position, bytesMax });
    if (response?.kind !== 'events') return 'elsewhere';
    const { reply } = response;
    if (reply.kind === 'changes') this.newestVersion = reply.newest.version;
    try {
      const items = new Map(response.items.map((item) => [item.version, item]));
      const isFollowing = copy.follow(reply, bytesOf(response.events), (_, version, into) => {
        const item = items.get(version);
        if (item === undefined) return false;
        const [key, value] = [bytesOf(item.key), bytesOf(item.value)];
        into.version = version;
        into.expiryMs = item.expiryMs;
        into.setKey(key, 0, key.length);
        into.setValue(value, 0, value.length);
        into.type = item.type;
        return true;
      });
      if (!isFollowing) return await this.resync();
    } catch (error) {
      if (!(error instanceof FeedViolation)) throw error;
      this.violation = `at event ${copy.position.version}: ${error.message}`;
    }
    return reply.kind === 'unavailable' ? 'elsewhere' : reply.kind;
  }

  private async resync(): Promise<string> {
    const state = await ask(this.directory, { group: this.group, from: null });
    if (state?.kind !== 'state') return 'elsewhere';
    this.copy.restart(state.position, itemsIn(state.chunks.map(bytesOf)));
    this.resyncs++;
    return 'too_old';
  }
}

export class FeedReaders {
  private readonly readers = new Map<number, FeedReaderOfShard>();

  constructor(
    /** The shards that currently own slots. */
    private readonly groups: () => readonly number[],
    private readonly directories: () => readonly string[],
    private readonly prng: Prng,
  ) {}

  /**
   * Starts a reader for each shard, including shards created by splits. A reader stops when its shard is merged away.
   */
  async run(isOver: () => boolean): Promise<void> {
    const running = new Map<number, Promise<void>>();
    for (; !isOver(); await sleep(EVERY_MS)) {
      for (const group of this.groups().filter((id) => !running.has(id))) {
        const reading = this.readerOf(group).run(() => isOver() || !this.groups().includes(group));
        reading.catch(() => undefined); // awaited below
        running.set(group, reading);
      }
    }
    await Promise.all(running.values());
  }

  /**
   * Compares the copies of the given shards with their replicas. The result includes violations from every shard that
   * was ever read.
   */
  async compare(groups: readonly number[]): Promise<FeedFindings> {
    for (const group of groups) await this.readerOf(group).compare();
    const sum = (figure: (reader: FeedReaderOfShard) => number): number =>
      [...this.readers.values()].reduce((total, reader) => total + figure(reader), 0);
    return {
      events: sum(({ copy }) => copy.events),
      moves: sum(({ moves }) => moves),
      resyncs: sum(({ resyncs }) => resyncs),
      compared: sum(({ compared }) => compared),
      uncompared: groups.filter((group) => this.readerOf(group).compared === 0),
      violations: [...this.readers].flatMap(([group, { violation }]) =>
        violation === null ? [] : [`shard ${group}: ${violation}`],
      ),
    };
  }

  private readerOf(group: number): FeedReaderOfShard {
    const reader =
      this.readers.get(group) ??
      new FeedReaderOfShard(group, this.directories, this.prng.stream(`feed ${group}`));
    this.readers.set(group, reader);
    return reader;
  }
}

function bytesOf(base64: string): Uint8Array {
  return Buffer.from(base64, 'base64');
}
