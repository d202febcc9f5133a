/**
 * A client that runs atomic cross-shard requests, using the Redis protocol or the SDK. The `bank` and `append`
 * workloads share it.
 */
import { QuorateError, type Prng } from '../../src/base/index.js';
import { until } from '../processes/process-cluster.js';
import { ReplyError, type Reply } from './resp-client.js';
import { MAY_BE_APPLIED } from './sdk-calls.js';
import { AFTER_FAILURE_MS, REJECTIONS, rest, type ClientContext, type RespConnection } from './workers.js';

export type Words = readonly [command: string, ...args: (string | number)[]];

/**
 * `fail` means that the request definitely wasn't applied. After a conflict, the client can retry without backing off.
 */
export type Outcome<T> =
  | { readonly status: 'ok'; readonly value: T }
  | { readonly status: 'fail' | 'unknown'; readonly isConflict?: true };

/** Turns the values that a transaction has read into the keys and values to write. */
export type Change = (values: readonly (string | null)[]) => readonly (readonly [string, string])[];

/** There are many clients, because a client blocks while one of its shards is down. */
const CLIENTS = 16;
const PAUSE_MS_MAX = 300;
/** The reply timeout. It is long because each request in a pipeline may wait for a lock. */
const REPLY_MS_MAX = 20_000;
/** The probability that a client switches nodes after a step, so that every node gets to run transactions. */
const RECONNECT_CHANCE = 0.01;

/** Runs a workload's clients until the run ends. `step` returns the outcome of its last request. */
export async function runTransactionClients(
  context: ClientContext,
  prng: Prng,
  step: (client: TransactionClient, prng: Prng) => Promise<Outcome<unknown>>,
): Promise<void> {
  const loop = async (own: Prng): Promise<void> => {
    const client = new TransactionClient(context, own);
    try {
      while (!context.isOver) {
        const outcome = await step(client, own);
        if (own.chance(RECONNECT_CHANCE)) client.close();
        const isHealthy = outcome.status === 'ok' || outcome.isConflict === true;
        await rest(context, isHealthy ? own.below(PAUSE_MS_MAX) : AFTER_FAILURE_MS);
      }
    } finally {
      client.close();
    }
  };
  await Promise.all(Array.from({ length: CLIENTS }, (_, i) => loop(prng.stream(`client ${i}`))));
}

/**
 * Requests that are started together are sent as a pipeline. A request throws if it gets a reply that no fault can
 * explain.
 */
export class TransactionClient {
  private connection: Promise<RespConnection | null> | null = null;

  constructor(
    private readonly context: ClientContext,
    private readonly prng: Prng,
  ) {}

  /** Sends one command. An error that matches `conflict` counts as a conflict. */
  command(words: Words, conflict?: RegExp): Promise<Outcome<Reply>> {
    return this.send([words], conflict);
  }

  async multi(commands: readonly Words[]): Promise<Outcome<Reply[]>> {
    const outcome = await this.send([['MULTI'], ...commands, ['EXEC']]);
    if (outcome.status !== 'ok') return outcome;
    const { value } = outcome;
    if (value === null) return { status: 'fail', isConflict: true };
    if (!Array.isArray(value) || value.some((reply) => reply instanceof ReplyError))
      throw new Error(`EXEC of ${commands.join('; ')}: ${JSON.stringify(value)}`);
    return { status: 'ok', value };
  }

  /**
   * Runs WATCH and MGET, followed by an MSET inside MULTI. Returns the values that were read. It can't be pipelined.
   */
  async watched(keys: readonly string[], change: Change): Promise<Outcome<(string | null)[]>> {
    const watch = await this.command(['WATCH', ...keys]);
    const read = watch.status === 'ok' ? await this.command(['MGET', ...keys]) : watch;
    if (read.status !== 'ok') {
      this.close();
      return { status: 'fail' };
    }
    const value = read.value as (string | null)[];
    const written = await this.multi([['MSET', ...change(value).flat()]]);
    return written.status === 'ok' ? { status: 'ok', value } : written;
  }

  sdkCommand([command, ...args]: Words): Promise<Outcome<Reply>> {
    return outcomeOf(this.context.sdk.call<Reply>(command, ...args));
  }

  /** Runs an SDK transaction. Returns the values that its last attempt read. */
  sdkTransaction(keys: readonly string[], change: Change): Promise<Outcome<(string | null)[]>> {
    return outcomeOf(
      this.context.sdk.transaction(async (transaction) => {
        const values = await Promise.all(
          keys.map(async (key) => (await transaction.get(key, { as: 'string' })) ?? null),
        );
        for (const [key, value] of change(values)) transaction.set(key, value, { as: 'string' });
        return values;
      }),
    );
  }

  close(): void {
    void this.connection?.then((connection) => connection?.close());
    this.connection = null;
  }

  /** Sends the commands as a pipeline, and returns the last command's outcome. */
  private async send(commands: readonly Words[], conflict?: RegExp): Promise<Outcome<Reply>> {
    const { context, prng } = this;
    this.connection ??= context.connectResp(prng.pick(context.addresses())).catch(() => null);
    const connection = await this.connection;
    if (connection === null) {
      this.close();
      return { status: 'fail' };
    }
    const timer = setTimeout(() => connection.close(), REPLY_MS_MAX);
    const replies = await Promise.all(commands.map((words) => connection.call(...words))).catch(() => null);
    clearTimeout(timer);
    if (replies === null) {
      this.close();
      return { status: 'unknown' };
    }
    const reply = replies.at(-1) ?? null;
    if (!(reply instanceof ReplyError)) return { status: 'ok', value: reply };
    if (conflict?.test(reply.text) === true) return { status: 'fail', isConflict: true };
    if (REJECTIONS.test(reply.text)) return { status: 'fail' };
    if (reply.text.startsWith('OUTCOMEUNKNOWN')) return { status: 'unknown' };
    throw new Error(`${commands.map(([name]) => name).join(', ')}: ${reply.text}`);
  }
}

async function outcomeOf<T>(call: Promise<T>): Promise<Outcome<T>> {
  try {
    return { status: 'ok', value: await call };
  } catch (error) {
    if (!QuorateError.is(error)) throw error;
    return { status: MAY_BE_APPLIED.includes(error.code) ? 'unknown' : 'fail' };
  }
}

/** Retries an idempotent request until it is acknowledged. Use it only while the cluster has no faults. */
export async function retryUntilOk<T>(
  context: ClientContext,
  prng: Prng,
  what: string,
  request: (client: TransactionClient) => Promise<Outcome<T>>,
): Promise<T> {
  const client = new TransactionClient(context, prng);
  const values: T[] = [];
  const isDone = async (): Promise<boolean> => {
    const outcome = await request(client);
    if (outcome.status === 'ok') values.push(outcome.value);
    return values.length > 0;
  };
  await until(isDone, what).finally(() => client.close());
  return values[0] as T;
}
