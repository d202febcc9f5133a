/**
 * Remembers the errors that a node returns through no fault of its clients, so that `quorate doctor` reports failing
 * commands even if no check knows the cause. Only the project's own texts are kept, because a script's error may hold data.
 */
import {
  FAILURE_GAP_MS_MAX,
  type CommandFailure,
  type ErrorReason,
  type MonoMs,
} from '../../foundation/base/index.js';
import type { Clock } from '../../foundation/ports/index.js';
import { FAILURE_TEXTS, KV_ERROR_TEXTS, RESUME_ERROR_TEXTS } from '../../shard/protocol/index.js';

/** A record is forgotten once its error hasn't been returned for this long. */
const KEPT_MS = 60_000;
const HEAD = /^-?((?:OUTCOMEUNKNOWN|CLUSTERDOWN|TRYAGAIN|OOM|MISCONF|LOADING|READONLY) [^;\r]*)/;

function headOf(text: string): string {
  return HEAD.exec(text)?.[1] ?? '';
}

const HEADS = [FAILURE_TEXTS, KV_ERROR_TEXTS, RESUME_ERROR_TEXTS]
  .flatMap((texts) => Object.values<string>(texts))
  .filter((text) => text !== FAILURE_TEXTS.QUOTA_EXCEEDED)
  .map(headOf)
  .filter((head) => head !== '');

/** A gRPC client routes its own calls and sets their deadlines, so the other reasons are part of normal operation. */
const CALL_REASONS: ReadonlySet<ErrorReason> = new Set([
  'OUTCOME_UNKNOWN',
  'INTERNAL',
  'UNAVAILABLE',
  'OVERLOADED',
  'SESSIONS_FULL',
  'OUT_OF_MEMORY',
  'PREFIX_FULL',
  'SHARD_FULL',
  'MEMORY_SHARE_EXCEEDED',
  'LOW_MEMORY',
  'DISK_FULL',
  'LOADING',
  'RESTORING',
  'READ_ONLY',
]);

export class CommandFailures {
  private readonly records = new Map<string, { count: number; readonly firstMs: MonoMs; lastMs: MonoMs }>();

  constructor(private readonly clock: Clock) {}

  /** `text` is the start of any error reply of the Redis protocol. */
  onReply(text: string): void {
    const head = headOf(text);
    const error = head === '' ? undefined : HEADS.find((known) => head.startsWith(known));
    if (error === undefined) return;
    const nowMs = this.clock.monoMs();
    let record = this.records.get(error);
    if (record === undefined || nowMs - record.lastMs > FAILURE_GAP_MS_MAX)
      this.records.set(error, (record = { count: 0, firstMs: nowMs, lastMs: nowMs }));
    record.count++;
    record.lastMs = nowMs;
  }

  /** Call this for each failed gRPC or HTTP operation. */
  onCallFailed(reason: ErrorReason): void {
    if (CALL_REASONS.has(reason)) this.onReply(FAILURE_TEXTS[reason]);
  }

  recent(): CommandFailure[] {
    const nowMs = this.clock.monoMs();
    return [...this.records]
      .map(([error, { count, firstMs, lastMs }]) => ({
        error,
        count,
        forMs: Math.round(lastMs - firstMs),
        agoMs: Math.round(nowMs - lastMs),
      }))
      .filter(({ agoMs }) => agoMs < KEPT_MS);
  }
}
