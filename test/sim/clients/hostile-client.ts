/**
 * A simulated client that sends hostile scripts and transactions (hostile-requests.ts), several at a time, and checks that:
 *
 * - a request that must fail does, and leaves nothing behind;
 * - no request sees a part of another one;
 * - no acknowledged increment is lost, and none is applied twice.
 */
import type { Prng } from '../../../src/foundation/base/index.js';
import type { ByteStream } from '../../../src/foundation/ports/index.js';
import { TransactionViolation } from '../../../chaos/workloads/workload.js';
import type { Marks } from '../checks/marks.js';
import type { Owner } from '../world/loop.js';
import { UnexpectedReply, type ClientWorld } from './clients.js';
import { drawRequest, keySet, lastRead, type HostileRequest, type KeySet } from './hostile-requests.js';
import { encodeRequest, RespReplies, type RespReply } from './resp-replies.js';
import { Increments } from './transaction-client.js';

const KEY_SETS = 2;
const CLIENTS_PER_KEY_SET = 2;
const PIPELINED_MAX = 4;
const THINK_MS_MAX = 250;
/** Longer than a node's request timeout. */
const REPLY_TIMEOUT_MS = 4_000;
const RECONNECT_CHANCE = 0.1;
/** Errors that guarantee that nothing was applied. */
const REJECTED = /^(TRYAGAIN|CLUSTERDOWN|LOADING|OOM|MISCONF|EXECABORT|NOSCRIPT) |^ERR Function not found/;

interface SentRequest extends HostileRequest {
  readonly acknowledgedBefore: number;
  missingReplies: number;
}

/** If `spansShards` is true, each key set is spread over two shards. */
export function createHostileClients(
  world: ClientWorld,
  prng: Prng,
  marks: Marks,
  spansShards: boolean,
): SimHostileClient[] {
  return Array.from({ length: KEY_SETS }, (_, set) => {
    const increments = new Increments();
    const keys = keySet(set, spansShards && set === 0);
    return Array.from(
      { length: CLIENTS_PER_KEY_SET },
      (_, i) => new SimHostileClient(world, prng.stream(`${set} ${i}`), marks, keys, increments),
    );
  }).flat();
}

export class SimHostileClient {
  readonly owner: Owner;
  /** True once the final read after `stop` has succeeded. */
  idle = false;
  private isStopped = false;
  private stream: ByteStream | null = null;
  private sent: SentRequest[] = [];
  private cancelTimer = (): void => undefined;

  constructor(
    private readonly world: ClientWorld,
    private readonly prng: Prng,
    private readonly marks: Marks,
    private readonly keys: KeySet,
    private readonly increments: Increments,
  ) {
    this.owner = world.loop.owner();
  }

  start(): void {
    const { world } = this;
    const parser = new RespReplies();
    let isSelected = false;
    const stream = world.connect(this.owner, this.prng.pick(world.addresses), {
      onData: (bytes) => {
        for (const reply of parser.push(bytes)) {
          if (this.stream !== stream) return;
          if (isSelected) this.onReply(reply);
          else if ((isSelected = reply.kind === 'status')) this.send();
          else this.reconnect();
        }
      },
      onDrain: () => undefined,
      onClose: () => {
        if (this.stream === stream) this.reconnect();
      },
    });
    this.stream = stream;
    stream.write(encodeRequest(['SELECT', String(this.keys.database)]));
    this.setTimer(REPLY_TIMEOUT_MS, () => this.reconnect());
  }

  stop(): void {
    this.isStopped = true;
  }

  /** Increments that got no reply may still be applied. */
  private reconnect(): void {
    const { stream } = this;
    this.stream = null;
    this.sent = [];
    stream?.destroy();
    if (!this.idle) this.setTimer(this.prng.between(20, 100), () => this.start());
  }

  private setTimer(delayMs: number, run: () => void): void {
    this.cancelTimer();
    this.cancelTimer = this.world.loop.schedule(this.owner, delayMs, run);
  }

  private send(): void {
    const { prng, keys, increments } = this;
    if (this.idle) return;
    const requests = this.isStopped
      ? [lastRead(keys)]
      : Array.from({ length: prng.between(1, PIPELINED_MAX) }, () => drawRequest(prng, keys));
    for (const request of requests) {
      if (request.expected === 'increment') increments.possible++;
      const missingReplies = request.commands.length;
      this.sent.push({ ...request, acknowledgedBefore: increments.acknowledged, missingReplies });
      this.stream?.write(Buffer.concat(request.commands.map(encodeRequest)));
    }
    this.setTimer(REPLY_TIMEOUT_MS, () => this.reconnect());
  }

  private onReply(reply: RespReply): void {
    const { prng, sent } = this;
    const [request] = sent;
    if (request === undefined) throw new UnexpectedReply(`no request for ${JSON.stringify(reply)}`);
    if (--request.missingReplies > 0) return;
    sent.shift();
    this.world.loop.note(`hostile ${request.name} ${reply.kind}`);
    if (reply.kind === 'error') this.checkError(request, reply.text);
    else this.checkResult(request, reply);
    if (sent.length > 0) return;
    if (prng.chance(RECONNECT_CHANCE)) this.reconnect();
    else this.setTimer(prng.below(THINK_MS_MAX), () => this.send());
  }

  private checkError({ name, expected }: SentRequest, text: string): void {
    if (text.includes('exceeded its work budget')) this.marks.hit('work_budget_exceeded');
    if (text.includes('exceeded its memory budget')) this.marks.hit('memory_budget_exceeded');
    if (text.includes('busy with long scripts')) this.marks.hit('shard_busy');
    if (text.includes('no longer has the script')) this.marks.hit('script_dropped');
    if (text.startsWith('OUTCOMEUNKNOWN ')) return;
    if (REJECTED.test(text)) {
      if (expected === 'increment') this.increments.possible--;
    } else if (typeof expected === 'string' || !expected.test(text)) {
      throw new UnexpectedReply(`"${name}" was answered by ${text}`);
    }
  }

  private checkResult({ name, expected, acknowledgedBefore }: SentRequest, reply: RespReply): void {
    const fail = (what: string): never => {
      throw new TransactionViolation(`"${name}" ${what}: ${JSON.stringify(reply).slice(0, 600)}`);
    };
    if (typeof expected !== 'string') return fail('did not fail');
    if (reply.kind !== 'array') return fail('has an unexpected reply');
    const numbers = reply.items.map(numberIn);
    const [first = NaN] = numbers;
    const [second, bitCount, poison] = numbers.slice(-3);
    if (bitCount !== 0 || poison !== 0) fail('saw a write of a request that failed');
    if (first !== second) fail('saw different values in two counters that are always equal');
    const least = acknowledgedBefore + (expected === 'increment' ? 1 : 0);
    const { possible } = this.increments;
    if (first < least || first > possible) fail(`saw a counter that is not between ${least} and ${possible}`);
    if (expected === 'increment') this.increments.acknowledged++;
    this.idle ||= name === 'last read';
  }
}

function numberIn(reply: RespReply): number {
  if (reply.kind === 'int') return reply.value;
  return reply.kind === 'bulk' ? Number(reply.text ?? 0) : NaN;
}
