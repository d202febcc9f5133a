/** Redis clients while shards split and merge: no errors, no change of order, and nothing applied twice. */
import { expect, test } from 'vitest';

import { ByteReader, ByteWriter, META_GROUP, Prng } from '../../../src/foundation/base/index.js';
import { encodeRouteStatus, readRouteStatus, type Kv } from '../../../src/shard/kv/index.js';
import { EMPTY_META, openSlotMigration } from '../../../src/cluster/meta/index.js';
import type { AdminRequest, ByteStream } from '../../../src/foundation/ports/index.js';
import { seedsToPlay } from '../../support/runner/run-length.js';
import { askRedis, show } from '../clients/resp-call.js';
import { encodeRequest, RespReplies } from '../clients/resp-replies.js';
import type { CreateSimNode, Machine } from '../world/cluster.js';
import { BackupWorld } from '../worlds/backup-world.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';

/** Their slots are 3300, 7365, 11298 and 15495: one in each quarter. */
const TAGS = ['{b}', '{c}', '{d}', '{a}'];
const KEYS = TAGS.flatMap((tag) => [`${tag}1`, `${tag}2`]);
/** A script whose second key isn't declared. */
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

/** Keeps a pipeline full. It has a database to itself, so it knows every reply. */
class ModelClient {
  readonly expected: string[] = [];
  isStopped = false;
  private readonly client: Client;
  private readonly values = new Map<string, number>();

  constructor(
    world: BackupWorld,
    via: Machine,
    database: number,
    private readonly prng: Prng,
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
    const kind = prng.below(11);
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
    this.send(['DBSIZE'], values.size);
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

function startClients(world: BackupWorld, seed: number): () => void {
  const clients = world.three.map((via, i) => new ModelClient(world, via, 2 * i, new Prng(3 * seed + i)));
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

test.each([1, 2, 3].slice(0, seedsToPlay(3)))(
  'pipelines keep their order, and DBSIZE is exact, through splits, merges and placements (seed %i)',
  async (seed) => {
    const world = new BackupWorld(1, seed);
    const check = startClients(world, seed);
    world.split(1, 8192);
    world.split(2, 12288);
    world.moveSlots(4096, 8191, 2);
    await world.json('place database 2 --shard 3');
    await world.json('place remove database 2');
    world.merge(2, 3);
    world.merge(1, 2);
    world.run(100);
    check();
  },
);

function isSealed(kv: Kv): boolean {
  if (kv.ownership.next === null || kv.isApplying) return false;
  const [request, result] = [new ByteWriter(), new ByteWriter()];
  encodeRouteStatus(request);
  kv.read(request.buffer, 0, request.length, 0, result);
  return readRouteStatus(new ByteReader(result.view()))?.isSealed === true;
}

/** A cluster with two shards, in which a test can act at a chosen moment of a slot migration. */
class SlotMigrationWorld extends BackupWorld {
  constructor(
    seed: number,
    shardCount = 2,
    private readonly kvs: Kv[] = [],
  ) {
    const createNode: CreateSimNode = (ports, settings, onRaft, onKv) =>
      nodeUnderTest(null)(ports, settings, onRaft, (...args) => {
        kvs.push(args[0]);
        onKv?.(...args);
      });
    super(shardCount, seed, undefined, { createNode });
  }

  /** Returns right after the first replica has applied the seal, or has begun to copy. */
  begin(request: AdminRequest, until: 'copying' | 'sealed' = 'sealed'): void {
    this.cluster.call(
      this.leaderOf(META_GROUP),
      'manage',
      { ...request, dryRun: false, forwarded: false },
      () => undefined,
    );
    const isThere = (kv: Kv): boolean => (until === 'sealed' ? isSealed(kv) : kv.ownership.next !== null);
    this.stepUntil(until, 10_000, () => this.kvs.some(isThere));
  }

  finishSlotMigration(): void {
    this.until('the end of the slot migration', 30_000, () =>
      openSlotMigration(this.checkers.truth.state ?? EMPTY_META) === undefined ? null : 'it is open',
    );
  }

  reply(client: Client, msMax: number): string | undefined {
    this.stepUntil('a reply', msMax, () => client.replies.length > 0);
    return client.replies.shift();
  }
}

const REQUESTS = {
  merge: { action: 'merge', group: 1, source: 2, force: true },
  split: { action: 'split', group: 2, at: 12288, parts: 0, nodes: [], force: true },
} satisfies Record<string, AdminRequest>;
const MOMENTS = (['merge', 'split'] as const).flatMap((kind) =>
  (['copying', 'sealed'] as const).flatMap((until) =>
    [0, 3, 8].map((delayMs) => [kind, until, delayMs] as const),
  ),
);

test.each(MOMENTS)(
  'SWAPDB and FLUSHALL reach every key of a %s, when it is %s, after %i ms',
  (kind, until, delayMs) => {
    for (const command of [['SWAPDB', '0', '1'], ['FLUSHALL']]) {
      const world = new SlotMigrationWorld(delayMs + 1);
      world.ask(['MSET', ...KEYS.flatMap((key) => [key, 'old'])], ['SELECT', '1'], ['SET', '{a}3', 'other']);
      const client = new Client(world, world.three[delayMs % 3] as Machine);
      world.run(20);
      world.begin(REQUESTS[kind], until);
      world.run(delayMs);
      client.send(command, ['MSET', '{b}4', 'new', '{a}4', 'new']);
      world.finishSlotMigration();
      client.send(['DBSIZE'], ['SELECT', '1'], ['DBSIZE']);
      world.stepUntil('the replies', 1000, () => client.replies.length === 5);
      expect(client.replies.join(' ')).toBe(command[0] === 'SWAPDB' ? 'OK OK 3 OK 8' : 'OK OK 2 OK 0');
    }
  },
);

function clientWithKeys(world: BackupWorld): Client {
  const [machine] = world.three;
  const client = new Client(world, machine).send(['MSET', ...KEYS.flatMap((key) => [key, '1'])]);
  world.stepUntil('the keys', 10_000, () => client.replies.length === 1);
  return client;
}

test('with one shard, a transaction with SWAPDB can watch keys', () => {
  const world = new BackupWorld(1, 1);
  const client = clientWithKeys(world).send(
    ['WATCH', '{a}1'],
    ['MULTI'],
    ['SWAPDB', '0', '1'],
    ['EXEC'],
    ['DBSIZE'],
  );
  world.stepUntil('the replies', 1000, () => client.replies.length === 6);
  expect(client.replies.slice(-2)).toEqual(['[OK]', '0']);
});

test('a transaction with SWAPDB applies nothing if the only shard splits', () => {
  const world = new SlotMigrationWorld(1, 1);
  const client = clientWithKeys(world);
  world.begin({ ...REQUESTS.split, group: 1 });
  client.send(['MULTI'], ['DEL', '{a}1'], ['SWAPDB', '0', '1'], ['EXEC'], ['DBSIZE']);
  world.finishSlotMigration();
  world.stepUntil('the replies', 5000, () => client.replies.length === 6);
  expect(client.replies.slice(-2)).toEqual([expect.stringContaining('CROSSSLOT'), String(KEYS.length)]);
});

test.each(['merge', 'split'] as const)('INFO counts every key once during a %s', (kind) => {
  const world = new SlotMigrationWorld(7);
  world.fill('key:', 100);
  // INFO counts the keys in the node's own replicas, which must catch up first.
  world.run(200);
  const clients = world.three.map((via) => {
    const client: Client = new Client(world, via, () => client.send(['INFO', 'keyspace']));
    return client.send(['INFO', 'keyspace']);
  });
  world.begin(REQUESTS[kind]);
  world.finishSlotMigration();
  const counts = clients.flatMap(({ replies }) => replies.map((reply) => /keys=(\d+)/.exec(reply)?.[1]));
  expect([...new Set(counts)]).toEqual(['100']);
});

test.each([1, 2, 3])(
  'writes in doubt are applied once if the old leader dies during the seal (seed %i)',
  (seed) => {
    const world = new SlotMigrationWorld(seed);
    const leader = world.leaderOf(2);
    const via = world.three.find((machine) => machine !== leader) as Machine;
    let sent = 0;
    let isSending = true;
    const client: Client = new Client(world, via, () => {
      for (; isSending && sent < client.replies.length + 8; sent++) client.send(['INCR', '{a}1']);
    });
    client.send(['INCR', '{a}1']);
    sent++;
    world.begin(REQUESTS.merge);
    world.run(seed - 1);
    world.cluster.crash(leader, 'kill');
    world.cluster.start(leader);
    world.finishSlotMigration();
    isSending = false;
    world.stepUntil('the replies', 1000, () => client.replies.length === sent);
    expect(client.replies).toEqual(Array.from({ length: sent }, (_, i) => String(i + 1)));
  },
);

test.each(['merge', 'split'] as const)('blocked clients follow their keys through a %s, in order', (kind) => {
  const world = new SlotMigrationWorld(5);
  const block = (via: Machine, ...words: string[]): Client => {
    const client = new Client(world, via).send(words);
    world.run(60);
    return client;
  };
  const waiters = world.three.map((via) => block(via, 'BLPOP', '{d}q', '{a}q', '0'));
  const [first] = world.three;
  const mover = block(first, 'BLMOVE', '{d}from', '{a}to', 'LEFT', 'LEFT', '0');
  const reader = block(first, 'XREAD', 'BLOCK', '0', 'STREAMS', '{a}s', '$');
  const producer = new Client(world, first);
  world.begin(REQUESTS[kind]);
  // Far less than the interval at which a client without a waiter polls.
  const promptMs = 150;
  producer.send(['XADD', '{a}s', '1-1', 'f', 'v']);
  expect(world.reply(reader, promptMs)).toContain('1-1');
  world.run(50);
  for (const [i, waiter] of waiters.entries()) {
    producer.send(['RPUSH', '{a}q', `job${i}`]);
    expect(world.reply(waiter, promptMs)).toBe(`[{a}q job${i}]`);
  }
  producer.send(['RPUSH', '{d}from', 'job']);
  expect(world.reply(mover, promptMs)).toBe('job');
  expect(askRedis(world, first, ['LLEN', '{a}q'])).toBe('0');
});

test('WATCH survives a placement, and shard channel subscriptions survive a merge', async () => {
  const world = new SlotMigrationWorld(6);
  world.ask(['MSET', 'app:1', 'a', 'app:2', 'b']);
  const [quiet, disturbed, subscriber] = world.three.map((via) => new Client(world, via)) as [
    Client,
    Client,
    Client,
  ];
  const misled = new Client(world, world.three[0] as Machine).send(['WATCH', 'app:3']);
  quiet.send(['WATCH', 'app:1']);
  disturbed.send(['WATCH', 'app:2']);
  subscriber.send(['SSUBSCRIBE', '{a}news']);
  world.run(50);
  world.ask(['SET', 'app:3', 'c']);
  world.ask(['DEL', 'app:3']);
  await world.json('place prefix app: --shard 2');
  world.ask(['SET', 'app:2', 'b']);
  await world.json('shard merge 1 2');
  world.ask(['SPUBLISH', '{a}news', 'hello']);
  for (const client of [quiet, disturbed, misled]) client.send(['MULTI'], ['APPEND', 'app:1', '!'], ['EXEC']);
  world.run(100);
  expect([quiet, disturbed, misled, subscriber].map(({ replies }) => replies.at(-1))).toEqual([
    '[2]',
    '[]',
    '[]',
    '[smessage {a}news hello]',
  ]);
});
