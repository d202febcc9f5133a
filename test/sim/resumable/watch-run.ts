/**
 * Clients watch keys, directly and through the proxy, while nodes fail and keys move. Each client has its own keys, and a
 * second connection with which it changes one of them between WATCH and EXEC, or only comes close to that. So it knows the
 * reply to every EXEC: nil if a key has changed, and a commit otherwise. Only a direct connection may get an error, only
 * around a fault, and never because its watch was lost.
 */
import assert from 'node:assert/strict';

import { faultsExcusing } from '../../../chaos/verdict/excuses.js';
import type { ByteStream } from '../../../src/foundation/ports/index.js';
import { show } from '../clients/resp-call.js';
import { encodeRequest, RespReplies } from '../clients/resp-replies.js';
import { beginFault, moveKeys, startLossyProxy } from './faults.js';
import { ResumableWorld } from './resumable-world.js';

const CLIENTS = 12;
const FAULTS = 4;
const FLOOD_KEYS = 20;
const SET_AND_FAIL = "redis.call('set',KEYS[1],1);error('undo')";
const CLOSED = 'CLOSED';
const ERROR = /^-?[A-Z]{3,}/;

/** A client's program. It yields what to wait for, and continues with the replies. */
type Program = Generator<(resume: (replies: string[]) => void) => void, void, string[]>;
type Wait = Program extends Generator<infer Yielded> ? Yielded : never;

export interface WatchCounts {
  committed: number;
  aborted: number;
  failed: number;
}

/** If the connection closes, the missing replies are `CLOSED`. */
class Connection {
  isClosed = false;
  private readonly stream: ByteStream;
  private replies: string[] = [];
  private onReply = (): void => undefined;

  constructor({ network, loop }: ResumableWorld, address: string) {
    const parser = new RespReplies();
    this.stream = network.connectStream(loop.owner(), address, {
      onData: (bytes) => {
        this.replies.push(...parser.push(bytes).map(show));
        this.onReply();
      },
      onDrain: () => undefined,
      onClose: () => {
        this.isClosed = true;
        this.onReply();
      },
    });
  }

  ask(...commands: string[]): Wait {
    return (resume) => {
      this.replies = [];
      this.onReply = () => {
        if (!this.isClosed && this.replies.length < commands.length) return;
        this.onReply = () => undefined;
        resume(commands.map((_, i) => this.replies[i] ?? CLOSED));
      };
      if (this.isClosed) return this.onReply();
      this.stream.write(Buffer.concat(commands.map((command) => encodeRequest(command.split(' ')))));
    };
  }

  close(): void {
    this.stream.destroy();
  }
}

/** For each kind of key: how to create it, what changes it, and what doesn't. `other` is likely in another shard. */
function stepsFor(key: string, other: string): readonly (readonly [string[], string[][], string[][]])[] {
  const failingScripts = [[`EVAL ${SET_AND_FAIL} 1 ${key}`], [`EVAL ${SET_AND_FAIL} 2 ${key} ${other}`]];
  return [
    [
      [`DEL ${key}`],
      [
        [`SET ${key} 1`],
        [`SET ${key} 1`, `DEL ${key}`],
        [`SET ${key} 1 PX 1`],
        [`MSET ${key} 1 ${other} 1`, `DEL ${key} ${other}`],
        [`SET ${other} 1`, `RENAME ${other} ${key}`, `RENAME ${key} ${other}`],
      ],
      [[`DEL ${key}`], [`SET ${other} 1`, `MSETNX ${key} 1 ${other} 1`], ...failingScripts],
    ],
    [
      [`DEL ${key}`, `SADD ${key} a`],
      [[`DEL ${key}`], [`SADD ${key} b`, `SREM ${key} b`], [`EXPIRE ${key} 999`]],
      [[`SADD ${key} a`], ...failingScripts],
    ],
    [
      [`DEL ${key}`, `XGROUP CREATE ${key} g 0 MKSTREAM`, `XADD ${key} 1-1 f v`],
      [[`XADD ${key} * f v`], [`DEL ${key}`, `XGROUP CREATE ${key} g 0 MKSTREAM`], [`DEL ${key}`]],
      [[`XREADGROUP GROUP g c STREAMS ${key} >`, `XACK ${key} g 1-1`], ...failingScripts],
    ],
  ];
}

class Run {
  readonly counts: WatchCounts = { committed: 0, aborted: 0, failed: 0 };
  /** Each lasts until the cluster is ready again. */
  readonly faults: { fromMs: number; untilMs: number }[] = [];
  isStopping = false;
  running = 0;

  constructor(
    private readonly world: ResumableWorld,
    private readonly proxy: string,
  ) {}

  start(program: Program): void {
    const advance = (replies: string[]): void => {
      const next = program.next(replies);
      if (next.done === true) this.running--;
      else next.value(advance);
    };
    this.running++;
    advance([]);
  }

  private rest(): Wait {
    const { loop, prng } = this.world;
    const ms = prng.below(prng.pick([1, 50, 1000, 4000]));
    return (resume) => loop.schedule(loop.owner(), ms, () => resume([]));
  }

  /** Creates and deletes unrelated keys. */
  *flood(): Program {
    const connection = new Connection(this.world, this.proxy);
    for (let round = 0; !this.isStopping; round++) {
      const keys = Array.from({ length: FLOOD_KEYS }, (_, i) => `flood${round}:${i}`);
      yield connection.ask(`MSET ${keys.join(' 1 ')} 1`, `DEL ${keys.join(' ')}`);
      yield this.rest();
    }
  }

  /** The keys of the first half of the clients have the prefix that `moveKeys` places. */
  *client(number: number): Program {
    const { world, counts } = this;
    const { prng, cluster } = world;
    const name = `c${number < CLIENTS / 2 ? 0 : 1}:${number}:`;
    const isDirect = number % 2 === 0;
    const second = new Connection(world, this.proxy);
    let connection: Connection | null = null;
    for (let round = 1; !this.isStopping; round++) {
      const startMs = world.loop.now();
      connection ??= new Connection(world, isDirect ? prng.pick(cluster.addresses) : this.proxy);
      const keys = Array.from({ length: 1 + prng.below(3) }, (_, i) => `${name}${round % 5}:${i}`);
      const steps = keys.map((key) => prng.pick(stepsFor(key, `other:${name}${round}`)));
      yield second.ask(...steps.flatMap(([setup]) => setup));
      const [watched = '']: string[] = yield connection.ask(`WATCH ${keys.join(' ')}`);
      const isChanged = prng.chance(0.5);
      const meddling = prng.pick(prng.pick(steps)[isChanged ? 1 : 2]);
      yield this.rest();
      yield second.ask(...meddling);
      yield this.rest();
      const result = prng.pick([`${name}result`, `{${keys[0]}}result`]);
      const [, , reply = '']: string[] = yield connection.ask('MULTI', `SET ${result} ${round}`, 'EXEC');
      const [stored] = yield second.ask(`GET ${result}`);
      const what = `WATCH ${keys.join(' ')}: ${watched}; ${meddling.join('; ')}; EXEC: ${reply}`;
      assert.ok(!second.isClosed, 'the proxy closed a connection');
      assert.ok(!watched.includes('OUTCOMEUNKNOWN'), what);
      if (isDirect && ERROR.test(reply)) {
        counts.failed++;
        const span = { fromMs: startMs, untilMs: world.loop.now() };
        assert.ok(faultsExcusing(this.faults, span).length > 0, `without a fault: ${what}`);
        if (reply !== CLOSED) assert.equal(reply.includes('EXECABORT'), watched !== 'OK', what);
        const mayHaveRun = !isChanged && (reply === CLOSED || reply.includes('OUTCOMEUNKNOWN'));
        assert.ok(mayHaveRun || stored !== String(round), what);
        connection.close();
        connection = null;
      } else {
        counts[isChanged ? 'aborted' : 'committed']++;
        assert.equal(`${watched} ${reply}`, isChanged ? 'OK []' : 'OK [OK]', what);
        assert.equal(stored === String(round), !isChanged, what);
      }
    }
  }
}

export function runWatches(seed: number): WatchCounts {
  const world = new ResumableWorld(1 + (seed % 3), seed);
  const { prng, cluster } = world;
  world.set('internal.retireAfterMs', '0');
  const proxy = startLossyProxy(world);
  const run = new Run(world, proxy.address);
  run.start(run.flood());
  for (let i = 0; i < CLIENTS; i++) run.start(run.client(i));
  for (let left = FAULTS; left > 0; left--) {
    world.run(prng.below(1500));
    moveKeys(world);
    world.run(prng.below(1500));
    const breakLinks = proxy.loseReplies();
    world.run(prng.below(400));
    breakLinks();
    moveKeys(world);
    world.run(prng.below(200));
    const fault = { fromMs: world.loop.now(), untilMs: Infinity };
    run.faults.push(fault);
    const endFault = beginFault(world, prng.pick(cluster.machines));
    world.run(prng.pick([50, 1500, 7000]));
    endFault();
    world.until('ready', 60_000, () => (cluster.ready ? null : 'not ready'));
    fault.untilMs = world.loop.now();
  }
  run.isStopping = true;
  world.until('stopped', 60_000, () => (run.running === 0 ? null : `${run.running} clients are running`));
  assert.equal(cluster.failure, null);
  return run.counts;
}
