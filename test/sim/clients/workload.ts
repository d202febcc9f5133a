/**
 * The keys and operations that simulated clients use, and how replies map to history outcomes.
 *
 * There are few keys, and one is hot, so that operations conflict. The keys form three separate ranges: `r*` registers,
 * `n*` counters and `x*` expiring values. Every written value is unique, so a read identifies the write that it saw.
 */
import { slotOfKey, type Prng } from '../../../src/foundation/base/index.js';
import type { HistoryOp, HistoryStatus, HistoryValue } from '../../../chaos/history/history-record.js';
import { asScript, valueInError } from '../../../chaos/clients/scripted-requests.js';
import { slotRanges } from '../../../src/foundation/topology/index.js';
import { uniqueValue } from '../checks/checkers.js';
import type { RespReply } from './resp-replies.js';

export interface Request {
  readonly op: HistoryOp;
  readonly database: number;
  /** The key's name in the history (`nameOf`). `parts` contains the actual key. */
  readonly key: string;
  readonly value: HistoryValue;
  readonly ttlMs: number;
  readonly parts: readonly string[];
}

export interface Outcome {
  readonly status: HistoryStatus;
  readonly output: HistoryValue;
}

export const REGISTERS = ['r0', 'r1', 'r2', 'r3', 'r4', 'r5'] as const;
export const COUNTERS = ['n0', 'n1', 'n2'] as const;
export const EXPIRING = ['x0', 'x1', 'x2', 'x3', 'x4', 'x5'] as const;
export const ALL_KEYS: readonly string[] = [...REGISTERS, ...COUNTERS, ...EXPIRING];
export const HOT = REGISTERS[0];
/** One key in each of 16 equal slot ranges, so that every shard has one if there are at most 16 shards. */
export const PROBES: readonly string[] = slotRanges(16).map(({ firstSlot, lastSlot }) => {
  for (let i = 0; ; i++) {
    const slot = slotOfKey(Buffer.from(`p${i}`));
    if (slot >= firstSlot && slot <= lastSlot) return `p${i}`;
  }
});

/** Values are occasionally padded, so that batches, messages and checkpoints vary in size. */
export const PADDING_BYTES_MAX = 1500;

/** The fraction of requests that are sent as scripts. */
const SCRIPT_CHANCE = 0.15;

/** The fraction of requests that use the same key names in a database other than 0. */
const OTHER_DATABASE_CHANCE = 0.2;
const OTHER_DATABASES = [1, 15] as const;

/** The history's name for a key. The same key in another database gets a different name. */
export function nameOf(database: number, key: string): string {
  return database === 0 ? key : `${key}@${database}`;
}

export class Workload {
  private count = 0;

  constructor(
    private readonly prng: Prng,
    /** The client's clock, which is used for absolute times. */
    private readonly wallMs: () => number,
  ) {}

  next(client: number): Request {
    const drawn = this.anyRequest(client);
    const isScript = this.prng.chance(SCRIPT_CHANCE);
    const request = isScript ? { ...drawn, parts: asScript(drawn.op, drawn.parts) } : drawn;
    if (!this.prng.chance(OTHER_DATABASE_CHANCE)) return request;
    const database = this.prng.pick(OTHER_DATABASES);
    return { ...request, database, key: nameOf(database, request.key) };
  }

  private anyRequest(client: number): Request {
    const draw = this.prng.below(100);
    if (draw < 55) return this.register(client);
    return draw < 78 ? this.counter() : this.expiring(client);
  }

  /** A write that always changes something. Every client must complete one at the end of a run. */
  certainWrite(client: number): Request {
    return put(this.prng.pick(REGISTERS), this.value(client), 0, false);
  }

  putTo(key: string, client: number): Request {
    return put(key, this.value(client), 0, false);
  }

  private register(client: number): Request {
    const key = this.prng.chance(0.35) ? HOT : this.prng.pick(REGISTERS);
    const draw = this.prng.below(100);
    if (draw < 42) return get(key);
    if (draw < 85) return put(key, this.value(client), 0, false);
    return draw < 92 ? del(key) : put(key, this.value(client), 0, true);
  }

  private counter(): Request {
    const key = this.prng.pick(COUNTERS);
    const draw = this.prng.below(100);
    if (draw < 35) return get(key);
    if (draw < 95) return { op: 'incr', database: 0, key, value: 1, ttlMs: 0, parts: ['INCR', key] };
    return del(key);
  }

  private expiring(client: number): Request {
    const key = this.prng.pick(EXPIRING);
    const draw = this.prng.below(100);
    if (draw < 55) return get(key);
    const request = put(key, this.value(client), this.prng.between(40, 1200), draw >= 88);
    return request.ttlMs % 3 === 0 ? this.untilTimeOfDay(request) : request;
  }

  /** Converts a request to use PXAT instead of PX. */
  private untilTimeOfDay(request: Request): Request {
    const endMs = Math.round(this.wallMs() + request.ttlMs);
    return { ...request, parts: [...request.parts.slice(0, -2), 'PXAT', String(endMs)] };
  }

  private value(client: number): string {
    const padding = this.prng.chance(0.15) ? '.'.repeat(this.prng.below(PADDING_BYTES_MAX)) : '';
    return uniqueValue(client, ++this.count) + padding;
  }
}

export function get(key: string): Request {
  return { op: 'get', database: 0, key, value: null, ttlMs: 0, parts: ['GET', key] };
}

function del(key: string): Request {
  return { op: 'del', database: 0, key, value: null, ttlMs: 0, parts: ['DEL', key] };
}

function put(key: string, value: string, ttlMs: number, ifAbsent: boolean): Request {
  const parts = ['SET', key, value];
  if (ifAbsent) parts.push('NX');
  if (ttlMs > 0) parts.push('PX', String(ttlMs));
  return { op: ifAbsent ? 'put_if_absent' : 'put', database: 0, key, value, ttlMs, parts };
}

/** Error prefixes that guarantee that nothing was appended. Any other error is an unknown outcome or fails the run. */
const DEFINITE = ['TRYAGAIN', 'CLUSTERDOWN', 'LOADING', 'OOM', 'MISCONF', 'MOVED'];

/** The cluster version doesn't have scripts yet. */
const NOT_UPGRADED = 'until the cluster upgrade is finished';

/** Returns null for a reply that this request must never get, which fails the run. */
export function interpretReply(request: Request, reply: RespReply): Outcome | null {
  if (reply.kind === 'error') {
    const prefix = reply.text.split(' ', 1)[0] as string;
    const value = valueInError(reply.text);
    if (value !== undefined && request.op === 'get') return { status: 'ok', output: value };
    if (reply.text.includes(NOT_UPGRADED)) return { status: 'fail', output: null };
    if (prefix === 'OUTCOMEUNKNOWN') return { status: 'unknown', output: null };
    return DEFINITE.includes(prefix) ? { status: 'fail', output: null } : null;
  }
  const ok = (output: HistoryValue): Outcome => ({ status: 'ok', output });
  switch (request.op) {
    case 'get':
      return reply.kind === 'bulk' ? ok(reply.text) : null;
    case 'put':
      return reply.kind === 'status' && reply.text === 'OK' ? ok(null) : null;
    case 'put_if_absent':
      if (reply.kind === 'status' && reply.text === 'OK') return ok(1);
      return reply.kind === 'bulk' && reply.text === null ? ok(0) : null;
    case 'del':
    case 'incr':
      return reply.kind === 'int' ? ok(reply.value) : null;
    default:
      return null;
  }
}
