/**
 * A simulated client that sends transactions. Several clients share a few keys in one shard, with these invariants:
 *
 * - Each transaction increments both counters of a pair by one. No client may ever see them differ.
 * - A client watches and reads a register. In one transaction, it then writes the next value and increments a counter.
 *   The register and the counter stay equal only if WATCH detects every change.
 *
 * Every counter is at least the number of acknowledged increments, and at most the number that may have been applied.
 * Lost, partial and repeated transactions are therefore all detected.
 */
import { must, type Prng } from '../../../src/foundation/base/index.js';
import type { ByteStream } from '../../../src/foundation/ports/index.js';
import { TransactionViolation } from '../../../chaos/workloads/workload.js';
import type { Owner } from '../world/loop.js';
import { UnexpectedReply, type ClientWorld } from './clients.js';
import { encodeRequest, RespReplies, type RespReply } from './resp-replies.js';

const PAIR = ['{transactions}a', '{transactions}b'] as const;
const REGISTER = '{transactions}register';
const COUNTER = '{transactions}counter';
/** Longer than a node's request timeout, so that the node's error arrives first. */
const REPLY_TIMEOUT_MS = 4_000;
const AFTER_FAILURE_MS = 120;
/** Errors that guarantee that nothing was applied. `ERR` comes from a cluster version without transactions. */
const DEFINITE =
  /^(TRYAGAIN|CLUSTERDOWN|LOADING|OOM|MISCONF|EXECABORT|ERR '[a-z]+' is not available until) ?/;

/** Whether a key belongs to these clients or to the cross-shard clients (transactions/). */
export function isTransactionKey(key: string): boolean {
  return key.startsWith('{transactions}') || key.startsWith('tx:');
}

/** Increments of one counter by all clients. */
export class Increments {
  acknowledged = 0;
  /** All increments that were sent, minus those that definitely weren't applied. */
  possible = 0;
}

/** What the clients of one run share. */
export class TransactionCounts {
  readonly pair = new Increments();
  readonly watched = new Increments();
  /** The number of transactions that were aborted because a watched key changed. */
  aborted = 0;
}

type Step = 'increment' | 'read' | 'watch' | 'write';

export class SimTransactionClient {
  readonly owner: Owner;
  private stream: ByteStream | null = null;
  private parser = new RespReplies();
  /** Incremented for each connection, so that data from older streams is ignored. */
  private generation = 0;
  private step: Step = 'read';
  /** The number of replies that the current step still needs, and the replies received so far. */
  private missing = 0;
  private replies: RespReply[] = [];
  /** The pair's acknowledged increments when the current step began. */
  private acknowledgedBefore = 0;
  /** The register as it was read under WATCH. */
  private registerValue = 0;
  /** The connection has sent WATCH, and no EXEC since. */
  private isWatching = false;
  private isStopped = false;
  /** True once the final read after `stop` has a reply. */
  private hasReadLast = false;

  constructor(
    private readonly world: ClientWorld,
    private readonly prng: Prng,
    private readonly counts: TransactionCounts,
  ) {
    this.owner = world.loop.owner();
  }

  start(): void {
    this.connect();
  }

  stop(): void {
    this.isStopped = true;
  }

  get idle(): boolean {
    return this.hasReadLast;
  }

  private connect(): void {
    const generation = ++this.generation;
    this.parser = new RespReplies();
    this.stream = this.world.connect(this.owner, this.prng.pick(this.world.addresses), {
      onData: (bytes) => {
        if (generation !== this.generation) return;
        for (const reply of this.parser.push(bytes)) this.onReply(reply);
      },
      onDrain: () => undefined,
      onClose: () => {
        if (generation === this.generation) this.reconnect();
      },
    });
    this.later(0, () => this.next());
  }

  /** Transactions in flight have an unknown outcome, so they still count as possible increments. */
  private reconnect(): void {
    this.generation++;
    this.stream = null;
    this.missing = 0;
    this.isWatching = false;
    this.world.loop.schedule(this.owner, this.prng.between(20, 100), () => this.connect());
  }

  /** Skips `run` if the connection has been replaced by then. */
  private later(delayMs: number, run: () => void): void {
    const { generation } = this;
    this.world.loop.schedule(this.owner, delayMs, () => {
      if (generation === this.generation) run();
    });
  }

  private next(): void {
    if (this.hasReadLast) return;
    const draw = this.isStopped ? 0 : this.prng.unit();
    if (draw < 0.25) this.ask('read', ['MULTI'], ['GET', PAIR[0]], ['GET', PAIR[1]], ['EXEC']);
    else if (draw < 0.6) this.increment();
    else {
      this.isWatching = true;
      this.ask('watch', ['WATCH', REGISTER], ['GET', REGISTER]);
    }
  }

  private increment(): void {
    this.counts.pair.possible++;
    this.ask('increment', ['MULTI'], ['INCR', PAIR[0]], ['INCR', PAIR[1]], ['EXEC']);
  }

  private write(): void {
    this.counts.watched.possible++;
    const value = String(this.registerValue + 1);
    this.ask('write', ['MULTI'], ['SET', REGISTER, value], ['INCR', COUNTER], ['EXEC']);
  }

  private ask(step: Step, ...requests: readonly (readonly string[])[]): void {
    this.step = step;
    this.replies = [];
    this.missing = requests.length;
    this.acknowledgedBefore = this.counts.pair.acknowledged;
    must(this.stream, 'stream').write(Buffer.concat(requests.map((request) => encodeRequest(request))));
    const { replies } = this;
    this.later(REPLY_TIMEOUT_MS, () => {
      if (this.replies !== replies || this.missing === 0) return;
      this.stream?.destroy();
      this.reconnect();
    });
  }

  private onReply(reply: RespReply): void {
    if (this.missing === 0)
      throw new UnexpectedReply(`a transaction client got ${JSON.stringify(reply)} unasked`);
    this.replies.push(reply);
    if (--this.missing > 0) return;
    const isDone = this.step === 'watch' ? this.takeWatched() : this.takeExecuted(reply);
    this.world.loop.note(`transaction ${this.step} ${JSON.stringify(reply)}`);
    if (isDone && this.step === 'watch') return this.write();
    if (this.isStopped && this.step === 'read') this.hasReadLast = isDone || this.isNotServed;
    this.later(isDone ? this.prng.below(this.world.thinkMsMax) : AFTER_FAILURE_MS, () => this.next());
  }

  /** The cluster version has no transactions, and might never be upgraded. */
  private get isNotServed(): boolean {
    return this.replies.some(
      (reply) => reply.kind === 'error' && reply.text.includes(' is not available until '),
    );
  }

  /** Handles the reply to the GET after WATCH. Returns false if either command failed. */
  private takeWatched(): boolean {
    const failed = this.replies.find((reply) => reply.kind === 'error');
    if (failed !== undefined) return this.expectDefinite(failed);
    const value = this.replies[1];
    if (value?.kind !== 'bulk') return this.unexpected(value);
    this.registerValue = Number(value.text ?? 0);
    return true;
  }

  /** Handles the reply to EXEC. Returns false if the transaction failed. */
  private takeExecuted(reply: RespReply): boolean {
    const { step, counts, isWatching } = this;
    this.isWatching = false;
    const increments = step === 'increment' ? counts.pair : counts.watched;
    if (reply.kind === 'error') {
      if (reply.text.startsWith('OUTCOMEUNKNOWN ')) return false;
      if (step !== 'read') increments.possible--;
      return this.expectDefinite(reply);
    }
    if (reply.kind !== 'array') return this.unexpected(reply);
    if (reply.items.length === 0 && isWatching) {
      if (step !== 'read') increments.possible--;
      counts.aborted++;
      return step !== 'read';
    }
    const [first, second] = reply.items;
    if (first === undefined || second === undefined) return this.unexpected(reply);
    if (step === 'write') this.checkWritten(second);
    else this.checkPair(first, second);
    if (step !== 'read') increments.acknowledged++;
    return true;
  }

  private checkPair(first: RespReply, second: RespReply): void {
    const { pair } = this.counts;
    const [a, b] = [numberIn(first), numberIn(second)];
    if (a !== b)
      throw new TransactionViolation(`a transaction saw ${a} and ${b} in two counters that are always equal`);
    const least = this.acknowledgedBefore + (this.step === 'increment' ? 1 : 0);
    if (a >= least && a <= pair.possible) return;
    throw new TransactionViolation(`a counter is ${a}, and not between ${least} and ${pair.possible}`);
  }

  private checkWritten(counter: RespReply): void {
    const count = numberIn(counter);
    if (count === this.registerValue + 1) return;
    throw new TransactionViolation(
      `a watched register had the value ${this.registerValue} when it was changed ${count} times`,
    );
  }

  private expectDefinite(reply: RespReply): false {
    if (reply.kind !== 'error' || !DEFINITE.test(reply.text)) return this.unexpected(reply);
    return false;
  }

  private unexpected(reply: RespReply | undefined): never {
    throw new UnexpectedReply(`the transaction "${this.step}" was answered by ${JSON.stringify(reply)}`);
  }
}

function numberIn(reply: RespReply): number {
  if (reply.kind === 'int') return reply.value;
  return reply.kind === 'bulk' ? Number(reply.text ?? 0) : NaN;
}
