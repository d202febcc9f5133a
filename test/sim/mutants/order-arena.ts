/**
 * Random runs on complete nodes that check the order in which clients are served and notified
 * (docs/design/reads.md#the-order-of-signals): rules BL10, BL11 and PS7 of the specification.
 */
import assert from 'node:assert/strict';

import { Prng } from '../../../src/foundation/base/index.js';
import { show } from '../clients/resp-call.js';
import { Connection } from '../clients/resp-connection.js';
import type { RespReply } from '../clients/resp-replies.js';
import { runPipelines } from '../resumable/order-run.js';
import { startSimProxy } from '../world/proxy.js';
import { PlainWorld } from '../worlds/plain-world.js';

/** Three shards, in which the keys b, c and a are in shards 1, 2 and 3, and a proxy. */
class OrderWorld extends PlainWorld {
  readonly prng: Prng;
  /** The nodes and the proxy. */
  readonly addresses: readonly string[];

  constructor(seed: number) {
    super(3, seed, { network: { idleMs: 1000 } });
    this.prng = new Prng(seed).stream('order');
    const { addresses } = this.cluster;
    this.addresses = [...addresses, startSimProxy(this, { seeds: addresses.slice(0, 1) }).address];
  }

  pick<T>(items: readonly T[]): T {
    return items[this.prng.below(items.length)] as T;
  }

  connect(address = this.pick(this.addresses)): Connection {
    return new Connection(this, address);
  }
}

// Blocking pops.

const pushJobs = (count: number): string => `RPUSH b${' job'.repeat(count)}`;
const addEntries = (count: number): string =>
  `EVAL for\ti=1,${count}\tdo\tredis.call('xadd',KEYS[1],'*','f','job')end 1 b`;
const readGroup = (streams: string) => (seconds: number) =>
  `XREADGROUP GROUP g c COUNT 1 BLOCK ${1000 * seconds} STREAMS ${streams}`;

/** Each command that waits for the key b, and a write that adds `count` jobs to that key. */
const QUEUES: readonly [(seconds: number) => string, (count: number) => string][] = [
  [(seconds) => `BLPOP b ${seconds}`, pushJobs],
  [(seconds) => `BRPOP {b}2 b ${seconds}`, pushJobs],
  [(seconds) => `BLPOP a b c ${seconds}`, pushJobs],
  [(seconds) => `BLMPOP ${seconds} 1 b LEFT`, pushJobs],
  [(seconds) => `BLMOVE b {b}done LEFT LEFT ${seconds}`, pushJobs],
  [(seconds) => `BLMOVE b {a}done LEFT LEFT ${seconds}`, pushJobs],
  [
    (seconds) => `BZPOPMIN b ${seconds}`,
    (count) => `ZADD b ${Array.from({ length: count }, (_, i) => `${i} job${i}`).join(' ')}`,
  ],
  [readGroup('b >'), addEntries],
  [readGroup('{b}s b > >'), addEntries],
  [readGroup('{a}s b > >'), addEntries],
];

/** Clients wait for a key, and then jobs arrive together with a new client. It may only get a job that is left over. */
function runPops(seed: number): void {
  const world = new OrderWorld(seed);
  const { prng } = world;
  const admin = world.connect(world.addresses[0]);
  for (const [pop, push] of [...QUEUES, ...QUEUES, ...QUEUES]) {
    const groups = push === addEntries ? ['b', '{b}s', '{a}s'] : [];
    admin.ask('FLUSHALL', ...groups.map((key) => `XGROUP CREATE ${key} g $ MKSTREAM`));
    const newcomer = world.connect();
    // A worker that was served at once skips its next check.
    if (prng.below(2) === 0) newcomer.ask('RPUSH busy job', 'BLPOP busy 0');
    const waiters = Array.from({ length: 1 + prng.below(3) }, () => world.connect());
    const isServed = [...waiters, newcomer].map(() => false);
    const note = (index: number) => (reply: RespReply) => (isServed[index] = show(reply).includes('job'));
    for (const [index, waiter] of waiters.entries()) {
      waiter.send([pop(0)], note(index));
      world.run(60);
    }
    const jobs = 1 + prng.below(waiters.length + 1);
    const pushes = prng.below(3) === 0 ? ['MULTI', push(jobs), 'SET {c}other 1', 'EXEC'] : [push(jobs)];
    const isPipelined = prng.below(2) === 0;
    const pusher = isPipelined ? newcomer : world.connect();
    pusher.send(pushes);
    if (!isPipelined) world.run(prng.below(12));
    newcomer.send([pop(isPipelined ? 0.001 : 0.3)], note(waiters.length));
    world.run(500);
    assert.deepEqual(
      isServed,
      isServed.map((_, index) => index < jobs),
      `${pop(0)} after ${pushes.join()}: the clients that were served are ${isServed.join()}`,
    );
    for (const connection of [...waiters, newcomer, pusher]) connection.close();
    world.run(60);
  }
}

// Invalidations.

const SET_SCRIPT = "EVAL redis.call('set',KEYS[1],1)";

/** Each write, and the keys that it changes. `%` stands for the client's own name. */
const WRITES: readonly [readonly string[], readonly string[]][] = [
  [['SET {b}% 1'], ['{b}%']],
  [['INCR {c}%'], ['{c}%']],
  [['SETNX {a}% 1'], []],
  [['MSET {a}% 1 {b}% 1 {c}% 1'], ['{a}%', '{b}%', '{c}%']],
  [['MULTI', 'INCR {b}%', 'EXEC'], ['{b}%']],
  [
    ['MULTI', 'INCR {a}%', 'SETNX {b}% 1', 'INCR {c}%', 'EXEC'],
    ['{a}%', '{c}%'],
  ],
  [[`${SET_SCRIPT} 1 {c}%`], ['{c}%']],
  [["EVAL redis.call('set',ARGV[1],1) 1 {b}other {b}%"], ['{b}%']],
  [[`${SET_SCRIPT}redis.call('set',KEYS[2],1) 2 {a}% {b}%`], ['{a}%', '{b}%']],
  [['BLPOP {a}%list 1'], ['{a}%list']],
];
const FLUSHES: typeof WRITES = [
  [['FLUSHALL'], ['{a}%', '{b}%', '{c}%']],
  [['SWAPDB 0 1'], ['{a}%', '{b}%', '{c}%']],
];
const MODES = ['', ' OPTIN', ' OPTOUT', ' BCAST', ' REDIRECT'];

/** Caches its own keys, changes them, and checks its cache when the next command has its reply. */
class CachingWriter {
  checkCount = 0;
  fullCount = 0;
  writes = WRITES;
  isStopped = false;
  violation: string | null = null;
  private readonly cached = new Set<string>();
  private readonly connection: Connection;
  /** The connection that gets the invalidations. */
  private readonly target: Connection;

  constructor(
    private readonly world: OrderWorld,
    private readonly name: string,
    address: string,
    private readonly mode: string,
  ) {
    this.target = this.connection = world.connect(address);
    let options = mode === ' BCAST' ? ` BCAST${this.named(' PREFIX {a}% PREFIX {b}% PREFIX {c}%')}` : mode;
    if (mode === ' REDIRECT') {
      const { addresses } = world.cluster;
      this.target = world.connect(addresses.includes(address) ? world.pick(addresses) : address);
      options += ` ${this.target.ask('CLIENT ID')}`;
      this.target.ask('SUBSCRIBE __redis__:invalidate');
    } else this.connection.ask('HELLO 3');
    assert.equal(this.connection.ask(`CLIENT TRACKING ON${options}`), 'OK');
    this.target.onPush = (keys) => {
      if (keys?.kind === 'array') return keys.items.forEach((key) => this.cached.delete(show(key)));
      this.fullCount++;
      this.cached.clear();
    };
  }

  private named(text: string): string {
    return text.replaceAll('%', this.name);
  }

  start(): void {
    if (this.isStopped) return;
    const { connection, world } = this;
    const setUp = ['MSET {a}% 0 {b}% 0 {c}% 0', 'RPUSH {a}%list x'].map((command) => this.named(command));
    const keys = ['{a}%', '{b}%', '{c}%', '{a}%list'].map((key) => this.named(key));
    const read = [...(this.mode === ' OPTIN' ? ['CLIENT CACHING YES'] : []), `EXISTS ${keys.join(' ')}`];
    connection.send(setUp, () => {
      // A late invalidation of those writes would hide a missing one.
      world.loop.schedule(world.loop.owner(), 30, () =>
        connection.send(read, (reply) => {
          if (show(reply) !== '4') return this.start();
          for (const key of keys) this.cached.add(key);
          this.write();
        }),
      );
    });
  }

  private write(): void {
    const [commands, changed] = this.world.pick(this.writes);
    const named = commands.map((command) => this.named(command));
    this.connection.send(named, (reply) => {
      if (reply.kind === 'error') return this.start();
      this.target.send(['PING'], () => {
        const stale = changed.map((key) => this.named(key)).filter((key) => this.cached.has(key));
        if (stale.length > 0)
          this.violation ??= `TRACKING ON${this.mode}: ${stale.join()} is still cached after ${named.join()}`;
        this.checkCount++;
        this.start();
      });
    });
  }
}

/** Clients in every mode write to the keys that they cache, first without faults. */
function runInvalidations(seed: number): void {
  const world = new OrderWorld(seed);
  const { cluster, network } = world;
  const writers = world.addresses.flatMap((address, i) =>
    MODES.map((mode, j) => new CachingWriter(world, `w${i}${j}`, address, mode)),
  );
  const run = (ms: number): void => {
    world.run(ms);
    for (const { violation } of writers) assert.equal(violation, null, violation ?? '');
  };
  world.run(100);
  for (const writer of writers) {
    writer.fullCount = 0;
    writer.start();
  }
  run(600);
  for (const { checkCount, fullCount } of writers)
    assert.ok(checkCount >= 5 && fullCount === 0, `${checkCount} writes, ${fullCount} full invalidations`);

  // One client at a time flushes, because the others would get an invalidation too.
  for (const writer of writers) writer.isStopped = true;
  run(300);
  for (const writer of writers) {
    Object.assign(writer, { isStopped: false, writes: FLUSHES }).start();
    writer.isStopped = true;
    run(200);
  }

  // One client for each mode, on changing nodes.
  for (const [mode] of MODES.entries()) {
    const writer = writers[MODES.length * ((seed + mode) % world.addresses.length) + mode] as CachingWriter;
    Object.assign(writer, { isStopped: false, writes: WRITES }).start();
  }
  for (const shard of [1, 2, 3]) {
    run(world.prng.below(100));
    cluster.transfer(world.leaderOf(shard), shard, world.pick(cluster.machines).nodeId);
  }
  run(300);
  const leader = world.leaderOf(1);
  if (seed % 3 === 0) world.split(1);
  else if (seed % 3 === 1) cluster.crash(leader, 'kill');
  // That node's commands are relayed, but it gets no changes.
  else network.cut(leader.nodeId, world.pick(cluster.machines.filter((each) => each !== leader)).nodeId);
  const before = writers.map(({ checkCount }) => checkCount);
  run([300, 3000, 6000][seed % 3] as number);
  assert.ok(writers.some(({ checkCount }, i) => checkCount > (before[i] as number)));
}

export const ORDER_RUNS = { pops: runPops, invalidations: runInvalidations, pipelines: runPipelines };
