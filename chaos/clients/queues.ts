/**
 * The `queue` workload. Producers push unique jobs to lists, and consumers pop them with blocking commands, using the
 * Redis protocol. There are three kinds of queue, one for each guarantee that chaos/verdict/check-queues.ts checks.
 *
 * A consumer never closes a connection with a command in flight, so it reads every reply that a node has written.
 */
import { setTimeout as sleep } from 'node:timers/promises';

import type { Prng } from '../../src/foundation/base/index.js';
import type { HistoryStatus } from '../history/history-record.js';
import { slotOf } from '../slot-ranges.js';
import { missingJobs, QUEUE_KINDS, type QueueFindings, type QueueKind } from '../verdict/check-queues.js';
import { ReplyError, type Reply } from './resp-client.js';
import { AFTER_FAILURE_MS, REJECTIONS, rest, type ClientContext, type RespConnection } from './workers.js';

/** The prefix rules that the workload needs, keyed by setting name. */
export const QUEUE_RULES = { 'rule:queue:*': 'evict=never', 'rule:queue:redelivered:*': 'redeliver=true' };

/** Each kind of queue has these two lists, which start in different shards. */
const LISTS = ['a', 'b'] as const;
export const QUEUE_SLOTS = LISTS.map(slotOf);
const PRODUCERS = 2;
const CONSUMERS = 3;
const PUSH_PAUSE_MS_MAX = 100;
/** Consumers pause occasionally, so that they encounter both backlogs and empty lists. */
const CONSUMER_PAUSE = { chance: 0.02, msMax: 2_000 };
const BLOCK_SECONDS = 1;
const PADDING_BYTES_MAX = 400;
/** The reply timeout, which is longer than any fault. */
const REPLY_MS_MAX = 180_000;
/** How long it may take to redeliver the jobs of a failed node. */
const REDELIVERY_MS_MAX = 60_000;
const POLL_MS = 500;
const PAGE_JOBS = 1_000;

const keyOf = (kind: QueueKind, list: string): string => `queue:${kind}:{${list}}`;
/**
 * The list that `BLMOVE` moves a list's jobs to. It is always in the slot of list `a`, so jobs from `b` move across
 * shards.
 */
const destinationOf = (key: string): string => `queue:taken:{a}:${key}`;
/** A job consists of its ID, a space and padding. */
const idOf = (job: Reply | undefined): string => String(job).split(' ', 1)[0] ?? '';

const NOT_SENT = Symbol('not sent');
const DISCONNECTED = Symbol('disconnected');

/** A connection to a random node, which is replaced when it breaks. */
class Client {
  /** The position of the node that it last connected to. */
  node = 0;
  private connection: RespConnection | null = null;

  constructor(
    private readonly context: ClientContext,
    private readonly prng: Prng,
  ) {}

  async call(...words: (string | number)[]): Promise<Reply | typeof NOT_SENT | typeof DISCONNECTED> {
    const { context, prng } = this;
    if (this.connection === null) {
      const addresses = context.addresses();
      this.node = prng.between(1, addresses.length);
      this.connection = await context.connectResp(addresses[this.node - 1] ?? '').catch(() => null);
    }
    if (this.connection === null) return NOT_SENT;
    let isStuck = false;
    const timer = setTimeout(() => {
      isStuck = true;
      this.close();
    }, REPLY_MS_MAX);
    try {
      return await this.connection.call(...words);
    } catch (error) {
      if (isStuck) throw new Error(`${words[0]} on ${words[1]} never got a reply`, { cause: error });
      this.close();
      return DISCONNECTED;
    } finally {
      clearTimeout(timer);
    }
  }

  close(): void {
    this.connection?.close();
    this.connection = null;
  }
}

export class QueueClients {
  private readonly findings: QueueFindings[] = QUEUE_KINDS.map((kind) => ({
    kind,
    pushes: new Map(),
    delivered: [],
    interruptedTakes: [],
    errors: [],
    waiting: [],
    destinations: [],
  }));

  constructor(
    private readonly context: ClientContext,
    private readonly prng: Prng,
  ) {}

  async run(): Promise<void> {
    const clients = this.findings.flatMap((found) =>
      Array.from({ length: PRODUCERS + CONSUMERS }, async (_, i) => {
        const prng = this.prng.stream(`${found.kind} ${i}`);
        const client = new Client(this.context, prng);
        const step = i < PRODUCERS ? this.push.bind(this) : this.take.bind(this);
        try {
          while (!this.context.isOver) await rest(this.context, await step(found, client, prng));
        } finally {
          client.close();
        }
      }),
    );
    await Promise.all(clients);
  }

  /**
   * Reads the jobs that remain in the lists, once the cluster is healthy and the jobs of failed nodes have been
   * requeued.
   */
  async finish(): Promise<readonly QueueFindings[]> {
    const endMs = performance.now() + REDELIVERY_MS_MAX;
    for (const found of this.findings) {
      const keys = LISTS.map((list) => keyOf(found.kind, list));
      for (; ; await sleep(POLL_MS)) {
        found.waiting = (await Promise.all(keys.map((key) => this.read(key)))).flat();
        if (found.kind !== 'redelivered' || missingJobs(found).length === 0 || performance.now() > endMs)
          break;
      }
      if (found.kind === 'moved')
        found.destinations = await Promise.all(keys.map((key) => this.read(destinationOf(key))));
    }
    return this.findings;
  }

  /** Pushes one job. Returns the pause before the next request, in milliseconds. */
  private async push(found: QueueFindings, client: Client, prng: Prng): Promise<number> {
    const id = `${found.kind}-${found.pushes.size}`;
    const list = keyOf(found.kind, prng.pick(LISTS));
    const push = {
      list,
      status: 'unknown' as HistoryStatus,
      callNs: this.context.nowNs(),
      returnNs: Infinity,
      deliveredNs: Infinity,
    };
    found.pushes.set(id, push);
    const job = `${id} ${'x'.repeat(prng.below(PADDING_BYTES_MAX))}`;
    const reply = await client.call('RPUSH', list, job);
    if (typeof reply === 'number') {
      push.status = 'ok';
      push.returnNs = this.context.nowNs();
      return prng.below(PUSH_PAUSE_MS_MAX);
    }
    if (reply === NOT_SENT || (reply instanceof ReplyError && REJECTIONS.test(reply.text)))
      push.status = 'fail';
    else if (reply instanceof ReplyError && !reply.text.startsWith('OUTCOMEUNKNOWN'))
      found.errors.push(`RPUSH: ${reply.text}`);
    return AFTER_FAILURE_MS;
  }

  /** Pops or moves one job. Returns the pause before the next request, in milliseconds. */
  private async take(found: QueueFindings, client: Client, prng: Prng): Promise<number> {
    const keys = LISTS.map((list) => keyOf(found.kind, list));
    const source = prng.pick(keys);
    const words =
      found.kind === 'moved'
        ? ['BLMOVE', source, destinationOf(source), 'LEFT', 'RIGHT']
        : ['BLPOP', ...keys];
    const fromMs = this.context.nowNs() / 1e6;
    const reply = await client.call(...words, BLOCK_SECONDS);
    const returnNs = this.context.nowNs();
    if (reply === DISCONNECTED)
      found.interruptedTakes.push({ node: client.node, fromMs, untilMs: returnNs / 1e6 });
    if (reply instanceof ReplyError) found.errors.push(`${words[0]}: ${reply.text}`);
    if (typeof reply === 'symbol' || reply instanceof ReplyError) return AFTER_FAILURE_MS;
    if (reply !== null) {
      const id = idOf(Array.isArray(reply) ? reply[1] : reply);
      found.delivered.push(id);
      const push = found.pushes.get(id);
      if (push !== undefined) push.deliveredNs = Math.min(push.deliveredNs, returnNs);
    }
    return prng.chance(CONSUMER_PAUSE.chance) ? prng.below(CONSUMER_PAUSE.msMax) : 0;
  }

  private async read(key: string): Promise<string[]> {
    const connection = await this.context.connectResp(this.prng.pick(this.context.addresses()));
    const ids: string[] = [];
    try {
      for (;;) {
        const page = await connection.call('LRANGE', key, ids.length, ids.length + PAGE_JOBS - 1);
        if (!Array.isArray(page)) throw new Error(`LRANGE ${key}: ${JSON.stringify(page)}`);
        ids.push(...page.map(idOf));
        if (page.length < PAGE_JOBS) return ids;
      }
    } finally {
      connection.close();
    }
  }
}
