/**
 * Clients of a chaos run, on real sockets: each a closed loop that asks, waits and records what it was told. Redis clients
 * go to any node and change it when it is lost; SDK clients share one connection to the cluster.
 */
import { setTimeout as sleep } from 'node:timers/promises';

import type { Prng } from '../../src/base/index.js';
import type { CacheClient } from '../../src/client/index.js';
import { asScript, valueInError } from './scripted-requests.js';
import type { History, HistoryValue } from '../history/history-record.js';
import { ReplyError, type RespClient, type Reply } from './resp-client.js';
import { askSdk } from './sdk-calls.js';
import { drawConsistency } from './read-consistency.js';
import { toldValue } from './values.js';
import { draw, twinOf, workloadOf, type Answer, type Asked, type ClientWorkload } from './workloads.js';

const REPLY_MS_MAX = 6_000;
const PAUSE_MS_MAX = 50;
/** Many that try again at once keep nodes that start from getting ready. */
export const AFTER_FAILURE_MS = 300;

export type RespConnection = Pick<RespClient, 'call' | 'close'>;

/** What all clients of a run share. */
export interface Floor {
  readonly history: History;
  /** RESP addresses of all nodes. */
  readonly addresses: () => readonly string[];
  readonly connectResp: (address: string) => Promise<RespConnection>;
  readonly sdk: CacheClient;
  /** Since the start of the run. */
  readonly nowNs: () => number;
  isOver: boolean;
}

/** Asks, and records what was asked and told. The client's number is not to be used again after an unknown outcome. */
export async function record(
  { history, nowNs }: Floor,
  client: number,
  asked: Asked,
  ask: (asked: Asked) => Promise<Answer>,
): Promise<Answer> {
  const operation = {
    client,
    op: asked.op,
    key: asked.key,
    value: asked.value ?? null,
    expected: null,
    ttlMs: asked.ttlMs ?? 0,
    callNs: nowNs(),
    // One at a time for each client: time orders them.
    connection: client,
    position: 0,
    order: 'none',
    expectedVersion: asked.expectedVersion,
    staleMs: asked.maxStalenessMs,
  } as const;
  history.begin(operation);
  const told = await ask(asked);
  history.end(operation, told.status, told.output, nowNs(), told.version);
  return told;
}

/** What one client asks for. */
export interface Duty {
  readonly workloads: readonly ClientWorkload[];
  /** Between an answer and the next request. */
  readonly pauseMsMax: number;
}

/** What all clients but a few share. */
export function usualDuty(workloads: readonly ClientWorkload[]): Duty {
  return { workloads: workloads.filter((name) => name !== 'large'), pauseMsMax: PAUSE_MS_MAX };
}

/** Transactions are played through Redis' protocol. */
export function sdkDuty(workloads: readonly ClientWorkload[]): Duty {
  return usualDuty(workloads.filter((name) => name !== 'transaction'));
}

/** Seldom: a large value takes as much as hundreds of small ones. */
export const LARGE_DUTY: Duty = { workloads: ['large'], pauseMsMax: 3_000 };
/** Nobody rests for longer without a look at whether the run is over. */
const REST_MS_MAX = 100;

/** Ends early when the run is over. */
export async function rest(floor: Floor, durationMs: number): Promise<void> {
  const endMs = performance.now() + durationMs;
  for (let leftMs = durationMs; leftMs > 0 && !floor.isOver; leftMs = endMs - performance.now())
    await sleep(Math.min(leftMs, REST_MS_MAX));
}

export abstract class Worker {
  private client: number;
  private count = 0;
  protected readonly versions = new Map<string, number>();

  constructor(
    protected readonly floor: Floor,
    protected readonly prng: Prng,
    private readonly duty: Duty,
  ) {
    this.client = floor.history.freshClient();
  }

  async run(): Promise<void> {
    const { floor, prng } = this;
    const { workloads, pauseMsMax } = this.duty;
    while (!floor.isOver) {
      const asked = draw(prng.pick(workloads), {
        prng,
        nowMs: floor.nowNs() / 1e6,
        unique: () => `${this.client}.${++this.count}`,
        versionOf: (key) => this.versions.get(key),
      });
      const ask = (what: Asked): Promise<Answer> => this.ask(what);
      const { status, version } = await record(floor, this.client, this.refine(asked), ask);
      if (version !== undefined) this.versions.set(asked.key, version);
      if (status === 'unknown') this.client = floor.history.freshClient();
      await rest(floor, status === 'ok' ? prng.below(pauseMsMax) : AFTER_FAILURE_MS);
    }
    this.close();
  }

  protected close(): void {}

  /** What was drawn, with what only this kind of client can ask for. */
  protected refine(asked: Asked): Asked {
    return asked;
  }

  protected abstract ask(asked: Asked): Promise<Answer>;
}

/** Through the SDK: writes in sessions, changes that depend on a version, and reads of every consistency. */
export class SdkWorker extends Worker {
  protected override refine(asked: Asked): Asked {
    return asked.op === 'get' ? { ...asked, ...drawConsistency(this.prng) } : asked;
  }

  protected ask(asked: Asked): Promise<Answer> {
    return askSdk(this.floor.sdk, asked);
  }
}

/** No reply: the connection broke, or nothing came in time. */
const LOST = Symbol('lost');

/** Definite refusals: certainly never appended. A value may be too large for the memory that its shard has so far. */
export const REFUSALS = /^(EXECABORT|TRYAGAIN|CLUSTERDOWN|MISCONF|OOM|LOADING|ERR the command is too large)/;

/** Commands that are sent as a script. */
const SCRIPT_CHANCE = 0.15;

/** Over Redis' protocol, at one node until that is lost. */
export class RespWorker extends Worker {
  private connection: RespConnection | null = null;

  protected async ask(asked: Asked): Promise<Answer> {
    try {
      this.connection ??= await this.floor.connectResp(this.prng.pick(this.floor.addresses()));
    } catch {
      return { status: 'fail', output: null };
    }
    const lost: Answer = { status: asked.op === 'get' ? 'fail' : 'unknown', output: null };
    const isScript = this.prng.chance(SCRIPT_CHANCE);
    const answer = callFor(this.connection, asked, isScript).catch((): typeof LOST => LOST);
    const reply = await Promise.race([answer, sleep<typeof LOST>(REPLY_MS_MAX, LOST, { ref: false })]);
    if (reply === LOST) {
      this.close();
      return lost;
    }
    if (reply instanceof ReplyError) {
      if (REFUSALS.test(reply.text)) return { status: 'fail', output: null };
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

/** Sends the request; the reply to a transaction is an array with those for both keys of the pair. */
function callFor(connection: RespConnection, asked: Asked, isScript: boolean): Promise<Reply> {
  if (workloadOf(asked.key) !== 'transaction') {
    const words = wordsOf(asked);
    // A scripted read returns its value in an error, and error messages are cut at 64 KiB.
    const op = asked.op === 'get' && workloadOf(asked.key) === 'large' ? 'plain' : asked.op;
    return connection.call(...(isScript ? asScript(op, words) : words));
  }
  const twin = { ...asked, key: twinOf(asked.key) };
  const replies = [['MULTI'], wordsOf(asked), wordsOf(twin), ['EXEC']].map((words) =>
    connection.call(...words),
  );
  return Promise.all(replies).then((all) => all[3] as Reply);
}

/** Versions are never told over Redis' protocol, so that nothing here compares them. */
function wordsOf({ op, key, value, text = String(value), ttlMs }: Asked): (string | number)[] {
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
      throw new Error(`${op} is not asked for over Redis' protocol`);
  }
}

function outputOf({ op }: Asked, reply: Reply): HistoryValue {
  if (op === 'put') return null;
  if (op === 'put_if_absent') return reply === null ? 0 : 1;
  if (typeof reply === 'string') return toldValue(reply);
  return typeof reply === 'number' ? reply : null;
}
