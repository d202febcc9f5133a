/**
 * The clients of the `lock`, `semaphore`, `election` and `rate-limit` workloads. Each simulated process has its own SDK
 * client, and competes with the others for a few keys, which stay the same through splits and merges. Now and then a
 * process crashes: it closes its client without releasing anything, and connects again.
 */
import { setTimeout as sleep } from 'node:timers/promises';

import { QuorateError, type Prng } from '../../src/foundation/base/index.js';
import type { CacheClient, Leader, Lock } from '../../src/client/index.js';
import {
  HOLD_KINDS,
  LEASE_TTL_MS,
  PERMITS,
  type Hold,
  type HoldFindings,
  type HoldKind,
  type Sighting,
} from '../verdict/check-holds.js';
import { RATE_LIMIT, type LimitedRequest, type RateLimitFindings } from '../verdict/check-rate-limits.js';
import { AFTER_FAILURE_MS, rest, type ClientContext } from './workers.js';
import type { WorkloadName } from './workloads.js';

export const COORDINATION_WORKLOADS: readonly WorkloadName[] = [...HOLD_KINDS, 'rate-limit'];
/** Unlike a lock, a rate limit's counter needs a prefix rule to be safe from eviction. */
export const RATE_LIMIT_RULE = ['rule:rate-limit:*', 'evict=never'] as const;

const PROCESSES = 4;
const KEYS = 3;
const LIFE_MS = [5_000, 30_000] as const;
const HOLD_MS: readonly [number, number] = [20, 400];
/** Such a hold needs a renewal, and may outlast its TTL. */
const LONG_HOLD_MS: readonly [number, number] = [700, 3_000];
const LONG_HOLD_CHANCE = 0.15;
const TRY_CHANCE = 0.3;
const PAUSE_MS_MAX = 600;
const WAIT_MS = 3_000;
/** How often a holder looks at `isHeld`. */
const LOOK_MS = 20;
/** How long a key may take to become free in the end. An abandoned key may expire 10 s late (chaos/expiry-bounds.ts). */
export const FREE_MS = 20_000;
const LEASE = { ttl: LEASE_TTL_MS };

export interface CoordinationFindings {
  readonly holds: readonly HoldFindings[];
  /** Null without the `rate-limit` workload. */
  readonly rateLimits: RateLimitFindings | null;
}

type OpenHold = { -readonly [Field in keyof Hold]: Hold[Field] };

function keysOf(workload: WorkloadName): string[] {
  return Array.from({ length: KEYS }, (_, i) => `${workload}:${i}`);
}

export class CoordinationClients {
  private readonly kinds: readonly HoldKind[];
  private readonly limitedKeys: readonly string[];
  private readonly holds: Hold[] = [];
  private readonly sightings: Sighting[] = [];
  private readonly requests: LimitedRequest[] = [];
  private calls = 0;

  constructor(
    private readonly context: ClientContext,
    private readonly prng: Prng,
    workloads: readonly WorkloadName[],
    /** Returns null if no node is available. */
    private readonly connect: () => Promise<CacheClient | null>,
  ) {
    this.kinds = HOLD_KINDS.filter((kind) => workloads.includes(kind));
    this.limitedKeys = workloads.includes('rate-limit') ? keysOf('rate-limit') : [];
  }

  async run(): Promise<void> {
    await Promise.all(
      Array.from({ length: PROCESSES }, async (_, i) => {
        const prng = this.prng.stream(`process ${i}`);
        while (!this.context.isOver) await this.live(prng);
      }),
    );
  }

  /**
   * Acquires every key once more, with all of its permits, and waits for a new window of every rate limit. A key is stuck
   * if that takes longer than `waitMs`.
   */
  async finish(waitMs: number): Promise<CoordinationFindings> {
    const { holds, sightings, requests, limitedKeys } = this;
    const findingsOf = async (kind: HoldKind): Promise<HoldFindings> => {
      const keys = keysOf(kind);
      const areFree = await Promise.all(keys.map((key) => this.acquireAll(kind, key, waitMs)));
      return {
        kind,
        holds: holds.filter(({ key }) => keys.includes(key)),
        sightings: sightings.filter(({ key }) => keys.includes(key)),
        stuck: keys.filter((_, i) => areFree[i] !== true),
      };
    };
    const [found, areRenewed] = await Promise.all([
      Promise.all(this.kinds.map(findingsOf)),
      Promise.all(limitedKeys.map((key) => this.awaitNewWindow(key, waitMs))),
    ]);
    const stuck = limitedKeys.filter((_, i) => areRenewed[i] !== true);
    return { holds: found, rateLimits: limitedKeys.length > 0 ? { requests, stuck } : null };
  }

  private nowMs(): number {
    return this.context.nowNs() / 1e6;
  }

  /** Runs one process, from its start until it crashes. */
  private async live(prng: Prng): Promise<void> {
    const sdk = await this.connect();
    if (sdk === null) return rest(this.context, AFTER_FAILURE_MS);
    let hasCrashed = false;
    const repeat = async (step: () => Promise<void>): Promise<void> => {
      while (!hasCrashed) {
        await step().catch(ignoreFailedCall);
        await sleep(prng.below(PAUSE_MS_MAX));
      }
    };
    const crash = async (): Promise<void> => {
      await rest(this.context, prng.between(...LIFE_MS));
      hasCrashed = true;
      await sdk.close();
    };
    const elections = this.kinds.includes('election') ? keysOf('election') : [];
    await Promise.all([
      crash(),
      ...this.kinds.flatMap((kind) =>
        keysOf(kind).map((key) => repeat(() => this.compete(sdk, kind, key, prng))),
      ),
      ...elections.map((key) => repeat(() => this.readLeader(sdk, key))),
      ...elections.map((key) => repeat(() => this.observe(sdk, key))),
      ...this.limitedKeys.map((key) => repeat(() => this.request(sdk, key))),
    ]);
  }

  private async compete(sdk: CacheClient, kind: HoldKind, key: string, prng: Prng): Promise<void> {
    const hold = this.begin(key);
    const holdMs = prng.between(...(prng.chance(LONG_HOLD_CHANCE) ? LONG_HOLD_MS : HOLD_MS));
    const work = async (lock: Lock): Promise<void> => {
      this.noteGrant(hold, lock);
      // The time is taken first, so that a pause of this process can't make the hold look longer.
      for (let atMs = this.nowMs(); lock.isHeld; atMs = this.nowMs()) {
        hold.untilMs = atMs;
        if (atMs - hold.fromMs >= holdMs) return;
        await sleep(LOOK_MS);
      }
    };
    const workAndRelease = async (lock: Lock | undefined): Promise<void> => {
      if (lock === undefined) return;
      await work(lock);
      hold.isConfirmed = await lock.release();
    };
    const wait = { wait: WAIT_MS };
    if (kind === 'election')
      return workAndRelease(await sdk.election(key, LEASE).campaign(hold.holder, wait));
    const semaphore = kind === 'semaphore' ? sdk.semaphore(key, { ...LEASE, permits: PERMITS[kind] }) : null;
    if (prng.chance(TRY_CHANCE))
      return workAndRelease(await (semaphore?.tryAcquire() ?? sdk.tryLock(key, LEASE)));
    await (semaphore?.withPermit(work, wait) ?? sdk.withLock(key, work, { ...LEASE, ...wait }));
    hold.isConfirmed = true;
  }

  private async acquireAll(kind: HoldKind, key: string, waitMs: number): Promise<boolean> {
    const { sdk } = this.context;
    const endMs = this.nowMs() + waitMs;
    const wait = { wait: WAIT_MS };
    let locks: Lock[] = [];
    while (locks.length < PERMITS[kind] && this.nowMs() < endMs) {
      const hold = this.begin(key);
      const lock = await {
        lock: () => sdk.lock(key, wait),
        semaphore: () => sdk.semaphore(key, { permits: PERMITS[kind] }).acquire(wait),
        election: () => sdk.election(key).campaign(hold.holder, wait),
      }
        [kind]()
        .catch(ignoreFailedCall);
      if (lock === undefined) await sleep(LOOK_MS);
      else this.noteGrant(hold, lock);
      locks = [...locks, ...(lock === undefined ? [] : [lock])].filter(({ isHeld }) => isHeld);
    }
    await Promise.all(locks.map((lock) => lock.release().catch(ignoreFailedCall)));
    return locks.length === PERMITS[kind];
  }

  /** Resolves to whether a request was the first of its window within `waitMs`. */
  private async awaitNewWindow(key: string, waitMs: number): Promise<boolean> {
    const endMs = this.nowMs() + waitMs;
    while (this.nowMs() < endMs) {
      const result = await this.context.sdk.rateLimit(key, RATE_LIMIT).catch(ignoreFailedCall);
      if (result?.remaining === RATE_LIMIT.limit - 1) return true;
      await sleep(LOOK_MS);
    }
    return false;
  }

  private begin(key: string): OpenHold {
    const holder = `caller ${++this.calls}`;
    return { key, holder, token: 0, calledMs: this.nowMs(), fromMs: 0, untilMs: 0, isConfirmed: false };
  }

  private noteGrant(hold: OpenHold, { token }: Lock): void {
    hold.token = token;
    hold.fromMs = this.nowMs();
    this.holds.push(hold);
  }

  private async readLeader(sdk: CacheClient, key: string): Promise<void> {
    const fromMs = this.nowMs();
    this.noteSighting(key, fromMs, await sdk.election(key).leader());
  }

  /** Ends when the client is closed. */
  private async observe(sdk: CacheClient, key: string): Promise<void> {
    let fromMs = this.nowMs();
    for await (const leader of sdk.election(key).observe()) {
      this.noteSighting(key, fromMs, leader);
      fromMs = this.nowMs();
    }
  }

  private noteSighting(key: string, fromMs: number, leader: Leader | undefined): void {
    this.sightings.push({ key, leader, fromMs, untilMs: this.nowMs() });
  }

  private async request(sdk: CacheClient, key: string): Promise<void> {
    const fromMs = this.nowMs();
    const result = await sdk.rateLimit(key, RATE_LIMIT);
    this.requests.push({ key, ...result, fromMs, untilMs: this.nowMs() });
  }
}

/** No fault explains these errors. */
const NEVER_EXPECTED: readonly string[] = [
  'WRONG_TYPE',
  'NOT_A_NUMBER',
  'INVALID_ARGUMENT',
  'PERMISSION_DENIED',
];

function ignoreFailedCall(error: unknown): undefined {
  if (!QuorateError.is(error) || NEVER_EXPECTED.includes(error.code)) throw error;
}
