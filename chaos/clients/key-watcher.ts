/**
 * Watches one prefix and writes keys with that prefix, for chaos/verdict/check-watch.ts. Every few seconds the watch is
 * closed and a new watch resumes from its position, as if the application had restarted.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';

import type { Prng } from '../../src/foundation/base/index.js';
import type { Watch } from '../../src/client/index.js';
import { until } from '../processes/process-cluster.js';
import type { Span } from '../report/outages.js';
import { askSdk } from './sdk-calls.js';
import { record, rest, type ClientContext } from './workers.js';

const PREFIX = 'watched:';
const KEYS = 24;
/** The writer switches to new keys at this interval, so that each key has a short history. */
const EPOCH_MS = 4_000;
const WRITERS = 4;
const WRITE_PAUSE_MS_MAX = 300;
const WATCH_MS_MAX = 8_000;

export interface WatchedChange {
  readonly shard: number;
  readonly version: number;
  /** The key that changed, or null for a `resync` event. */
  readonly key: string | null;
  /** When the event arrived. */
  readonly atMs: number;
}

/** An acknowledged write. Its span lasts from the call to the reply. */
export interface WatchedWrite extends Span {
  readonly key: string;
  readonly version: number;
}

export interface WatchFindings {
  /** Writes that were acknowledged after the watch started. */
  readonly writes: readonly WatchedWrite[];
  /** The watch's events, in order of arrival. */
  readonly events: readonly WatchedChange[];
}

export class KeyWatcher {
  private readonly writes: WatchedWrite[] = [];
  private readonly events: WatchedChange[] = [];
  private isEnding = false;
  private following = Promise.resolve();

  /** `watch` must come from `beginWatch`. */
  constructor(
    private readonly context: ClientContext,
    private watch: Watch,
    private readonly prng: Prng,
  ) {}

  /** Writes until the run ends. */
  async run(): Promise<void> {
    this.following = this.follow();
    this.following.catch(() => undefined); // reported by `finish`
    await Promise.all(Array.from({ length: WRITERS }, (_, i) => this.write(this.prng.stream(`writer ${i}`))));
  }

  /** Waits until the watch reports that it has delivered every acknowledged change. */
  async finish(): Promise<WatchFindings> {
    this.isEnding = true;
    await Promise.race([untilReady(this.watch), this.following]);
    while (this.watch.pendingCount > 0) await nextTurn();
    this.watch.close();
    await this.following;
    return { writes: this.writes, events: this.events };
  }

  /** Stops the watch without waiting. Call this before closing the client, or the watch would be reopened forever. */
  abandon(): void {
    this.isEnding = true;
    this.watch.close();
  }

  private async follow(): Promise<void> {
    const prng = this.prng.stream('watch');
    for (;;) {
      const { watch } = this;
      const timer = setTimeout(() => this.isEnding || watch.close(), prng.below(WATCH_MS_MAX)).unref();
      for await (const event of watch)
        this.events.push({
          shard: event.shard,
          version: event.version,
          key: 'key' in event ? event.key : null,
          atMs: this.context.nowNs() / 1e6,
        });
      clearTimeout(timer);
      if (this.isEnding) return;
      this.watch = this.context.sdk.watch({ prefix: PREFIX, values: false, from: watch.position });
    }
  }

  private async write(prng: Prng): Promise<void> {
    const { context } = this;
    while (!context.isOver) {
      const key = `${PREFIX}${Math.floor(context.nowNs() / 1e6 / EPOCH_MS)}:${prng.below(KEYS)}`;
      const fromMs = context.nowNs() / 1e6;
      const client = context.history.freshClient();
      const { version } = await record(context, client, { op: 'put', key, value: String(client) }, (asked) =>
        askSdk(context.sdk, asked),
      );
      if (version !== undefined) this.writes.push({ key, version, fromMs, untilMs: context.nowNs() / 1e6 });
      await rest(context, prng.below(WRITE_PAUSE_MS_MAX));
    }
  }
}

/** Resolves once the watch has started on all shards. */
export async function beginWatch(sdk: ClientContext['sdk']): Promise<Watch> {
  const watch = sdk.watch({ prefix: PREFIX, values: false });
  await untilReady(watch);
  return watch;
}

function untilReady(watch: Watch): Promise<void> {
  const isReady = (): Promise<boolean> =>
    watch.ready().then(
      () => true,
      () => false,
    );
  return until(isReady, 'the watch has caught up');
}
