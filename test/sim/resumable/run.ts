/**
 * Applications send pipelines through the proxy while nodes crash, stall and are cut off, and shards split and merge. Every
 * fault leaves a majority. Each client has its own keys, so it knows every reply in advance. A command that is lost,
 * repeated, reordered or answered with an error therefore fails the run. A shared counter and queue add lock conflicts and
 * blocked clients.
 */
import assert from 'node:assert/strict';

import { META_GROUP, type Prng } from '../../../src/base/index.js';
import type { ByteStream } from '../../../src/ports/index.js';
import { show } from '../clients/resp-call.js';
import { encodeRequest, RespReplies } from '../clients/resp-replies.js';
import { merging, splitting } from '../slot-migrations/requests.js';
import type { Machine } from '../world/cluster.js';
import { startSimProxy } from '../world/proxy.js';
import { ResumableWorld } from './resumable-world.js';

const CLIENTS = 3;
const FAULTS = 4;
const KEYS = 3;
const INCREMENT_TWO = "return{redis.call('incr',KEYS[1]),redis.call('incr',KEYS[2])}";
const INCREMENT_AND_FAIL = "redis.call('incr',KEYS[1]);return(redis.call('incr',KEYS[2]))";
const DRAIN = "return{redis.call('lrange',KEYS[1],0,-1),redis.call('del',KEYS[1])}";

type Step = readonly [command: string, expected: string | ((reply: string) => void)];

/** What the clients did with the shared keys. */
class Shared {
  readonly counts: number[] = [];
  readonly pushed: string[] = [];
  readonly popped: string[] = [];
}

/** Generates one client's commands with their replies. */
class Model {
  private readonly counts = new Map<string, number>();
  private readonly lists = new Map<string, string[]>();
  private lastElement = 0;

  constructor(
    private readonly name: string,
    private readonly prng: Prng,
    private readonly shared: Shared,
    private readonly elementBytes: number,
  ) {}

  pipeline(): Step[] {
    const { prng } = this;
    const rareChance = prng.pick([0, 0.1, 0.5]);
    return Array.from({ length: 1 + prng.below(16) }, () =>
      prng.chance(rareChance) ? this.complex() : this.simple(),
    ).flat();
  }

  readAll(): Step[] {
    return [
      ...[...this.counts.keys()].map((key) => this.get(key)),
      ...[...this.lists.keys()].map((key) => this.range(key)),
    ];
  }

  private simple(): Step[] {
    const [counter, key] = [this.key('n'), this.key('l')];
    const list = this.listOf(key);
    const element = `${++this.lastElement}`.padEnd(this.elementBytes, '.');
    const push = (): Step[] => [[`RPUSH ${key} ${element}`, `${list.push(element)}`]];
    return this.prng.pick<() => Step[]>([
      push,
      push,
      () => [[`INCR ${counter}`, `${this.increment(counter)}`]],
      () => [this.get(counter), [`INCR ${counter}`, `${this.increment(counter)}`]],
      () => [[`LPOP ${key}`, list.shift() ?? '(nil)']],
      () => [this.range(key), [`DEL ${key}`, `${Math.sign(list.splice(0).length)}`]],
    ])();
  }

  private complex(): Step[] {
    const { shared } = this;
    const [a, b, from, to] = [this.key('n'), this.key('n'), this.key('l'), this.key('l')];
    const list = this.listOf(from);
    const move = (command: string): Step[] => {
      const element = list.shift() as string;
      this.listOf(to).push(element);
      return [[command, element]];
    };
    const always: (() => Step[])[] = [
      () => {
        const steps = [...this.simple(), ...this.simple()];
        return transaction(
          steps.map(([command]) => command),
          `[${steps.map(([, reply]) => reply as string).join(' ')}]`,
        );
      },
      () => {
        const count = this.increment(a);
        return transaction(['INCR shared', `INCR ${a}`], (reply) => {
          assert.match(reply, new RegExp(`^\\[\\d+ ${count}]$`));
          shared.counts.push(parseInt(reply.slice(1)));
        });
      },
      () => [['INCR shared', (reply) => shared.counts.push(numberIn(reply))]],
      () => [[`EVAL ${INCREMENT_TWO} 2 ${a} ${b}`, `[${this.increment(a)} ${this.increment(b)}]`]],
      () => [[`EVAL ${DRAIN} 1 ${from}`, `[[${list.join(' ')}] ${Math.sign(list.splice(0).length)}]`]],
      () => [[`MGET ${a} ${b}`, `[${this.get(a)[1]} ${this.get(b)[1]}]`]],
      () => {
        const job = `job${shared.pushed.length}`;
        shared.pushed.push(job);
        return [[`RPUSH ${this.prng.pick(['jobs', 'urgent'])} ${job}`, numberIn]];
      },
    ];
    const withElements: (() => Step[])[] = [
      () => move(`LMOVE ${from} ${to} LEFT RIGHT`),
      () => move(`BLMOVE ${from} ${to} LEFT RIGHT 0`),
      () => [[`BLPOP ${from} 0`, `[${from} ${list.shift()}]`]],
      () => [[`MSETNX ${a} 0 ${from} 0`, '0']],
      () => [[`EVAL ${INCREMENT_AND_FAIL} 2 ${from} ${a}`, (reply) => assert.match(reply, /WRONGTYPE/)]],
    ];
    return this.prng.pick(list.length === 0 ? always : [...always, ...withElements])();
  }

  private key(type: string): string {
    return `${this.name}:${this.prng.below(KEYS)}${type}`;
  }

  private listOf(key: string): string[] {
    if (!this.lists.has(key)) this.lists.set(key, []);
    return this.lists.get(key) as string[];
  }

  private increment(key: string): number {
    return this.counts.set(key, (this.counts.get(key) ?? 0) + 1).get(key) as number;
  }

  private get(key: string): [string, string] {
    return [`GET ${key}`, `${this.counts.get(key) ?? '(nil)'}`];
  }

  private range(key: string): Step {
    return [`LRANGE ${key} 0 -1`, `[${this.listOf(key).join(' ')}]`];
  }
}

function numberIn(reply: string): number {
  assert.match(reply, /^\d+$/);
  return Number(reply);
}

function transaction(commands: string[], expected: Step[1]): Step[] {
  return [['MULTI', 'OK'], ...commands.map((command): Step => [command, 'QUEUED']), ['EXEC', expected]];
}

/** A connection to the proxy that checks its replies. */
class Application {
  readonly waiting: Step[] = [];
  readonly send: (steps: Step[]) => void;
  readonly stream: ByteStream;

  constructor({ network, loop }: ResumableWorld, address: string) {
    const parser = new RespReplies();
    const stream = network.connectStream(loop.owner(), address, {
      onData: (bytes) => {
        for (const reply of parser.push(bytes).map(show)) {
          const [command, expected] = this.waiting.shift() ?? assert.fail(`an extra reply: ${reply}`);
          if (typeof expected !== 'string') expected(reply);
          else if (reply !== expected)
            assert.fail(`${command}: ${reply} instead of ${expected}`.replace(/\.+/g, '.'));
        }
      },
      onDrain: () => undefined,
      onClose: () => assert.fail('the proxy closed a connection'),
    });
    this.stream = stream;
    this.send = (steps) => {
      this.waiting.push(...steps);
      stream.write(Buffer.concat(steps.map(([command]) => encodeRequest(command.split(' ')))));
    };
  }
}

/** The cluster rejects the request if another migration is running. */
export function moveKeys({ prng, cluster, checkers }: ResumableWorld): void {
  const shards = (checkers.truth.state?.shards ?? [])
    .filter(({ firstSlot, lastSlot }) => firstSlot < lastSlot)
    .sort((a, b) => a.firstSlot - b.firstSlot);
  const at = prng.below(shards.length);
  const [id, next] = [shards[at]?.id ?? 0, shards[at + 1]?.id];
  const request = next !== undefined && prng.chance(0.6) ? merging(id, next) : splitting(id);
  const placement = { action: prng.pick(['add', 'remove'] as const), prefix: 'c0:', shard: id, noWait: true };
  for (const leader of cluster.leaders(META_GROUP)) {
    if (prng.chance(0.3)) cluster.call(leader, 'place', placement, () => undefined);
    else cluster.call(leader, 'manage', { ...request, dryRun: false, forwarded: false }, () => undefined);
  }
}

/** Returns the function that ends the fault. */
export function beginFault(world: ResumableWorld, machine: Machine): () => void {
  const { prng, cluster, network } = world;
  const other = prng.pick(cluster.machines.filter((each) => each !== machine));
  const kind = prng.pick(['kill', 'power', 'stop', 'pause', 'isolate', 'cut', 'transfer'] as const);
  if (kind === 'pause') cluster.pause(machine);
  else if (kind === 'isolate') network.isolate(machine.nodeId);
  else if (kind === 'cut') network.cut(machine.nodeId, other.nodeId);
  else if (kind === 'transfer')
    for (const id of cluster.shardIds) cluster.transfer(machine, id, other.nodeId);
  else if (kind === 'stop') cluster.stop(machine, () => undefined);
  else cluster.crash(machine, kind);
  return () => {
    if (kind === 'stop') world.stepUntil('stopped', 60_000, () => machine.life === null);
    if (machine.life === null) cluster.start(machine);
    cluster.resume(machine);
    network.heal();
  };
}

/** Returns how often the proxy reconnected. Without faults, leaders are transferred and readers stall instead. */
export function runResumable(seed: number, hasFaults = true): number {
  const isTiny = seed % (hasFaults ? 4 : 2) === 0;
  const world = new ResumableWorld(
    1 + (seed % 3),
    seed,
    isTiny ? { longReplyBytesMax: 4096 } : {},
    isTiny ? 16_384 : undefined,
  );
  const { prng, cluster, loop } = world;
  world.set('internal.retireAfterMs', '0');
  if (prng.chance(0.5)) world.set('rule:jobs*', 'redeliver=true');
  const links = new Set<ByteStream>();
  const { address, metrics } = startSimProxy(
    world,
    { seeds: cluster.addresses },
    (connect) => (to, handler) => {
      const link: ByteStream = connect(to, {
        onData: (bytes) => void (links.has(link) && handler.onData(bytes)),
        onDrain: () => handler.onDrain(),
        onClose: () => handler.onClose(),
        onError: (problem) => handler.onError(problem),
      });
      links.add(link);
      return link;
    },
  );
  const shared = new Shared();
  const clients = Array.from({ length: CLIENTS }, (_, i) => ({
    application: new Application(world, address),
    model: new Model(`c${i}`, prng, shared, isTiny ? 1500 : 0),
  }));
  for (const timeout of [0, 1]) {
    const worker = new Application(world, address);
    const onReply = (reply: string): void => {
      if (reply !== '[]') shared.popped.push(/ (job\d+)]$/.exec(reply)?.[1] ?? assert.fail(reply));
      worker.send([[`BLPOP urgent jobs ${timeout}`, onReply]]);
    };
    onReply('[]');
  }
  const work = (ms: number, restMs: number): void => {
    for (const endMs = loop.now() + ms; loop.now() < endMs; world.run(prng.unit() * restMs)) {
      const { application, model } = prng.pick(clients);
      if (application.waiting.length < 20) application.send(model.pipeline());
    }
  };
  const untilAnswered = (): number =>
    world.until(
      'answered',
      60_000,
      () => clients.flatMap(({ application }) => application.waiting)[0]?.[0] ?? null,
    );

  for (let left = FAULTS; left > 0; left--) {
    if (prng.chance(0.6)) moveKeys(world);
    work(prng.below(400), 100);
    work(20, 3);
    if (!hasFaults) {
      const { application } = prng.pick(clients);
      application.stream.pause();
      for (const id of cluster.shardIds)
        for (const leader of cluster.leaders(id))
          cluster.transfer(leader, id, prng.pick(cluster.machines).nodeId);
      work(1500, 50);
      work(prng.pick([0, 12_000]), 1000);
      application.stream.resume();
      continue;
    }
    if (prng.chance(0.5)) {
      // The replies to what runs now are lost.
      const lost = [...links];
      links.clear();
      work(prng.below(40), 10);
      for (const link of lost) link.destroy();
      work(prng.below(40), 10);
    }
    const endFault = beginFault(world, prng.pick(cluster.machines));
    work(10, 3);
    work(prng.pick([50, 1500, 7000]), 500);
    endFault();
    work(20, 3);
    world.until('ready', 60_000, () => (cluster.ready ? null : 'not ready'));
    if (left % 2 === 0) untilAnswered();
  }
  for (const { application, model } of clients) application.send(model.readAll());
  untilAnswered();
  world.run(3000);
  assert.deepEqual(shared.popped.sort(), shared.pushed.sort());
  assert.deepEqual(
    shared.counts.sort((a, b) => a - b),
    shared.counts.map((_, i) => i + 1),
  );
  assert.equal(world.number('INCRBY', 'shared', '0'), shared.counts.length);
  assert.equal(cluster.failure, null);
  return metrics.sum('proxy_reconnects_total');
}
