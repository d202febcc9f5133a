/**
 * Lets a mirror (../mirror.ts) copy keys from Redis or Valkey. The source is a single server or a cluster. Each primary
 * has its own `ServerFeed`, which reports the keys that change on that primary.
 */
import { ALL_SLOTS } from '../../../foundation/base/index.js';
import { setMaxListeners } from 'node:events';

import { QuorateError } from '../../../foundation/base/errors/index.js';
import { lineOf } from '../../bytes-text.js';
import type { ExpectedData } from '../../split-ahead.js';
import type { SourceLibraries } from '../libraries.js';
import type { Mirror, SourceProgress, Source } from '../mirror.js';
import type { SourceEntry } from '../copy-counts.js';
import type { ClaimOptions } from '../claim.js';
import type { KeyPage } from '../target.js';
import { HistoryLost } from '../source-history.js';
import { RedisHistory, type ServerState } from './redis-history.js';
import { RedisServers, scanKeys } from './redis-servers.js';
import { NotificationFeed } from './notification-feed.js';
import { forecastPromotion, type PromotionForecast } from './promotion-forecast.js';
import { ErrorReply, type ConnectionSettings } from './redis-connection.js';
import { ReplicationFeed, type ReplicationPosition } from './replication-feed.js';
import type { ServerFeed, ServerFeedDeps } from './server-feed.js';

const POLL_MS = 250;
/** How far off an expiry may be that is computed from a TTL, or from another clock. */
const EXPIRY_ERROR_MS = 1000;
/**
 * Limits the address in `RedisSource.name`. That name is stored in the `readOnly` setting, which has a length limit.
 */
const ADDRESS_LENGTH_MAX = 120;

export type Method = 'auto' | 'psync' | 'scan';

export interface RedisServer extends Omit<ConnectionSettings, 'timeoutMs'> {
  /** HOST:PORT. */
  readonly address: string;
  readonly method: Method;
}

export interface RedisSourceOptions extends RedisServer, ConnectionSettings {
  /** False for a one-time copy, which needs no notifications. */
  readonly follows: boolean;
}

export interface RedisSourceDeps {
  readonly sleep: (ms: number) => Promise<void>;
  note(line: string): void;
}

/** Keyed by each primary's address. */
type Positions = Readonly<Record<string, ReplicationPosition | null>>;

export class RedisSource implements Source {
  readonly name: string;
  expectedKeys = 0;
  private known = new RedisHistory();
  private servers: RedisServers | null = null;
  private feeds = new Map<string, ServerFeed>();
  /** The addresses to query for the list of primaries. The first one that responds is used. */
  private seeds: readonly string[];

  constructor(
    private readonly options: RedisSourceOptions,
    private readonly deps: RedisSourceDeps,
  ) {
    this.name = `Redis at ${options.address.slice(-ADDRESS_LENGTH_MAX)}`;
    this.seeds = [options.address];
  }

  /**
   * Fails if a server is unreachable, rejects the login, or may be missing data, as an out-of-sync replica may. Returns
   * the estimated size of the data to copy.
   */
  verify({ choice, prefixes }: Pick<ClaimOptions, 'choice' | 'prefixes'>): Promise<ExpectedData[]> {
    return this.withServers(async (servers) => {
      const { keys, bytes } = await servers.size(choice?.from, prefixes);
      this.expectedKeys = keys;
      return [{ ...ALL_SLOTS, memoryBytes: bytes }];
    });
  }

  forecast(): Promise<PromotionForecast> {
    const mayUsePsync = this.options.method !== 'scan';
    return this.withServers((servers) => forecastPromotion(servers, mayUsePsync, this.deps.sleep));
  }

  private async withServers<T>(work: (servers: RedisServers) => Promise<T>): Promise<T> {
    const ended = new AbortController();
    try {
      return await work(await this.findServers(ended.signal, Date.now));
    } finally {
      ended.abort();
    }
  }

  get history(): string | null {
    return this.known.text;
  }

  async continueFrom(history: string): Promise<void> {
    const ended = new AbortController();
    this.known = new RedisHistory(history);
    await this.findServers(ended.signal, Date.now, this.advance).finally(() => ended.abort());
  }

  private readonly advance = (states: readonly ServerState[]): void => {
    if (!this.known.advance(states)) throw new HistoryLost(this.name);
  };

  async feed(mirror: Mirror, position: unknown, signal: AbortSignal): Promise<never> {
    const feeds = new Map<string, ServerFeed>();
    [this.feeds, this.servers] = [feeds, null];
    const servers = await this.findServers(signal, () => mirror.target.nowMs, this.advance);
    this.servers = servers;
    const reportProblems = (): void => {
      const { upstream } = servers;
      const doubt = `the source is a replica of ${upstream} and may be missing the latest writes; follow the primary instead`;
      mirror.target.counts.setWarning('replica', upstream !== null && this.options.follows ? doubt : null);
    };
    reportProblems();
    // Resume from `position` only if it lists the current primaries. A primary that has since disappeared may have had
    // changes that were never read.
    const isSameShape = Object.keys(position ?? {}).join() === servers.primaries.join();
    const hasCopied = mirror.target.counts.keys > 0;
    const follow = async (address: string): Promise<never> => {
      const from = isSameShape ? ((position as Positions)[address] ?? null) : null;
      const feed = await this.openFeed(this.depsOf(address, servers, mirror, signal, hasCopied), from);
      feeds.set(address, feed);
      return Promise.race([feed.run(), this.repeat(() => feed.poll(), POLL_MS, signal)]);
    };
    return Promise.race([
      ...servers.primaries.map(follow),
      this.repeat(() => servers.check().then(reportProblems), POLL_MS, signal),
    ]);
  }

  read(database: number, keys: readonly Uint8Array[]): Promise<SourceEntry[]> {
    return (this.servers as RedisServers).read(database, keys);
  }

  libraries(): Promise<SourceLibraries> {
    return (this.servers as RedisServers).libraries();
  }

  readExpiries(database: number, keys: readonly Uint8Array[]): Promise<SourceEntry[]> {
    return (this.servers as RedisServers).read(database, keys, 'PTTL');
  }

  get expiryErrorMs(): number {
    return this.servers?.hasExactExpiries === true ? 0 : EXPIRY_ERROR_MS;
  }

  progress(): SourceProgress | null {
    const primaries = this.servers?.primaries ?? [];
    const completeAtMs = Math.min(...primaries.map((address) => this.feeds.get(address)?.completeAtMs ?? 0));
    if (completeAtMs === 0 || primaries.length === 0) return null;
    const position = Object.fromEntries(
      primaries.map((address) => [address, this.feeds.get(address)?.position]),
    );
    return { position, completeAtMs };
  }

  private async findServers(
    signal: AbortSignal,
    nowMs: () => number,
    onStates?: (states: readonly ServerState[]) => void,
  ): Promise<RedisServers> {
    setMaxListeners(0, signal);
    const [seed = this.options.address, ...others] = this.seeds;
    this.seeds = [...others, seed];
    const servers = await RedisServers.find(seed, this.options, signal, nowMs, onStates);
    this.seeds = [...new Set([seed, ...servers.primaries])];
    return servers;
  }

  private async openFeed(deps: ServerFeedDeps, from: ReplicationPosition | null): Promise<ServerFeed> {
    const { method, follows } = this.options;
    if (method !== 'scan') {
      const feed = await ReplicationFeed.open(deps, from);
      if (!(feed instanceof ErrorReply)) return feed;
      const rejection = `${deps.address} cannot be read with PSYNC (${lineOf(feed.text)})`;
      if (method === 'psync')
        throw new QuorateError('PERMISSION_DENIED', rejection, { next: 'use --method scan' });
      deps.note(`${rejection}: using SCAN${follows ? ' and keyspace notifications' : ''}`);
    }
    if (follows) return NotificationFeed.open(deps);
    deps.servers.needsStableSlots = true;
    await deps.servers.check();
    deps.prune();
    deps.copyAll();
    const never = (): Promise<never> => new Promise(() => undefined);
    return { position: null, completeAtMs: Date.now(), run: never, poll: () => Promise.resolve() };
  }

  /** `hasCopied` is true if an earlier attempt has written keys. */
  private depsOf(
    address: string,
    servers: RedisServers,
    mirror: Mirror,
    signal: AbortSignal,
    hasCopied: boolean,
  ): ServerFeedDeps {
    const { note } = this.deps;
    async function* pages(types?: readonly string[]): AsyncGenerator<KeyPage> {
      const connection = await servers.at(address);
      for (const type of types ?? [undefined]) yield* scanKeys(connection, mirror.target, type);
    }
    return {
      ...{ address, servers, mirror, signal, note },
      prune: () => {
        if (!mirror.prune(ALL_SLOTS) && hasCopied)
          mirror.target.counts.setWarning(
            'deleted keys',
            `${address} may have deleted keys without reporting which ones; with --merge, they stay in the cluster`,
          );
        // A feed prunes once before its first copy. Any later call is for deletions that it has missed.
        hasCopied = true;
      },
      copyExpiries: () => mirror.copy(address, pages(), 'expiries'),
      copyAll: (types) => mirror.copy(address, pages(types)),
    };
  }

  private async repeat(work: () => Promise<void>, everyMs: number, signal: AbortSignal): Promise<never> {
    for (;;) {
      signal.throwIfAborted();
      await work();
      await this.deps.sleep(everyMs);
    }
  }
}
