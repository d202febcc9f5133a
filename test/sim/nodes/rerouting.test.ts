/** Redis clients while shards split and merge: no errors, no change of order, and nothing applied twice. */
import { expect, test } from 'vitest';

import { Prng } from '../../../src/base/index.js';
import type { ByteStream } from '../../../src/ports/index.js';
import { show } from '../clients/resp-call.js';
import { encodeRequest, RespReplies } from '../clients/resp-replies.js';
import type { Machine } from '../world/cluster.js';
import { BackupWorld } from '../worlds/backup-world.js';

/** Their slots are 3300, 7365, 11298 and 15495: one in each quarter. */
const TAGS = ['{b}', '{c}', '{d}', '{a}'];
const KEYS = TAGS.flatMap((tag) => [`${tag}1`, `${tag}2`]);
/** Its second key is not declared. */
const SCRIPT = "redis.call('INCR', KEYS[1]) redis.pcall('INCR', ARGV[1]) return redis.call('GET', ARGV[1])";

class Client {
  readonly replies: string[] = [];
  readonly stream: ByteStream;

  constructor(world: BackupWorld, via: Machine, onReply: () => void = () => undefined) {
    const parser = new RespReplies();
    this.stream = world.network.connectStream(world.loop.owner(), via.settings.resp[0]?.address ?? '', {
      onData: (bytes) => {
        this.replies.push(...parser.push(bytes).map(show));
        onReply();
      },
      onDrain: () => undefined,
      onClose: () => this.replies.push('closed'),
    });
  }

  send(...commands: string[][]): this {
    this.stream.write(Buffer.concat(commands.map(encodeRequest)));
    return this;
  }
}

/** Keeps a pipeline full. It has two databases to itself, so it knows every reply. */
class ModelClient {
  readonly expected: string[] = [];
  isStopped = false;
  private readonly client: Client;
  private values = new Map<string, number>();
  private swapped = new Map<string, number>();

  constructor(
    world: BackupWorld,
    via: Machine,
    private readonly database: number,
    private readonly prng: Prng,
    /** Sends commands on all keys too. */
    private readonly isOnAllKeys: boolean,
  ) {
    this.client = new Client(world, via, () => this.fill());
    this.send(['SELECT', String(database)], 'OK');
  }

  get replies(): string[] {
    return this.client.replies;
  }

  private fill(): void {
    while (!this.isStopped && this.expected.length - this.replies.length < 8) this.sendNext();
  }

  private send(words: string[], reply: string | number): void {
    this.expected.push(String(reply));
    this.client.send(words);
  }

  private sendNext(): void {
    const { prng, values } = this;
    const kind = prng.below(this.isOnAllKeys ? 14 : 10);
    if (kind < 7) return this.send(...this.draw());
    if (kind < 9) {
      const queued = [this.draw(), this.draw(), this.draw()];
      this.send(['MULTI'], 'OK');
      for (const [words] of queued) this.send(words, 'QUEUED');
      return this.send(['EXEC'], `[${queued.map(([, reply]) => reply).join(' ')}]`);
    }
    if (kind === 9) {
      const key = prng.pick(KEYS);
      this.send(['WATCH', key], 'OK');
      this.send(['MULTI'], 'OK');
      this.send(['INCR', key], 'QUEUED');
      return this.send(['EXEC'], `[${this.increment(key)}]`);
    }
    if (kind < 13) return this.send(['DBSIZE'], values.size);
    if (prng.chance(0.5)) {
      values.clear();
      return this.send(['FLUSHDB'], 'OK');
    }
    [this.values, this.swapped] = [this.swapped, values];
    this.send(['SWAPDB', String(this.database), String(this.database + 1)], 'OK');
  }

  private draw(): [words: string[], reply: string | number] {
    const { prng, values } = this;
    const [key, other, tag] = [prng.pick(KEYS), prng.pick(KEYS), prng.pick(TAGS)];
    const read = (name: string): string => String(values.get(name) ?? '(nil)');
    switch (prng.below(7)) {
      case 0:
        return [['GET', key], read(key)];
      case 1:
        return [['MGET', ...KEYS], `[${KEYS.map(read).join(' ')}]`];
      case 2: {
        const value = prng.below(1000);
        values.set(key, value).set(other, value + 1);
        return [['MSET', key, String(value), other, String(value + 1)], 'OK'];
      }
      case 3:
        return [['DEL', key, other], Number(values.delete(key)) + Number(values.delete(other))];
      case 4:
        this.increment(`${tag}1`);
        return [['EVAL', SCRIPT, '1', `${tag}1`, `${tag}2`], this.increment(`${tag}2`)];
      default:
        return [['INCR', key], this.increment(key)];
    }
  }

  private increment(key: string): number {
    const value = (this.values.get(key) ?? 0) + 1;
    this.values.set(key, value);
    return value;
  }
}

function startClients(world: BackupWorld, seed: number, isOnAllKeys: boolean): () => void {
  const clients = world.three.map(
    (via, i) => new ModelClient(world, via, 2 * i, new Prng(3 * seed + i), isOnAllKeys),
  );
  return () => {
    for (const client of clients) client.isStopped = true;
    for (const { replies, expected } of clients) {
      world.until('all replies', 10_000, () =>
        replies.length < expected.length ? 'some are missing' : null,
      );
      expect(replies).toEqual(expected);
      expect(replies.length).toBeGreaterThan(20);
    }
  };
}

test.each([1, 2, 3])(
  'pipelines keep their order through splits, merges and placements (seed %i)',
  async (seed) => {
    const world = new BackupWorld(1, seed);
    const check = startClients(world, seed, false);
    await world.json('shard split 1 --at 8192');
    await world.json('shard split 2 --at 12288');
    await world.json('shard move-slots 4096-8191 --to 2');
    await world.json('place database 2 --shard 3');
    await world.json('place remove database 2');
    await world.json('shard merge 2 3');
    await world.json('shard merge 1 2');
    check();
  },
);
