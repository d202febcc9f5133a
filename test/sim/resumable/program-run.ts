/** Runs clients' programs, directly and through the proxy, while nodes fail and keys move. */
import assert from 'node:assert/strict';

import type { ByteStream } from '../../../src/foundation/ports/index.js';
import { show } from '../clients/resp-call.js';
import { encodeRequest, RespReplies } from '../clients/resp-replies.js';
import type { PlainWorld } from '../worlds/plain-world.js';
import { beginFault, moveKeys, startLossyProxy, type LossyProxy } from './faults.js';
import { ResumableWorld } from './resumable-world.js';

export const CLOSED = 'CLOSED';
export const ERROR = /^-?[A-Z]{3,}/;

/** A client's program. It yields what to wait for, and continues with the replies. */
export type Program = Generator<(resume: (replies: string[]) => void) => void, void, string[]>;
type Wait = Program extends Generator<infer Yielded> ? Yielded : never;

/** If the connection closes, the missing replies are `CLOSED`. */
export class Connection {
  isClosed = false;
  private readonly stream: ByteStream;
  private replies: string[] = [];
  private onReply = (): void => undefined;

  constructor({ network, loop }: PlainWorld, address: string) {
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

export class ProgramRun {
  readonly world: ResumableWorld;
  readonly proxy: LossyProxy;
  /** Each lasts until the cluster is ready again. */
  readonly faults: { fromMs: number; untilMs: number }[] = [];
  isStopping = false;
  private running = 0;

  constructor(shards: number, seed: number) {
    this.world = new ResumableWorld(shards, seed);
    this.world.set('internal.retireAfterMs', '0');
    this.proxy = startLossyProxy(this.world);
  }

  start(program: Program): void {
    const advance = (replies: string[]): void => {
      const next = program.next(replies);
      if (next.done === true) this.running--;
      else next.value(advance);
    };
    this.running++;
    advance([]);
  }

  protected rest(msLimits = [1, 50, 1000, 4000]): Wait {
    const { loop, prng } = this.world;
    const ms = prng.below(prng.pick(msLimits));
    return (resume) => loop.schedule(loop.owner(), ms, () => resume([]));
  }

  /** Returns once the faults are over, and the programs have ended. */
  playFaults(count: number): void {
    const { world, proxy } = this;
    const { prng, cluster } = world;
    for (let left = count; left > 0; left--) {
      world.run(prng.below(1500));
      moveKeys(world);
      world.run(prng.below(1500));
      const breakLinks = proxy.loseReplies();
      world.run(prng.below(400));
      breakLinks();
      moveKeys(world);
      world.run(prng.below(200));
      const fault = { fromMs: world.loop.now(), untilMs: Infinity };
      this.faults.push(fault);
      const endFault = beginFault(world, prng.pick(cluster.machines));
      world.run(prng.pick([50, 1500, 7000]));
      endFault();
      world.until('ready', 60_000, () => (cluster.ready ? null : 'not ready'));
      fault.untilMs = world.loop.now();
    }
    this.isStopping = true;
    world.until('stopped', 60_000, () => (this.running === 0 ? null : `${this.running} clients are running`));
    assert.equal(cluster.failure, null);
  }
}
