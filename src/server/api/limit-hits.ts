/**
 * Counts the errors that a node's clients get because of a limit, and remembers which commands and scripts got them.
 *
 * It recognizes an error by its text. So limits that share an error share a name, and a script's error that looks like a
 * limit's is counted too.
 *
 * The limits of a shard are counted elsewhere. The gateway of the client's node counts them by error code, once per command,
 * but again for each retry by a client and each rejected step of a cross-shard transaction (gateway/routing/dispatcher.ts).
 * It also counts `waiters`, once per blocked command and shard. `data_memory` and `shard_bytes` cover only the writes that a
 * leader rejects before the log. One that runs out of memory while it is applied counts as `stored_result_bytes`, on the
 * shard's leader, because a script can catch that error (cluster/replicas/memory-usage.ts).
 */
import {
  countLimitHit,
  type LimitHit,
  type MetricsRegistry,
  type MonoMs,
} from '../../foundation/base/index.js';
import type { Clock } from '../../foundation/ports/index.js';
import { CommandFailures } from './command-failures.js';
import { REQUEST_LIMITS } from './limit-table.js';

/** Only this much of an error is examined. A script's error may be much longer. */
export const ERROR_HEAD_LENGTH = 256;
/** A record is forgotten once it has had no hit for this long. */
export const HITS_KEPT_MS = 5 * 60_000;
/** Beyond this many records, the one with the oldest hit is forgotten. */
export const HIT_RECORDS_MAX = 64;

export class LimitHits {
  /** The errors that are the cluster's fault, whether or not they are due to a limit. */
  readonly failures: CommandFailures;
  /** By limit and source, in the order of their last hits. */
  private readonly records = new Map<string, { readonly hit: LimitHit; readonly lastMs: MonoMs }>();

  constructor(
    private readonly metrics: MetricsRegistry,
    private readonly clock: Clock,
  ) {
    this.failures = new CommandFailures(clock);
  }

  /** Counts a hit of a limit on connections or nodes, which is no single command's fault. */
  count(limit: string): void {
    countLimitHit(this.metrics, limit);
  }

  /** Call this once for each error that a client gets. `script` is the SHA1 of the script that `command` ran. */
  onError(text: string, command: string, script?: string): void {
    const head = text.slice(0, ERROR_HEAD_LENGTH);
    const limit = REQUEST_LIMITS.find(({ errors }) => errors.some((error) => head.includes(error)));
    if (limit === undefined) return;
    const { name, value } = limit;
    this.count(name);

    const { records } = this;
    const source = script === undefined ? `command ${command}` : `script ${script}`;
    const key = `${name} ${source}`;
    this.forgetOld();
    const count = (records.get(key)?.hit.count ?? 0) + 1;
    const hit = { limit: name, setting: 'setting' in value ? value.setting : null, source, count };
    records.delete(key);
    records.set(key, { hit, lastMs: this.clock.monoMs() });
    if (records.size > HIT_RECORDS_MAX) records.delete(records.keys().next().value as string);
  }

  /** The commands and scripts that have hit a limit recently. */
  recent(): LimitHit[] {
    this.forgetOld();
    return [...this.records.values()].map(({ hit }) => hit);
  }

  private forgetOld(): void {
    const nowMs = this.clock.monoMs();
    for (const [key, { lastMs }] of this.records) {
      if (nowMs - lastMs < HITS_KEPT_MS) return;
      this.records.delete(key);
    }
  }
}
