/**
 * A simulated RESP client that runs a workload in rounds. A round is a generator that yields a pipeline of requests and
 * receives their replies. The client handles connections and timeouts, and classifies errors as definite failures or
 * unknown outcomes.
 */
import type { Prng } from '../../../src/base/index.js';
import type { ByteStream } from '../../../src/ports/index.js';
import { nowNs, UnexpectedReply, type ClientWorld } from '../clients/clients.js';
import { encodeRequest, RespReplies, type RespReply } from '../clients/resp-replies.js';
import type { Owner } from '../world/loop.js';

export type Command = readonly string[];
/** Only the reply to a request's last command counts. */
export type Request = readonly Command[];

export type Reply =
  | { readonly status: 'ok'; readonly reply: RespReply; readonly atNs: number }
  | { readonly status: 'fail' | 'unknown'; readonly reply?: undefined; readonly atNs: number };

export type Round<Result = void> = Generator<readonly Request[], Result, readonly Reply[]>;

/** A workload is shared by all clients that run it. */
export interface Workload {
  readonly name: string;
  readonly database: number;
  round(prng: Prng): Round;
  /** Reads everything and checks it. Returns false if the read failed. */
  audit(): Round<boolean>;
}

/** Longer than a node's request timeout. */
const REPLY_TIMEOUT_MS = 4_000;
const AFTER_FAILURE_MS = 120;
const RECONNECT_CHANCE = 0.03;
const DEFINITE = /^(TRYAGAIN|CLUSTERDOWN|LOADING|OOM|MISCONF|EXECABORT) /;

export function multi(...commands: Command[]): Request {
  return [['MULTI'], ...commands, ['EXEC']];
}

export function script(text: string, keys: readonly string[], ...args: string[]): Command {
  return ['EVAL', text, String(keys.length), ...keys, ...args];
}

export function itemsOf(reply: RespReply | undefined): readonly RespReply[] {
  if (reply?.kind === 'array' && reply.items.every(({ kind }) => kind !== 'error')) return reply.items;
  throw new UnexpectedReply(`expected an array without errors, and got ${JSON.stringify(reply)}`);
}

/** A RENAME that fails because its source doesn't exist counts as a normal reply. */
export function replyOf(request: Request, reply: RespReply, atNs: number): Reply {
  if (reply.kind !== 'error' || reply.text === 'ERR no such key') return { status: 'ok', reply, atNs };
  if (reply.text.startsWith('OUTCOMEUNKNOWN ')) return { status: 'unknown', atNs };
  if (DEFINITE.test(reply.text)) return { status: 'fail', atNs };
  const text = request.map((command) => command.join(' ')).join('; ');
  throw new UnexpectedReply(`"${text.slice(0, 300)}" was answered by ${reply.text}`);
}

export class SimWorkloadClient {
  readonly owner: Owner;
  /** True once the audit after `stop` has succeeded. */
  idle = false;
  acknowledged = 0;
  private isStopped = false;
  private stream: ByteStream | null = null;
  private cancelTimer = (): void => undefined;
  /** Null until SELECT has a reply, and between rounds. */
  private round: Round<boolean | void> | null = null;
  private requests: readonly Request[] = [];
  private replies: Reply[] = [];
  private repliesToSkip = 0;

  constructor(
    private readonly world: ClientWorld,
    private readonly prng: Prng,
    private readonly workload: Workload,
  ) {
    this.owner = world.loop.owner();
  }

  start(): void {
    const parser = new RespReplies();
    const stream = this.world.connect(this.owner, this.prng.pick(this.world.addresses), {
      onData: (bytes) => {
        for (const reply of parser.push(bytes)) if (this.stream === stream) this.onReply(reply);
      },
      onDrain: () => undefined,
      onClose: () => {
        if (this.stream === stream) this.reconnect();
      },
    });
    this.stream = stream;
    stream.write(encodeRequest(['SELECT', String(this.workload.database)]));
    this.setTimer(REPLY_TIMEOUT_MS, () => this.reconnect());
  }

  stop(): void {
    this.isStopped = true;
  }

  private setTimer(delayMs: number, run: () => void): void {
    this.cancelTimer();
    this.cancelTimer = this.world.loop.schedule(this.owner, delayMs, run);
  }

  private reconnect(): void {
    const { stream, round, replies } = this;
    this.stream = this.round = null;
    stream?.destroy();
    const atNs = nowNs(this.world.loop);
    let step = round?.next(this.requests.map((_, i) => replies[i] ?? { status: 'unknown', atNs }));
    // The rest of the round isn't sent, because its WATCH is gone.
    while (step?.done === false) step = round?.next(step.value.map(() => ({ status: 'fail', atNs })));
    if (!this.idle) this.setTimer(this.prng.between(20, 100), () => this.start());
  }

  private beginRound(): void {
    if (this.idle) return;
    this.round = this.isStopped ? this.workload.audit() : this.workload.round(this.prng);
    this.advance(this.round, []);
  }

  private advance(round: Round<boolean | void>, replies: readonly Reply[]): void {
    const { prng } = this;
    const step = round.next(replies);
    if (step.done === true) {
      this.round = null;
      this.idle = step.value === true;
      const hasFailed = replies.some(({ status }) => status !== 'ok');
      const pauseMs = hasFailed ? AFTER_FAILURE_MS : prng.below(2 * this.world.thinkMsMax);
      return this.setTimer(pauseMs, () =>
        prng.chance(RECONNECT_CHANCE) ? this.reconnect() : this.beginRound(),
      );
    }
    this.requests = step.value;
    this.replies = [];
    this.repliesToSkip = step.value[0]!.length - 1;
    this.stream?.write(Buffer.concat(step.value.flat().map(encodeRequest)));
    this.setTimer(REPLY_TIMEOUT_MS, () => this.reconnect());
  }

  private onReply(reply: RespReply): void {
    const { round, requests, replies, world } = this;
    if (round === null) return reply.kind === 'status' ? this.beginRound() : this.reconnect();
    if (this.repliesToSkip-- > 0) return;
    const response = replyOf(requests[replies.length]!, reply, nowNs(world.loop));
    world.loop.note(`${this.workload.name} ${response.status}`);
    if (response.status === 'ok') this.acknowledged++;
    const next = requests[replies.push(response)];
    if (next === undefined) this.advance(round, replies);
    else this.repliesToSkip = next.length - 1;
  }
}
