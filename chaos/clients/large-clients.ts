/**
 * The clients that `--values` adds to the `large` workload. They overwrite and read the same few keys through every
 * interface, in the ways that make a node hold a buffer for long or release it early. Every byte that they receive is
 * compared (large-values.ts), and their operations are part of the history.
 */
import { QuorateError, type Prng } from '../../src/foundation/base/index.js';
import type { HistoryStatus } from '../history/history-record.js';
import {
  drawRange,
  drawSize,
  IDENTIFYING_BYTES,
  KEY_GROUPS,
  LargeValues,
  WHOLE,
  type ByteRange,
  type ComparedRead,
  type ReadWay,
  type Received,
} from './large-values.js';
import { ReplyError, type Reply, type RespClient } from './resp-client.js';
import { MAY_BE_APPLIED } from './sdk-calls.js';
import { largeValue } from './values.js';
import { operationOf, record, REJECTIONS, REPLY_MS_MAX, rest, type ClientContext } from './workers.js';

const KEYS = KEY_GROUPS.flat();
const PAUSE_MS_MAX = 800;
/** The slow and the quitting reader request many values at once, so they pause for longer. */
const LONG_PAUSE_MS_MAX = 4_000;
const WRITE_CHANCE = 0.4;
const TOGETHER_MAX = 5;
/** The replies to this many reads often exceed what the sockets hold, so the node has to keep the rest. */
const BACKLOG_READS = 16;
/** How long the slow and the quitting reader wait before they read anything. */
const STALL_MS_MAX = 1_500;
/** The slow reader pauses for this long after each piece that it gets from the socket. */
const SLOW_PIECE_MS = 5;
const SLOW_REPLY_MS_MAX = 3 * REPLY_MS_MAX;
/** The statuses with which the HTTP API rejects a request that had no effect. */
const HTTP_REJECTIONS = [413, 429, 503, 507];
const HTTP_UNKNOWN = 500;

/** How the clients reach the cluster. */
export interface LargeTargets {
  readonly connectNode: (address: string) => Promise<RespClient>;
  readonly connectProxy: () => Promise<RespClient>;
  readonly httpAddresses: () => readonly string[];
  readonly httpHeaders: Readonly<Record<string, string>>;
}

/** For each key of a read, what was received, or null if it is missing. */
type Found = readonly (Received | null)[];
/** The read failed, or the client gave up on it on purpose. */
type NotFound = 'failed' | 'abandoned';

export class LargeClients {
  readonly reads: ComparedRead[] = [];
  private readonly values = new LargeValues();
  /** The number of acknowledged writes to each key. */
  private readonly acknowledged = new Map<string, number>();

  constructor(
    private readonly context: ClientContext,
    private readonly prng: Prng,
    private readonly targets: LargeTargets,
  ) {}

  /** Returns one promise for each client. */
  run(): Promise<void>[] {
    const { context, targets } = this;
    const toNode = (prng: Prng): Promise<RespClient> => targets.connectNode(prng.pick(context.addresses()));
    const direct = (client: RespClient, prng: Prng): Promise<unknown> => this.useRedis(client, prng);
    return [
      this.repeatOn('redis 1', PAUSE_MS_MAX, toNode, direct),
      this.repeatOn('redis 2', PAUSE_MS_MAX, toNode, direct),
      this.repeatOn('redis 3', PAUSE_MS_MAX, toNode, direct),
      this.repeatOn('proxy', PAUSE_MS_MAX, targets.connectProxy, (...on) => this.useRedis(...on, 'proxy')),
      this.repeatOn('slow', LONG_PAUSE_MS_MAX, toNodeOrProxy, (...on) => this.readSlowly(...on)),
      this.repeatOn('quitting', LONG_PAUSE_MS_MAX, toNodeOrProxy, (...on) => this.quit(...on)),
      this.repeat('sdk', PAUSE_MS_MAX, (prng) => this.useSdk(prng)),
      this.repeat('http', PAUSE_MS_MAX, (prng) => this.useHttp(prng)),
    ];

    function toNodeOrProxy(prng: Prng): Promise<RespClient> {
      return prng.chance(0.25) ? targets.connectProxy() : toNode(prng);
    }
  }

  private async repeat(
    name: string,
    pauseMsMax: number,
    step: (prng: Prng) => Promise<unknown>,
  ): Promise<void> {
    const prng = this.prng.stream(name);
    while (!this.context.isOver) {
      await step(prng);
      await rest(this.context, prng.below(pauseMsMax));
    }
  }

  /** Keeps a connection until it is closed. A step may close it, and a step that gets no reply always does. */
  private async repeatOn(
    name: string,
    pauseMsMax: number,
    connect: (prng: Prng) => Promise<RespClient>,
    step: (client: RespClient, prng: Prng) => Promise<unknown>,
  ): Promise<void> {
    const open: { client: RespClient | null } = { client: null };
    await this.repeat(name, pauseMsMax, async (prng) => {
      if (open.client?.socket.destroyed !== false) open.client = await connect(prng).catch(() => null);
      if (open.client !== null) await step(open.client, prng);
    }).finally(() => open.client?.close());
  }

  private useRedis(client: RespClient, prng: Prng, way?: ReadWay): Promise<unknown> {
    const key = prng.pick(KEYS);
    const set = (): Promise<void> => this.write(key, prng, (text) => setOn(client, key, text));
    const get = (own: ReadWay, of: string): Promise<void> =>
      this.read(way ?? own, [of], WHOLE, () => getOn(client, of));
    const steps: readonly (() => Promise<unknown>)[] = [
      () => get('GET', key),
      // The first read's reply must keep the value that the write replaces.
      () =>
        Promise.all([
          get('pipeline', key),
          set(),
          ...[key, ...drawKeys(prng)].map((of) => get('pipeline', of)),
        ]),
      () => {
        const keys = drawKeys(prng);
        return this.read(way ?? 'MGET', keys, WHOLE, () => readOn(client, ['MGET', ...keys]));
      },
      () => {
        const range = drawRange(prng);
        return this.read(way ?? 'GETRANGE', [key], range, () => readOn(client, ['GETRANGE', key, ...range]));
      },
    ];
    return closeIfLate(client, REPLY_MS_MAX, prng.chance(WRITE_CHANCE) ? set() : prng.pick(steps)());
  }

  /** Uses each connection once, because a socket's buffer grows as it is used. */
  private async readSlowly(client: RespClient, prng: Prng): Promise<void> {
    const { socket } = client;
    const stall = (durationMs: number): void => {
      socket.pause();
      setTimeout(() => socket.resume(), durationMs);
    };
    stall(prng.below(STALL_MS_MAX));
    socket.on('data', () => stall(SLOW_PIECE_MS));
    const reads = drawBacklog(prng).map((key) =>
      this.read('slow reader', [key], WHOLE, () => getOn(client, key)),
    );
    await closeIfLate(client, SLOW_REPLY_MS_MAX, Promise.all(reads)).finally(() => client.close());
  }

  /** Disconnects in the middle of the replies, and of a write that must then never be seen. */
  private async quit(client: RespClient, prng: Prng): Promise<void> {
    const { socket } = client;
    socket.pause();
    const reads = Promise.all(
      drawBacklog(prng).map((key) =>
        this.read('quitting reader', [key], WHOLE, async () => {
          const found = await getOn(client, key);
          return found === 'failed' ? 'abandoned' : found;
        }),
      ),
    );
    const [key, bytes] = [prng.pick(KEYS), drawSize(prng)];
    const start = largeValue('unfinished', prng.below(bytes));
    socket.write(`*3\r\n$3\r\nSET\r\n$${key.length}\r\n${key}\r\n$${bytes}\r\n${start}`);
    let leftBytes = drawSize(prng);
    socket.on('data', ({ length }: Buffer) => {
      leftBytes -= length;
      if (leftBytes <= 0) client.close();
    });
    setTimeout(() => socket.resume(), prng.below(STALL_MS_MAX));
    await closeIfLate(client, REPLY_MS_MAX, reads).finally(() => client.close());
  }

  private useSdk(prng: Prng): Promise<void> {
    const { sdk } = this.context;
    const key = prng.pick(KEYS);
    if (prng.chance(WRITE_CHANCE))
      return this.write(key, prng, (text) =>
        sdk.set(key, Buffer.from(text, 'latin1'), { as: 'bytes' }).then(() => 'ok', statusOfSdkError),
      );
    const read = (keys: readonly string[], meanwhile?: () => Promise<void>): Promise<void> =>
      this.read('SDK', keys, WHOLE, async () => {
        const asked =
          keys.length === 1
            ? sdk.getEntry(keys[0] as string, { as: 'bytes' }).then((entry) => [entry?.value])
            : sdk.getMany(keys, { as: 'bytes' });
        const found = await asked.catch(statusOfSdkError);
        if (!Array.isArray(found)) return 'failed';
        await meanwhile?.();
        return found.map((bytes) => (bytes === undefined ? null : { text: textOf(bytes) }));
      });
    // The bytes belong to the caller, so they must survive the client's next reply.
    return read(prng.chance(0.5) ? [key] : drawKeys(prng), () => read([prng.pick(KEYS)]));
  }

  private useHttp(prng: Prng): Promise<void> {
    const { httpAddresses, httpHeaders } = this.targets;
    const key = prng.pick(KEYS);
    const url = `http://${prng.pick(httpAddresses())}/v1/keys/${encodeURIComponent(key)}`;
    /** Returns null if there was no complete response. */
    const request = async (init: RequestInit, expected: readonly number[]) => {
      const answer = await fetch(url, { ...init, signal: AbortSignal.timeout(REPLY_MS_MAX) })
        .then(async (response) => ({
          status: response.status,
          text: textOf(new Uint8Array(await response.arrayBuffer())),
        }))
        .catch(() => null);
      if (answer !== null && ![...expected, ...HTTP_REJECTIONS, HTTP_UNKNOWN].includes(answer.status))
        throw new Error(`${init.method} of ${key}: status ${answer.status}, ${answer.text.slice(0, 200)}`);
      return answer;
    };
    if (prng.chance(WRITE_CHANCE))
      return this.write(key, prng, async (body) => {
        const answer = await request({ method: 'PUT', headers: httpHeaders, body }, [200]);
        if (answer === null || answer.status === HTTP_UNKNOWN) return 'unknown';
        return answer.status === 200 ? 'ok' : 'fail';
      });
    const range = prng.chance(0.3) ? drawRange(prng) : WHOLE;
    const [first, last] = range;
    const headers =
      range === WHOLE
        ? httpHeaders
        : { ...httpHeaders, range: `bytes=${first < 0 ? first : `${first}-${last}`}` };
    return this.read('HTTP', [key], range, async () => {
      const answer = await request({ method: 'GET', headers }, [200, 206, 404]);
      if (answer?.status === 404) return [null];
      return answer === null || answer.status > 206 ? 'failed' : [{ text: answer.text }];
    });
  }

  /** Calls `send` before it awaits anything, so that a pipeline keeps its order. */
  private async write(
    key: string,
    prng: Prng,
    send: (text: string) => Promise<HistoryStatus>,
  ): Promise<void> {
    const { context, acknowledged } = this;
    const { text, recorded } = this.values.create(key, drawSize(prng));
    const asked = { op: 'put', key, value: recorded } as const;
    const { status } = await record(context, context.history.freshClient(), asked, async () => ({
      status: await send(text),
      output: null,
    }));
    if (status === 'ok') acknowledged.set(key, (acknowledged.get(key) ?? 0) + 1);
  }

  /** Records one operation for each key. An abandoned read isn't recorded, because it would count as an error. */
  private async read(
    way: ReadWay,
    keys: readonly string[],
    range: ByteRange,
    send: () => Promise<Found | NotFound>,
  ): Promise<void> {
    const { history, nowNs } = this.context;
    const writesBefore = keys.map((key) => this.acknowledged.get(key));
    const callNs = nowNs();
    const found = await send();
    const returnNs = nowNs();
    if (found === 'abandoned') return;
    if (found !== 'failed' && found.length !== keys.length)
      throw new Error(`${way} of ${keys.length} keys returned ${found.length} values`);
    for (const [i, key] of keys.entries()) {
      const received = found === 'failed' ? null : (found[i] ?? null);
      const compared = received && this.values.compare(key, range, received);
      const operation = operationOf(history.freshClient(), { op: 'get', key }, callNs);
      history.begin(operation);
      history.end(operation, found === 'failed' ? 'fail' : 'ok', compared?.recorded ?? null, returnNs);
      if (received === null || compared === null) continue;
      this.reads.push({
        way,
        bytes: received.text.length,
        wasOverwritten: this.acknowledged.get(key) !== writesBefore[i],
        problem: compared.problem && `${key}, read at ${Math.round(callNs / 1e6)} ms: ${compared.problem}`,
      });
    }
  }
}

/** Returns keys of one shard, or of several. A key may occur twice. */
function drawKeys(prng: Prng): string[] {
  const keys = prng.chance(0.5) ? prng.pick(KEY_GROUPS) : KEYS;
  return Array.from({ length: prng.between(2, TOGETHER_MAX) }, () => prng.pick(keys));
}

function drawBacklog(prng: Prng): string[] {
  return Array.from({ length: BACKLOG_READS }, () => prng.pick(KEYS));
}

/** Closing the connection ends its requests, and so `work`. */
async function closeIfLate(client: RespClient, limitMs: number, work: Promise<unknown>): Promise<void> {
  const timer = setTimeout(() => client.close(), limitMs);
  await work.finally(() => clearTimeout(timer));
}

async function setOn(client: RespClient, key: string, text: string): Promise<HistoryStatus> {
  const reply = await client.call('SET', key, text).catch(() => undefined);
  if (reply === undefined) return 'unknown';
  if (reply instanceof ReplyError) return statusOfError(reply, `SET of ${key}`);
  if (reply !== 'OK') throw new Error(`SET of ${key}: ${JSON.stringify(reply).slice(0, 200)}`);
  return 'ok';
}

/** If the connection ends in the middle of the reply, returns the part that has arrived. */
async function getOn(client: RespClient, key: string): Promise<Found | 'failed'> {
  let reply: Reply;
  try {
    reply = await client.call('GET', key);
  } catch {
    const part = client.takeUnfinishedString();
    return part !== null && part.text.length >= IDENTIFYING_BYTES ? [part] : 'failed';
  }
  return foundIn(reply, 'GET');
}

async function readOn(client: RespClient, words: readonly (string | number)[]): Promise<Found | 'failed'> {
  const reply = await client.call(...words).catch(() => undefined);
  if (reply === undefined) return 'failed';
  // GETRANGE treats a missing key as an empty string.
  return foundIn(reply === '' ? null : reply, words.join(' '));
}

function foundIn(reply: Reply, what: string): Found | 'failed' {
  if (reply instanceof ReplyError) {
    statusOfError(reply, what);
    return 'failed';
  }
  return (Array.isArray(reply) ? reply : [reply]).map((item) => {
    if (item === null) return null;
    if (typeof item !== 'string') throw new Error(`${what}: ${JSON.stringify(item).slice(0, 200)}`);
    return { text: item };
  });
}

/** Throws if no fault explains the error. */
function statusOfError({ text }: ReplyError, what: string): HistoryStatus {
  if (REJECTIONS.test(text)) return 'fail';
  if (text.startsWith('OUTCOMEUNKNOWN')) return 'unknown';
  throw new Error(`${what}: ${text}`);
}

function statusOfSdkError(error: unknown): HistoryStatus {
  if (!QuorateError.is(error)) throw error;
  return MAY_BE_APPLIED.includes(error.code) ? 'unknown' : 'fail';
}

function textOf(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('latin1');
}
