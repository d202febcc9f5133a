/**
 * The single event stream (`/v1/live`) that updates all pages. It subscribes to ("follows") the data that the visible
 * components use, and reconnects when they need different data. Hidden tabs close the stream. Memory use is bounded, so
 * a tab can stay open indefinitely.
 */
import { useLayoutEffect } from 'preact/hooks';

import { messageOf, send, session, type Failure, type ResponseOf } from './api.js';
import { Cell, useCell } from './cell.js';

/** Five minutes of samples. */
const SAMPLES_MAX = 150;
/** After a longer gap, the charts reload their history from the nodes. */
const GAP_MS_MAX = 30_000;
/** The stream counts as dead after this much silence. The node sends a keepalive at least every ten seconds. */
const SILENCE_MS_MAX = 25_000;
/** A stream may be silent just because nothing has changed. So after this much silence, the node is asked for a sign of life. */
const QUIET_MS = 2_500;
const PROBE_MS_MAX = 3_000;
const RETRY_MS_MAX = 4_000;

export interface Rates {
  readonly requestsPerSecond: number;
  readonly errorsPerSecond: number;
  readonly readsPerSecond: number;
  readonly writesPerSecond: number;
  readonly evictedPerSecond: number;
  readonly hitRatio: number | null;
  readonly p50Ms: number | null;
  readonly p90Ms: number | null;
  readonly p99Ms: number | null;
  readonly p999Ms: number | null;
  readonly cpuCores: number | null;
  readonly residentBytes: number | null;
  readonly dataBytes: number;
}

export interface NodeLoad extends Rates {
  readonly id: number;
  readonly dataLimitBytes: number;
  readonly residentLimitBytes: number;
  readonly diskFreeBytes: number;
  readonly logBytes: number;
  readonly connections: number;
  readonly lagEntries: number;
}

export type NodeRates = Pick<Rates, 'requestsPerSecond' | 'hitRatio' | 'p99Ms' | 'cpuCores' | 'residentBytes' | 'dataBytes'>;

export interface Sample extends Rates {
  readonly atMs: number;
  /** Each node's own rates at this time. Empty in large clusters. */
  readonly nodes: readonly (NodeRates & { readonly id: number })[];
}

export interface Load {
  readonly samples: readonly Sample[];
  readonly nodes: readonly NodeLoad[];
  readonly silent: readonly { readonly id: number; readonly message: string }[];
  readonly shards: readonly { readonly shard: number; readonly items: number; readonly bytes: number }[];
}

/** The state of one subscription. While `error` is set, `data` keeps the last value that was received. */
export interface Followed<T> {
  readonly data?: T;
  readonly error?: Failure;
}

/** The reason that the stream is disconnected, or an empty string while it is connected. */
export const streamProblem = new Cell('');

const followed = new Map<string, { readonly cell: Cell<Followed<unknown>>; users: number }>();
const NOTHING = new Cell<Followed<unknown>>({});
let stream: AbortController | null = null;
let timer = 0;
let failures = 0;
let loadAtMs = -Infinity;

/** `name` is a value of the stream's `follow` parameter. Pass null to follow nothing. */
export function useFollowed<T>(name: string | null): Followed<T> {
  const entry = name === null ? null : (followed.get(name) ?? { cell: new Cell<Followed<unknown>>({}), users: 0 });
  if (name !== null && entry !== null) followed.set(name, entry);
  useLayoutEffect(() => {
    if (entry === null) return undefined;
    if (entry.users++ === 0) refresh();
    return () => void (--entry.users === 0 && refresh());
  }, [entry]);
  return useCell(entry?.cell ?? NOTHING) as Followed<T>;
}

export const useCluster = (): Followed<ResponseOf<'cluster'>> => useFollowed('cluster');
export const useLoad = (): Followed<Load> => useFollowed('load');

/** Restarts the stream, so that the effect of a change shows up immediately. */
export function refresh(delayMs = 0): void {
  clearTimeout(timer);
  timer = setTimeout(() => void follow(), delayMs);
}

document.addEventListener('visibilitychange', () => refresh());
// Discard the previous user's data when the login changes.
session.listeners.add(() => {
  stream?.abort();
  for (const { cell } of followed.values()) cell.value = {};
  loadAtMs = -Infinity;
  refresh();
});

async function follow(): Promise<void> {
  stream?.abort();
  for (const [name, { users }] of followed) if (users === 0) followed.delete(name);
  if (document.hidden || followed.size === 0 || session.value.state !== 'in') return;
  const own = (stream = new AbortController());
  let isSilent = false;
  let watchdog = 0;
  let heardAtMs = 0;
  const probe = async (): Promise<void> => {
    const beforeMs = heardAtMs;
    const isAlive = performance.now() - heardAtMs < SILENCE_MS_MAX && (await nodeResponds());
    if (heardAtMs !== beforeMs || own.signal.aborted) return;
    isSilent = !isAlive;
    if (isSilent) own.abort();
    else watchdog = setTimeout(() => void probe(), QUIET_MS);
  };
  const expectMore = (): void => {
    heardAtMs = performance.now();
    clearTimeout(watchdog);
    watchdog = setTimeout(() => void probe(), QUIET_MS);
  };
  const query = new URLSearchParams([...followed.keys()].map((name) => ['follow', name]));
  query.set('history', String(Date.now() - loadAtMs > GAP_MS_MAX || !followed.get('load')?.cell.value.data));
  let problem = 'the node closed the connection';
  try {
    expectMore();
    await readEvents(await send(`live?${query}`, { signal: own.signal }), expectMore);
  } catch (error) {
    problem = isSilent || error instanceof TypeError ? 'the node is not responding' : messageOf(error);
  }
  clearTimeout(watchdog);
  if (own.signal.aborted && !isSilent) return;
  own.abort();
  streamProblem.value = problem;
  refresh(Math.min(RETRY_MS_MAX, 500 * 2 ** failures++));
}

function nodeResponds(): Promise<boolean> {
  return fetch('healthz', { cache: 'no-store', signal: AbortSignal.timeout(PROBE_MS_MAX) }).then(
    () => true,
    () => false,
  );
}

async function readEvents({ body }: Response, onBytes: () => void): Promise<void> {
  const reader = body?.pipeThrough(new TextDecoderStream()).getReader();
  let text = '';
  for (let read = await reader?.read(); read?.done === false; read = await reader?.read()) {
    onBytes();
    const blocks = (text + read.value).split('\n\n');
    text = blocks.pop() ?? '';
    for (const block of blocks) {
      const [, name, json] = /^event: (\S+)\ndata: (.*)$/s.exec(block) ?? [];
      if (name !== undefined && json !== undefined) receive(name, JSON.parse(json) as object);
    }
  }
}

function receive(name: string, data: object): void {
  failures = 0;
  streamProblem.value = '';
  const cell = followed.get(name)?.cell;
  if (cell === undefined) return;
  if ('error' in data) cell.value = { ...cell.value, error: data.error as Failure };
  else cell.value = { data: name === 'load' ? withHistory(data as Load, cell.value.data as Load | undefined) : data };
}

function withHistory(load: Load, before: Load | undefined): Load {
  const firstMs = load.samples[0]?.atMs ?? Infinity;
  const earlier = Date.now() - loadAtMs > GAP_MS_MAX ? [] : (before?.samples ?? []).filter(({ atMs }) => atMs < firstMs);
  loadAtMs = Date.now();
  return { ...load, samples: [...earlier, ...load.samples].slice(-SAMPLES_MAX) };
}
