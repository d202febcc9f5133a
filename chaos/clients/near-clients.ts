/**
 * Clients with near caches. A writer increments rows in a database, and then sets the cached value, deletes it, or
 * invalidates its tag. Readers each have their own client and call `getOrLoad` continuously. They all share one clock,
 * so chaos/verdict/check-near.ts can determine how stale each result was.
 */
import { setTimeout as sleep } from 'node:timers/promises';

import { QuorateError, type Prng } from '../../src/foundation/base/index.js';
import type { CacheClient } from '../../src/client/index.js';
import { rest, type ClientContext } from './workers.js';

/** The SDK's default staleness bound. With a lower bound, clients would have to contact the busy nodes more often. */
export const MAX_STALE_MS = 1_000;
const NAMESPACE = 'near';
const WAYS = ['set', 'delete', 'tag'] as const;
const KEYS = WAYS.flatMap((way) => [1, 2].map((number) => ({ way, key: `${way}-${number}` })));
/**
 * The maximum pause between writes. It is long enough that most cached copies get older than the staleness bound before
 * they are replaced.
 */
const WRITE_PAUSE_MS_MAX = 4_000;
const READ_PAUSE_MS_MAX = 100;
const LOAD_MS_MAX = 40;

export interface NearWrite {
  readonly key: string;
  readonly count: number;
  readonly way: (typeof WAYS)[number];
  /** When the write was acknowledged, or null if it wasn't. */
  readonly returnMs: number | null;
}

export interface NearRead {
  readonly key: string;
  readonly count: number;
  readonly callMs: number;
  /**
   * Whether this was a near cache hit on a copy older than the staleness bound. Such a copy is only valid because the
   * near cache watches the cluster for changes.
   */
  readonly reliesOnWatch: boolean;
}

export interface NearFindings {
  /** The writes to each key are listed in the order in which they were made. */
  readonly writes: readonly NearWrite[];
  readonly reads: readonly NearRead[];
}

export class NearClients implements NearFindings {
  readonly writes: NearWrite[] = [];
  readonly reads: NearRead[] = [];
  private readonly database = new Map<string, number>();

  /** The readers are closed when the run ends. */
  constructor(
    private readonly context: ClientContext,
    private readonly readers: readonly CacheClient[],
    private readonly prng: Prng,
  ) {}

  async run(): Promise<void> {
    const { context, readers } = this;
    const closing = rest(context, Infinity).then(() => Promise.all(readers.map((reader) => reader.close())));
    const loops = KEYS.flatMap((row) => [
      this.write(row),
      ...readers.map((reader) => this.read(reader, row)),
    ]);
    await Promise.all([closing, ...loops]);
  }

  private async write({ way, key }: (typeof KEYS)[number]): Promise<void> {
    const { context } = this;
    const prng = this.prng.stream(key);
    const rows = context.sdk.namespace<number>(NAMESPACE);
    for (let count = 1; !context.isOver; count++) {
      this.database.set(key, count);
      const change = {
        set: () => rows.set(key, count),
        delete: () => rows.delete(key),
        tag: () => context.sdk.invalidateTag(key),
      }[way];
      const returnMs = await change().then(() => context.nowNs() / 1e6, nullIfRejected);
      this.writes.push({ key, count, way, returnMs });
      await rest(context, prng.below(WRITE_PAUSE_MS_MAX));
    }
  }

  private async read(reader: CacheClient, { way, key }: (typeof KEYS)[number]): Promise<void> {
    const { context } = this;
    const prng = this.prng.stream(`${key} of reader ${this.readers.indexOf(reader)}`);
    const rows = reader.namespace<number>(NAMESPACE, {
      near: true,
      maxStale: MAX_STALE_MS,
      loadTimeout: '1s',
    });
    const options = { tags: way === 'tag' ? [key] : [] };
    const load = (): Promise<number> => sleep(prng.below(LOAD_MS_MAX), this.database.get(key) ?? 0);
    let fetchedMs = Infinity;
    while (!context.isOver) {
      const [callMs, hitsBefore] = [context.nowNs() / 1e6, rows.stats().nearHits];
      const reply = rows.getOrLoad(key, load, options);
      const isNear = rows.stats().nearHits > hitsBefore;
      const count = await reply.catch(nullIfRejected);
      if (!isNear) fetchedMs = context.nowNs() / 1e6;
      if (count !== null)
        this.reads.push({ key, count, callMs, reliesOnWatch: callMs - fetchedMs > MAX_STALE_MS });
      await sleep(prng.below(READ_PAUSE_MS_MAX));
    }
  }
}

function nullIfRejected(error: unknown): null {
  if (QuorateError.is(error)) return null;
  throw error;
}
