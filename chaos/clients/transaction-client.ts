/** Runs the workloads in chaos/workloads over real sockets, using the Redis protocol and the SDK. */
import { QuorateError, type Prng } from '../../src/foundation/base/index.js';
import type { CacheClient } from '../../src/client/index.js';
import { until } from '../processes/process-cluster.js';
import {
  isSdkRequest,
  outcomeOf,
  type Outcome,
  type RespRequest,
  type Round,
  type SdkRequest,
} from '../workloads/workload.js';
import type { Reply } from './resp-client.js';
import { MAY_BE_APPLIED } from './sdk-calls.js';
import { AFTER_FAILURE_MS, REJECTIONS, rest, type ClientContext, type RespConnection } from './workers.js';

/** There are many clients, because a client blocks while one of its shards is down. */
const CLIENTS = 16;
const PAUSE_MS_MAX = 400;
/** The reply timeout. It is long because each request in a pipeline may wait for a lock. */
const REPLY_MS_MAX = 20_000;
/** The probability that a client switches nodes after a round, so that every node gets to run transactions. */
const RECONNECT_CHANCE = 0.01;

/** Runs a workload's clients until the run ends. Throws if a request gets a reply that no fault can explain. */
export async function runTransactionClients(
  context: ClientContext,
  prng: Prng,
  roundOf: (prng: Prng) => Round<unknown>,
  clients = CLIENTS,
): Promise<void> {
  const loop = async (own: Prng): Promise<void> => {
    const client = new TransactionClient(context, own);
    try {
      while (!context.isOver) {
        const { hasFailed } = await client.play(roundOf(own));
        if (own.chance(RECONNECT_CHANCE)) client.close();
        await rest(context, hasFailed ? AFTER_FAILURE_MS : own.below(PAUSE_MS_MAX));
      }
    } finally {
      client.close();
    }
  };
  await Promise.all(Array.from({ length: clients }, (_, i) => loop(prng.stream(`client ${i}`))));
}

/** Repeats an idempotent round until it returns true. Use it only while the cluster has no faults. */
export async function retryUntilOk(
  context: ClientContext,
  prng: Prng,
  what: string,
  roundOf: () => Round<boolean>,
): Promise<void> {
  const client = new TransactionClient(context, prng);
  await until(async () => (await client.play(roundOf())).result, what).finally(() => client.close());
}

class TransactionClient {
  private connection: RespConnection | null = null;

  constructor(
    private readonly context: ClientContext,
    private readonly prng: Prng,
  ) {}

  /** Returns the round's result, and whether any of its requests wasn't acknowledged. */
  async play<T>(round: Round<T>): Promise<{ readonly result: T; readonly hasFailed: boolean }> {
    const { context, prng } = this;
    // Never reconnect within a round, because its WATCH would be gone.
    this.connection ??= await context.connectResp(prng.pick(context.addresses())).catch(() => null);
    let hasFailed = false;
    let step = round.next([]);
    while (step.done !== true) {
      const outcomes = await Promise.all(
        step.value.map((request) => (isSdkRequest(request) ? this.sendSdk(request) : this.sendResp(request))),
      );
      hasFailed ||= outcomes.some(({ status }) => status !== 'ok');
      step = round.next(outcomes);
    }
    return { result: step.value, hasFailed };
  }

  close(): void {
    this.connection?.close();
    this.connection = null;
  }

  /** Writes the request before it returns, so requests that are started together form a pipeline. */
  private async sendResp(request: RespRequest): Promise<Outcome> {
    const { connection, context } = this;
    if (connection === null) return { status: 'fail', atNs: context.nowNs() };
    const timer = setTimeout(() => connection.close(), REPLY_MS_MAX);
    const replies = await Promise.all(request.map((words) => connection.call(...words))).catch(() => null);
    clearTimeout(timer);
    if (replies !== null) return outcomeOf(request, replies.at(-1) ?? null, context.nowNs(), REJECTIONS);
    this.close();
    return { status: 'unknown', atNs: context.nowNs() };
  }

  private async sendSdk(request: SdkRequest): Promise<Outcome> {
    const { sdk, nowNs } = this.context;
    try {
      return { status: 'ok', reply: await callSdk(sdk, request), atNs: nowNs() };
    } catch (error) {
      if (!QuorateError.is(error)) throw error;
      return { status: MAY_BE_APPLIED.includes(error.code) ? 'unknown' : 'fail', atNs: nowNs() };
    }
  }
}

function callSdk(sdk: CacheClient, request: SdkRequest): Promise<Reply> {
  if (request.sdk === 'call') return sdk.call<Reply>(...(request.command as [string, ...string[]]));
  return sdk.transaction(async (transaction) => {
    const values = await Promise.all(
      request.keys.map(async (key) => (await transaction.get(key, { as: 'string' })) ?? null),
    );
    for (const [key, value] of request.change(values)) transaction.set(key, value, { as: 'string' });
    return values;
  });
}
