/** Which errors, closed connections and delays the faults so far allow (docs/guides/proxy.md). Nothing else does. */
import { PROXY_DEFAULTS } from '../../../src/proxy/index.js';
import type { ResumableWorld } from '../resumable/resumable-world.js';
import type { Step } from './workload.js';

const { timeoutMs: TIMEOUT_MS } = PROXY_DEFAULTS;
/** How long a connection's oldest command may wait: the proxy's timeout, and then the node's. */
export const DEADLINE_MS = TIMEOUT_MS + 10_000;
/** The same without a fault, even while another user's clients don't read. */
const CALM_DEADLINE_MS = 8_000;
/** The proxy counts time in ticks. */
const SLACK_MS = 200;

export interface Call {
  readonly step: Step;
  readonly sentMs: number;
  /** `failed` means that nothing was applied. */
  outcome: 'unknown' | 'failed' | 'ran';
  reply: string;
}

export interface Outage {
  /** The shards without a majority. No keys move meanwhile. */
  readonly shards: readonly number[] | 'all';
  /** Whether the proxy has lost a node that it used, or its links. */
  hasMoved: boolean;
}

export class Rules {
  /** False from the start of a fault until the cluster and its clients have recovered. */
  isCalm = true;
  outage: Outage | null = null;
  /** True while one of the application's own clients doesn't read, which may delay its others. */
  isUserStalled = false;
  /**
   * When a session last filled its user's share of a shard with replies that a fault kept it from releasing. That user's
   * other connections wait until the shard drops them (docs/design/sessions.md#limits).
   */
  strandedAtMs = -Infinity;
  /** For each key, the keys that it has shared a command with. Their shards may have to decide on its lock. */
  private readonly partners = new Map<string, Set<string>>();

  constructor(private readonly world: ResumableWorld) {}

  /** Whether a command that has been its connection's oldest since this time has waited too long. */
  isOverdue(sinceMs: number): boolean {
    const deadlineMs = this.isCalm && !this.isUserStalled ? CALM_DEADLINE_MS : DEADLINE_MS;
    return this.world.loop.now() - Math.max(sinceMs, this.strandedAtMs) > deadlineMs;
  }

  onSent({ keys }: Step): void {
    if (keys.length < 2) return;
    for (const key of keys) this.partners.set(key, new Set([...(this.partners.get(key) ?? []), ...keys]));
  }

  needsLostShard({ keys }: Step): boolean {
    const shards = this.outage?.shards ?? [];
    if (shards === 'all') return true;
    const needed = keys.flatMap((key) => [...(this.partners.get(key) ?? [key])]);
    return needed.some((key) => shards.includes(this.world.shardOfKey(key)));
  }

  mayFail(isProxied: boolean, { step, reply }: Call): boolean {
    if (step.blockMs !== undefined) return false;
    // On a direct connection, a write that finds no room can't wait if a later one has passed it.
    if (!isProxied && reply.includes('its limit of session writes')) return true;
    if (this.isCalm) return false;
    return !isProxied || this.needsLostShard(step);
  }

  /** `oldest` is the connection's first command without a reply. */
  mayClose(isProxied: boolean, oldest: Call | undefined): boolean {
    if (this.isCalm) return false;
    if (!isProxied) return true;
    if (oldest === undefined) return false;
    const waitedMs = this.world.loop.now() - oldest.sentMs + SLACK_MS;
    if (waitedMs >= TIMEOUT_MS + (oldest.step.blockMs ?? 0)) return true;
    return this.outage?.hasMoved === true && this.outage.shards !== 'all' && waitedMs >= TIMEOUT_MS / 3;
  }
}
