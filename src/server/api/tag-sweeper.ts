/** Sweeps the markers of tags in the shards that this node leads (client/tag-sweep.ts), with a client inside the node. */
import { FLAG_WAIT_MS, type MonoMs, type SlotRange } from '../../foundation/base/index.js';
import type { CacheClient, connectWith, TagSweep } from '../../client/index.js';
import type { CacheHandler, Clock, Entropy, Logger, Timers } from '../../foundation/ports/index.js';
import { localTransport, NO_FORMATS } from './local-client.js';

/** A round starts a little after it is due, so that the flags of the last one have waited long enough on any clock. */
const MARGIN_MS = 1000;

/** Any outage fails a few rounds. */
const FAILURES_PER_WARNING = 10;

export type LoadSdk = () => Promise<{ connectWith: typeof connectWith; TagSweep: typeof TagSweep }>;

/** Most nodes never need the SDK's code. */
const importSdk: LoadSdk = () => import('../../client/index.js');

export interface TagSweeperDeps {
  readonly loadSdk: LoadSdk | undefined;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly entropy: Entropy;
  readonly logger: Logger;
  readonly grpcAddress: string;
  /** May read and write all keys. */
  readonly cache: () => CacheHandler;
  /** The shards that this node leads and that have protected tags. Empty while clients can't write. */
  readonly shards: () => readonly SlotRange[];
}

export class TagSweeper {
  /** Infinity during a round. */
  private dueMs: MonoMs;
  private sweep: TagSweep | null = null;
  private client: CacheClient | null = null;
  private failureCount = 0;
  private isStopped = false;

  constructor(private readonly deps: TagSweeperDeps) {
    this.dueMs = deps.clock.monoMs() + FLAG_WAIT_MS;
  }

  poll(nowMs: MonoMs): void {
    if (nowMs < this.dueMs || this.isStopped) return;
    const { clock, logger } = this.deps;
    const shards = this.deps.shards();
    this.dueMs = shards.length === 0 ? nowMs + FLAG_WAIT_MS : Infinity;
    if (shards.length === 0) return;
    void this.runRound(shards)
      .then((restMs) => ((this.failureCount = 0), restMs))
      .catch((error: unknown) => {
        if (++this.failureCount % FAILURES_PER_WARNING === 0)
          logger.warn('the tags of deleted values cannot be removed', { error: String(error) });
        return FLAG_WAIT_MS;
      })
      .then((restMs) => (this.dueMs = clock.monoMs() + restMs + MARGIN_MS));
  }

  stop(): void {
    this.isStopped = true;
    void this.client?.close();
  }

  private async runRound(shards: readonly SlotRange[]): Promise<number> {
    const { deps } = this;
    const { clock, timers, entropy } = deps;
    const { connectWith, TagSweep } = await (deps.loadSdk ?? importSdk)();
    const transport = localTransport({ deps, session: { cache: deps.cache(), correlationId: '' } });
    const ports = { clock, timers, entropy, transport, formats: NO_FORMATS, tracer: null };
    const client = (this.client = await connectWith(ports, { endpoints: [deps.grpcAddress] }));
    try {
      return this.isStopped ? 0 : await (this.sweep ??= new TagSweep()).round(client, shards);
    } finally {
      this.client = null;
      await client.close();
    }
  }
}
