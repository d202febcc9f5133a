/**
 * The clients of a chaos run, which use real sockets. Each is a closed loop that sends requests, waits, and records
 * the replies. Redis clients connect to any node and switch nodes when the connection is lost. SDK clients share one
 * connection to the cluster, and often make several calls without awaiting them.
 */
import { setTimeout as sleep } from 'node:timers/promises';

import type { Prng } from '../../src/foundation/base/index.js';
import type { CacheClient } from '../../src/client/index.js';
import type { CallOrder } from './call-order.js';
import { asScript, valueInError } from './scripted-requests.js';
import type { History, HistoryValue, OpenOperation } from '../history/history-record.js';
import { ReplyError, type RespClient, type Reply } from './resp-client.js';
import { askSdk } from './sdk-calls.js';
import { drawConsistency } from './read-consistency.js';
import { recordedValue } from './values.js';
import {
  draw,
  isMember,
  twinOf,
  workloadOf,
  type WorkloadResult,
  type ClientRequest,
  type ClientWorkload,
} from './workloads.js';

export const REPLY_MS_MAX = 6_000;
const PAUSE_MS_MAX = 50;
const SDK_BURST_MAX = 4;
/** The probability that a request of a burst uses the key of the request before it. */
const SAME_KEY_CHANCE = 0.6;
/** The probability that a burst pauses for a moment, so that the next request finds the earlier ones already sent. */
const GAP_CHANCE = 0.3;
/**
 * The backoff after a failure. If many clients retried immediately, their load would prevent a restarting node from
 * becoming ready.
 */
export const AFTER_FAILURE_MS = 300;

export type RespConnection = Pick<RespClient, 'call' | 'close'>;

/** The state that all clients of a run share. */
export interface ClientContext {
  readonly history: History;
  /** RESP addresses of all nodes. */
  readonly addresses: () => readonly string[];
  readonly connectResp: (address: string) => Promise<RespConnection>;
  readonly sdk: CacheClient;
  /** The time since the start of the run. */
  readonly nowNs: () => number;
  /** Added to every `rest`. */
  extraPauseMs?: number;
  isOver: boolean;
}

/**
 * Sends a request and records it with its reply. After an unknown outcome, the caller must use a new `client` number.
 */
export async function record(
  { history, nowNs }: ClientContext,
  client: number,
  asked: ClientRequest,
  ask: (asked: ClientRequest, operation: OpenOperation) => Promise<WorkloadResult>,
): Promise<WorkloadResult> {
  const operation = operationOf(client, asked, nowNs());
  history.begin(operation);
  const result = await ask(asked, operation);
  history.end(operation, result.status, result.output, nowNs(), result.version);
  return result;
}

export function operationOf(client: number, asked: ClientRequest, callNs: number): OpenOperation {
  return {
    client,
    op: asked.op,
    key: asked.key,
    value: asked.value ?? null,
    expected: null,
    ttlMs: asked.ttlMs ?? 0,
    callNs,
    // Only real time orders the requests, unless the caller notes a stronger promise in the operation.
    connection: client,
    position: 0,
    order: 'none',
    expectedVersion: asked.expectedVersion,
    staleMs: asked.maxStalenessMs,
  };
}

/** The requests that one client sends. */
export interface RequestMix {
  readonly workloads: readonly ClientWorkload[];
  /** The maximum pause between a reply and the next request. */
  readonly pauseMsMax: number;
  /** The most requests that a client makes before it awaits them. */
  readonly burstMax: number;
}

/** The default request mix for most clients. */
export function defaultMix(workloads: readonly ClientWorkload[]): RequestMix {
  return { workloads: workloads.filter((name) => name !== 'large'), pauseMsMax: PAUSE_MS_MAX, burstMax: 1 };
}

/** The request mix for SDK clients. The `transaction` workload only runs over the Redis protocol. */
export function sdkMix(workloads: readonly ClientWorkload[]): RequestMix {
  return { ...defaultMix(workloads.filter((name) => name !== 'transaction')), burstMax: SDK_BURST_MAX };
}

/** With `--values`, the clients of small values pause for longer, which leaves the CPU to the large ones. */
export function lighter(mix: RequestMix): RequestMix {
  return { ...mix, pauseMsMax: 3 * mix.pauseMsMax };
}

/** These requests are infrequent, because one large value costs as much as hundreds of small values. */
export const LARGE_MIX: RequestMix = { workloads: ['large'], pauseMsMax: 3_000, burstMax: 1 };
/** The longest a client sleeps before checking whether the run has ended. */
const REST_MS_MAX = 100;

/** Returns early if the run ends. */
export async function rest(context: ClientContext, durationMs: number): Promise<void> {
  const totalMs = durationMs + (context.extraPauseMs ?? 0);
  const endMs = performance.now() + totalMs;
  for (let leftMs = totalMs; leftMs > 0 && !context.isOver; leftMs = endMs - performance.now())
    await sleep(Math.min(leftMs, REST_MS_MAX));
}

export abstract class Worker {
  private client: number;
  private count = 0;
  protected readonly versions = new Map<string, number>();

  constructor(
    protected readonly context: ClientContext,
    protected readonly prng: Prng,
    private readonly mix: RequestMix,
  ) {
    this.client = context.history.freshClient();
  }

  async run(): Promise<void> {
    const { context, prng, mix } = this;
    while (!context.isOver) {
      const count = 1 + prng.below(mix.burstMax);
      const results = await this.sendBurst(count);
      if (results[0]?.status === 'unknown') this.client = context.history.freshClient();
      // The pause grows with the burst, so that bursts don't add to the load.
      const isOk = results.every(({ status }) => status === 'ok');
      await rest(context, count * (isOk ? prng.below(mix.pauseMsMax) : AFTER_FAILURE_MS));
    }
    this.close();
  }

  private async sendBurst(count: number): Promise<WorkloadResult[]> {
    const { context, prng } = this;
    let asked = this.drawRequest();
    const results = [this.send(this.client, asked)];
    while (results.length < count) {
      // The race makes a request that throws during the gap fail the run, and not the process.
      if (prng.chance(GAP_CHANCE)) await Promise.race([sleep(1), Promise.all(results)]);
      // A member of the `set` workload must be written only once.
      asked = this.drawRequest(!isMember(asked.key) && prng.chance(SAME_KEY_CHANCE) ? asked.key : undefined);
      results.push(this.send(context.history.freshClient(), asked));
    }
    return Promise.all(results);
  }

  private drawRequest(onKey?: string): ClientRequest {
    const { context, prng } = this;
    const asked = draw(workloadOf(onKey ?? '') ?? prng.pick(this.mix.workloads), {
      prng,
      nowMs: context.nowNs() / 1e6,
      unique: () => `${this.client}.${++this.count}`,
      versionOf: (key) => this.versions.get(onKey ?? key),
    });
    return this.refine({ ...asked, key: onKey ?? asked.key });
  }

  private async send(client: number, asked: ClientRequest): Promise<WorkloadResult> {
    const result = await record(this.context, client, asked, (what, operation) => this.ask(what, operation));
    if (result.version !== undefined) this.versions.set(asked.key, result.version);
    return result;
  }

  protected close(): void {}

  /** Takes a generated request, and adds the options that only this kind of client supports. */
  protected refine(asked: ClientRequest): ClientRequest {
    return asked;
  }

  protected abstract ask(asked: ClientRequest, operation: OpenOperation): Promise<WorkloadResult>;
}

/** An SDK client. It uses session writes, version-conditional writes, and reads at every consistency level. */
export class SdkWorker extends Worker {
  /** All workers of `context.sdk` share `order`, because the SDK orders their calls among each other too. */
  constructor(
    context: ClientContext,
    prng: Prng,
    mix: RequestMix,
    private readonly order: CallOrder,
  ) {
    super(context, prng, mix);
  }

  protected override refine(asked: ClientRequest): ClientRequest {
    return asked.op === 'get' ? { ...asked, ...drawConsistency(this.prng) } : asked;
  }

  protected ask(asked: ClientRequest, operation: OpenOperation): Promise<WorkloadResult> {
    return this.order.track(operation, asked, () => askSdk(this.context.sdk, asked));
  }
}

/** There was no reply, because the connection broke or the request timed out. */
const LOST = Symbol('lost');

/**
 * Errors that guarantee that the command was never appended to the log. "Too large" is expected because a value may
 * exceed its shard's current memory budget.
 */
export const REJECTIONS =
  /^(EXECABORT|TRYAGAIN|CLUSTERDOWN|MISCONF|OOM|LOADING|ERR the command is too large)/;

/** The probability that a command is sent as a script. */
const SCRIPT_CHANCE = 0.15;

/** A Redis protocol client. It stays on one node until the connection is lost. */
export class RespWorker extends Worker {
  private connection: RespConnection | null = null;

  protected async ask(asked: ClientRequest): Promise<WorkloadResult> {
    try {
      this.connection ??= await this.context.connectResp(this.prng.pick(this.context.addresses()));
    } catch {
      return { status: 'fail', output: null };
    }
    const lost: WorkloadResult = { status: asked.op === 'get' ? 'fail' : 'unknown', output: null };
    const isScript = this.prng.chance(SCRIPT_CHANCE);
    const result = callFor(this.connection, asked, isScript).catch((): typeof LOST => LOST);
    const reply = await Promise.race([result, sleep<typeof LOST>(REPLY_MS_MAX, LOST, { ref: false })]);
    if (reply === LOST) {
      this.close();
      return lost;
    }
    if (reply instanceof ReplyError) {
      if (REJECTIONS.test(reply.text)) return { status: 'fail', output: null };
      if (reply.text.startsWith('OUTCOMEUNKNOWN')) return lost;
      const value = valueInError(reply.text);
      if (value !== undefined && asked.op === 'get') return { status: 'ok', output: outputOf(asked, value) };
      throw new Error(`${asked.op} of ${asked.key}: ${reply.text}`);
    }
    const isPair = Array.isArray(reply);
    if (isPair && reply[0] !== reply[1])
      throw new Error(`${asked.key} and its twin are ${reply.join(' and ')}`);
    return { status: 'ok', output: outputOf(asked, isPair ? (reply[0] ?? null) : reply) };
  }

  protected override close(): void {
    this.connection?.close();
    this.connection = null;
  }
}

/** Sends the request. The reply to a transaction is an array with the replies for both keys of the pair. */
function callFor(connection: RespConnection, asked: ClientRequest, isScript: boolean): Promise<Reply> {
  if (workloadOf(asked.key) !== 'transaction') {
    const words = wordsOf(asked);
    // A scripted `get` normally returns its value in an error. Errors are cut at 64 KiB, so large values can't use that
    // script.
    const op = asked.op === 'get' && workloadOf(asked.key) === 'large' ? 'plain' : asked.op;
    return connection.call(...(isScript ? asScript(op, words) : words));
  }
  const twin = { ...asked, key: twinOf(asked.key) };
  const replies = [['MULTI'], wordsOf(asked), wordsOf(twin), ['EXEC']].map((words) =>
    connection.call(...words),
  );
  return Promise.all(replies).then((all) => all[3] as Reply);
}

/** Returns the Redis command for a request. The Redis protocol has no versions, so no command compares them. */
export function wordsOf({ op, key, value, text = String(value), ttlMs }: ClientRequest): (string | number)[] {
  const ending = ttlMs === undefined ? [] : ['PX', ttlMs];
  switch (op) {
    case 'get':
      return ['GET', key];
    case 'incr':
      return ['INCR', key];
    case 'del':
      return ['DEL', key];
    case 'put_if_absent':
      return ['SET', key, text, 'NX', ...ending];
    case 'put':
      return ['SET', key, text, ...ending];
    default:
      throw new Error(`${op} isn't supported by the Redis workers`);
  }
}

export function outputOf({ op }: ClientRequest, reply: Reply): HistoryValue {
  if (op === 'put') return null;
  if (op === 'put_if_absent') return reply === null ? 0 : 1;
  if (typeof reply === 'string') return recordedValue(reply);
  return typeof reply === 'number' ? reply : null;
}
