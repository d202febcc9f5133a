/**
 * A simulated RESP client that runs a workload's rounds (chaos/workloads/workload.ts). It handles connections and
 * timeouts. It has no SDK.
 */
import type { Prng } from '../../../src/foundation/base/index.js';
import type { ByteStream } from '../../../src/foundation/ports/index.js';
import { ReplyError, type Reply } from '../../../chaos/clients/resp-client.js';
import {
  isSdkRequest,
  outcomeOf,
  type Outcome,
  type Request,
  type RespRequest,
  type Round,
  type Workload,
} from '../../../chaos/workloads/workload.js';
import { nowNs, type ClientWorld } from '../clients/clients.js';
import { encodeRequest, RespReplies, type RespReply } from '../clients/resp-replies.js';
import type { Owner } from '../world/loop.js';

/** `parsed` is the reply with its RESP types, if there was one. */
export type SimOutcome = Outcome & { readonly parsed?: RespReply };

export interface SimWorkload extends Workload<SimOutcome> {
  /** Defaults to 0. */
  readonly database?: number;
}

/** Longer than a node's request timeout. */
const REPLY_TIMEOUT_MS = 4_000;
const AFTER_FAILURE_MS = 120;
const RECONNECT_CHANCE = 0.03;
const DEFINITE = /^(TRYAGAIN|CLUSTERDOWN|LOADING|OOM|MISCONF|EXECABORT) /;

export function respRequestOf(request: Request): RespRequest {
  if (isSdkRequest(request)) throw new Error(`a simulated client can't send an SDK ${request.sdk}`);
  return request;
}

export function simOutcomeOf(request: RespRequest, parsed: RespReply, atNs: number): SimOutcome {
  // The parser turns the null array of an aborted transaction into an empty array.
  const isAborted = request.at(-1)?.[0] === 'EXEC' && parsed.kind === 'array' && parsed.items.length === 0;
  return { ...outcomeOf(request, isAborted ? null : plainReply(parsed), atNs, DEFINITE), parsed };
}

function plainReply(reply: RespReply): Reply {
  if (reply.kind === 'array' || reply.kind === 'push') return reply.items.map(plainReply);
  if (reply.kind === 'error') return new ReplyError(reply.text);
  return reply.kind === 'int' ? reply.value : reply.text;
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
  private round: Round<boolean | void, SimOutcome> | null = null;
  private requests: readonly RespRequest[] = [];
  private replies: SimOutcome[] = [];
  private repliesToSkip = 0;

  constructor(
    private readonly world: Pick<ClientWorld, 'loop' | 'addresses' | 'connect' | 'thinkMsMax'>,
    private readonly prng: Prng,
    private readonly workload: SimWorkload,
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
    stream.write(encodeRequest(['SELECT', String(this.workload.database ?? 0)]));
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

  private advance(round: Round<boolean | void, SimOutcome>, replies: readonly SimOutcome[]): void {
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
    this.requests = step.value.map(respRequestOf);
    this.replies = [];
    this.repliesToSkip = this.requests[0]!.length - 1;
    this.stream?.write(Buffer.concat(this.requests.flat().map(encodeRequest)));
    this.setTimer(REPLY_TIMEOUT_MS, () => this.reconnect());
  }

  private onReply(reply: RespReply): void {
    const { round, requests, replies, world } = this;
    if (round === null) return reply.kind === 'status' ? this.beginRound() : this.reconnect();
    if (this.repliesToSkip-- > 0) return;
    const response = simOutcomeOf(requests[replies.length]!, reply, nowNs(world.loop));
    world.loop.note(`${this.workload.name} ${response.status}`);
    if (response.status === 'ok') this.acknowledged++;
    const next = requests[replies.push(response)];
    if (next === undefined) this.advance(round, replies);
    else this.repliesToSkip = next.length - 1;
  }
}
