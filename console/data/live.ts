/**
 * The one stream by which all pages are updated (`/v1/live`). It follows what the components on the screen use, and begins anew
 * when that changes. A tab that is hidden has no stream, and nothing here grows with time: a browser may stay open for ever.
 */
import { useLayoutEffect } from 'preact/hooks';

import { messageOf, send, session, type Failure, type ResponseOf } from './api.js';
import { Cell, useCell } from './cell.js';

/** A quarter of an hour of samples. */
const SAMPLES_MAX = 450;
/** After a longer break, the charts begin again with the nodes' own history. */
const GAP_MS_MAX = 30_000;
/** The node sends something every ten seconds. */
const SILENCE_MS_MAX = 25_000;
const RETRY_MS_MAX = 10_000;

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
  readonly memoryBytes: number;
}

export interface NodeLoad extends Rates {
  readonly id: number;
  readonly memoryLimitBytes: number;
  readonly diskFreeBytes: number;
  readonly logBytes: number;
  readonly connections: number;
  readonly lagEntries: number;
}

export interface Load {
  readonly samples: readonly (Rates & { readonly atMs: number })[];
  readonly nodes: readonly NodeLoad[];
  readonly silent: readonly { readonly id: number; readonly message: string }[];
  readonly shards: readonly { readonly shard: number; readonly items: number; readonly bytes: number }[];
}

/** While a request fails, `data` is its last good response. */
export interface Followed<T> {
  readonly data?: T;
  readonly error?: Failure;
}

/** Why there is no stream; empty while there is one. */
export const streamProblem = new Cell('');

const followed = new Map<string, { readonly cell: Cell<Followed<unknown>>; users: number }>();
const NOTHING = new Cell<Followed<unknown>>({});
let stream: AbortController | null = null;
let timer = 0;
let failures = 0;
let loadAtMs = -Infinity;

/** `name` is a value for the parameter `follow`; null follows nothing. */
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

/** Begins the stream anew, so that the effect of a change is seen at once. */
export function refresh(delayMs = 0): void {
  clearTimeout(timer);
  timer = setTimeout(() => void follow(), delayMs);
}

document.addEventListener('visibilitychange', () => refresh());
// What one user has seen is not for the next one.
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
  const expectMore = (): void => {
    clearTimeout(watchdog);
    watchdog = setTimeout(() => {
      isSilent = true;
      own.abort();
    }, SILENCE_MS_MAX);
  };
  const query = new URLSearchParams([...followed.keys()].map((name) => ['follow', name]));
  query.set('history', String(Date.now() - loadAtMs > GAP_MS_MAX || !followed.get('load')?.cell.value.data));
  let problem = 'the node has ended the stream';
  try {
    expectMore();
    await readEvents(await send(`live?${query}`, { signal: own.signal }), expectMore);
  } catch (error) {
    problem = isSilent || error instanceof TypeError ? 'the node does not answer' : messageOf(error);
  }
  clearTimeout(watchdog);
  if (own.signal.aborted && !isSilent) return;
  streamProblem.value = problem;
  refresh(Math.min(RETRY_MS_MAX, 500 * 2 ** failures++));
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
