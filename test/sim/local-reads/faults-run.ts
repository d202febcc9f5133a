/**
 * Pipelined reads at every node, under random faults. One writer stores 1, 2, 3 and so on in two keys by turns, so each
 * read shows which states of the shard it may have seen. ZADD GT makes the writes safe to retry.
 */
import assert from 'node:assert/strict';

import { Prng, slotOfKey } from '../../../src/foundation/base/index.js';
import type { AdminRequest } from '../../../src/foundation/ports/index.js';
import { splitting } from '../slot-migrations/requests.js';
import type { Machine } from '../world/cluster.js';
import { Connection, ReadWorld } from './read-world.js';

const FAULTS = 12;
const FAULT_MS = 350;
const PENDING_MAX = 12;
const SLOT = slotOfKey(Buffer.from('b'), 0, 1);

/** The key that gets this number. */
const keyOf = (number: number): string => `{b}${number % 2}`;

/** The ways to write a key. The key a is in another shard. */
const WRITES: readonly ((key: string, number: number) => string[])[] = [
  (key, number) => [`ZADD ${key} GT ${number} m`],
  (key, number) => [`ZADD ${key} GT ${number} m`],
  (key, number) => ['MULTI', `ZADD ${key} GT ${number} m`, 'INCR a', 'EXEC'],
  (key, number) => ['MULTI', 'INCR a', `ZADD ${key} GT ${number} m`, 'EXEC'],
  (key, number) => [`EVAL return\tredis.call('zadd',ARGV[1],'gt',ARGV[2],'m') 1 {b}other ${key} ${number}`],
];

interface Layout {
  readonly nodes: number;
  readonly replicas: number;
  readonly zones?: number;
}

class Run {
  readonly world: ReadWorld;
  readonly prng: Prng;
  /** The highest number whose write has been acknowledged. */
  acknowledged = 1;
  readCount = 0;
  violation: string | null = null;
  private writer: Connection;
  private splitSlot = SLOT - 100;

  constructor(seed: number, layout: Layout) {
    this.prng = new Prng(seed).stream('local reads');
    const world = (this.world = new ReadWorld(seed, seed % 2 === 0 ? 'lease' : 'quorum', {
      shards: 2,
      ...layout,
    }));
    this.writer = world.connect(world.leader);
    this.writer.ask(`ZADD ${keyOf(0)} 0 m`, `ZADD ${keyOf(1)} 1 m`);
    this.write();
    for (const machine of world.cluster.machines)
      for (const writeChance of [0, 0.1]) new Reader(this, machine, writeChance).start();
  }

  private write(): void {
    const { world, prng } = this;
    if (this.writer.isClosed || prng.chance(0.05)) {
      this.writer.close();
      this.writer = new Connection(world, prng.pick(world.cluster.machines));
    }
    const number = this.acknowledged + 1;
    const commands = prng.pick(WRITES)(keyOf(number), number);
    let left = commands.length;
    this.writer.send(commands, (reply, _tookMs, isError) => {
      if (--left > 0) return;
      if (!isError && /^(\d|\[\d+ \d+\])$/.test(reply ?? '')) this.acknowledged = number;
      world.after(isError ? 20 : 4 * prng.unit(), () => this.write());
    });
  }

  /** Starts a fault, and returns a function that ends it. */
  strike(): () => void {
    const { world, prng } = this;
    const { cluster, network } = world;
    const shard = world.checkers.truth.state?.shards.find(
      (each) => each.firstSlot <= SLOT && SLOT <= each.lastSlot,
    );
    const group = shard?.id ?? 1;
    const [machine, other] = prng.shuffle([...cluster.machines]) as [Machine, Machine];
    const victim = prng.chance(0.3) ? (cluster.leaders(group)[0] ?? machine) : machine;
    const manage = (request: AdminRequest): void =>
      cluster.call(machine, 'manage', { ...request, dryRun: false, forwarded: false }, () => undefined);
    const nothing = (): void => undefined;
    // Leases allow rates that differ by 10%.
    for (const { clock } of cluster.machines) clock.setRate(0.96 + 0.08 * prng.unit());
    return prng.pick<() => () => void>([
      () => world.hang(victim),
      () => ((victim.disk.slowSyncFactor = 12), () => (victim.disk.slowSyncFactor = 1)),
      () => (world.delay(victim, 8 * prng.unit()), () => world.delay(victim, 0)),
      () => (cluster.pause(victim), () => cluster.resume(victim)),
      () => (network.isolate(victim.nodeId), () => network.heal()),
      () => (network.cut(machine.nodeId, other.nodeId), () => network.heal()),
      () => (
        network.setQuality({ loss: 0.05, reorder: 0.1, delayMs: [0.05, 2] }),
        () => network.setQuality(null)
      ),
      () => (cluster.crash(victim, prng.pick(['kill', 'power'])), () => world.start(victim)),
      () => (cluster.transfer(machine, group, other.nodeId), nothing),
      () => (cluster.set('reads', prng.pick(['lease', 'quorum']), nothing), nothing),
      () => (manage(splitting(group, ++this.splitSlot)), nothing),
      () => {
        const homes = shard?.replicas.map(({ node }) => node) ?? [];
        const to = cluster.machines.find(({ nodeId }) => !homes.includes(nodeId));
        if (to !== undefined) manage({ action: 'migrate', group, from: prng.pick(homes), to: to.nodeId });
        return nothing;
      },
    ])();
  }
}

/** Also writes a key of its own, and reads that key before and after. */
class Reader {
  private connection: Connection;
  /** The oldest state that the connection's next read may see. */
  private oldest = 0;
  private sentOwn = 0;
  private acknowledgedOwn = 0;

  constructor(
    private readonly run: Run,
    private readonly machine: Machine,
    private readonly writeChance: number,
  ) {
    this.connection = new Connection(run.world, machine);
  }

  start(): void {
    const { world, prng } = this.run;
    world.every(
      () => (prng.chance(0.5) ? prng.unit() : 20 * prng.unit()),
      () => {
        if (this.connection.isClosed) this.connection = new Connection(world, this.machine);
        if (this.connection.pendingCount > PENDING_MAX) return;
        for (let left = prng.between(1, 3); left > 0; left--) this.read(prng.below(2));
        if (!prng.chance(this.writeChance)) return;
        this.readOwn();
        this.writeOwn();
        if (prng.chance(0.5)) this.readOwn();
      },
    );
  }

  private get ownKey(): string {
    return `{b}${this.machine.name}`;
  }

  private check(isRight: boolean, what: string): void {
    if (!isRight)
      this.run.violation ??= `at ${this.run.world.loop.now()} ms, a read at ${this.machine.name} ${what}`;
  }

  private read(number: number): void {
    const { run } = this;
    const { acknowledged } = run;
    this.connection.send([`ZSCORE ${keyOf(number)} m`], (reply, _tookMs, isError) => {
      if (isError) return;
      run.readCount++;
      // The key keeps its number while the other key gets the next one.
      const newest = Number(reply) + 1;
      this.check(newest >= acknowledged, `returned ${reply} after ${acknowledged} was acknowledged`);
      this.check(newest >= this.oldest, `returned ${reply} after its connection had read ${this.oldest}`);
      this.oldest = Math.max(this.oldest, Number(reply));
    });
  }

  private writeOwn(): void {
    const number = ++this.sentOwn;
    this.connection.send([`ZADD ${this.ownKey} GT ${number} m`], (_reply, _tookMs, isError) => {
      if (!isError) this.acknowledgedOwn = number;
    });
  }

  private readOwn(): void {
    const { sentOwn } = this;
    this.connection.send([`ZSCORE ${this.ownKey} m`], (reply, _tookMs, isError) => {
      if (isError) return;
      const number = Number(reply) || 0;
      this.check(number <= sentOwn, `saw its connection's later write ${number}`);
      this.check(number >= this.acknowledgedOwn, `missed its connection's write ${this.acknowledgedOwn}`);
    });
  }
}

/** Even seeds begin with leases. */
export function runUnderFaults(seed: number, layout: Layout = { nodes: 4, replicas: 3 }): void {
  const run = new Run(seed, layout);
  const { world, prng } = run;
  for (let i = 0; i < FAULTS; i++) {
    const end = run.strike();
    world.run(2 * FAULT_MS * prng.unit());
    end();
    world.run(FAULT_MS * prng.unit());
    assert.equal(run.violation, null, run.violation ?? '');
  }
  const [readCount, acknowledged] = [run.readCount + 1000, run.acknowledged + 20];
  world.stepUntil('progress', 20_000, () => run.readCount > readCount && run.acknowledged > acknowledged);
  assert.equal(run.violation, null, run.violation ?? '');
  assert.equal(world.cluster.failure, null);
  world.cluster.endRun();
}
