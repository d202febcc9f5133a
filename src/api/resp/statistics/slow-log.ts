/**
 * The commands that took longest to answer, newest first, for SLOWLOG. A node has one such log for all protocols.
 *
 * To keep the arguments of every command until it is answered would slow all of them down. Those of the command that a
 * client sent last are still in its parser. For clients that send several at once, arguments are remembered only while
 * slow commands occur.
 *
 * On a node that is overloaded nearly every command is slow, and to list them all would make that worse. So after a burst only
 * some commands each second are remembered and listed, and those that took far longer than the one before.
 */
import type { MonoMs, WallMs } from '../../../base/index.js';
import { textOfBytes } from '../../../kv/index.js';
import { TokenBucket } from '../../../access/index.js';

/** How long arguments are remembered after a slow command. */
const REMEMBERING_MS = 10_000;
/** Commands that are listed, or remembered, at once and after that. */
const BURST = 1_000;
const PER_SECOND = 20;
const OUTLIER_RATIO = 2;
const SECOND_MS = 1_000;
export const ARGUMENT_BYTES_SHOWN_MAX = 128;
const NOT_KEPT = '(arguments not kept)';

export interface SlowCommandSender {
  readonly protocol: string;
  readonly user: string;
  readonly address: string;
  readonly clientName: string;
}

export interface SlowCommand extends SlowCommandSender {
  readonly id: number;
  readonly atMs: WallMs;
  readonly micros: number;
  /** With one character for each byte. */
  readonly args: readonly string[];
}

export class SlowLog {
  private entries: SlowCommand[] = [];
  private nextId = 0;
  private rememberUntilMs: MonoMs = -Infinity;
  private readonly remembering = newAllowance();
  private listing = newAllowance();
  private lastWithoutArgumentsMs: MonoMs = -Infinity;

  /** `entriesMax` may change at any time. */
  constructor(private readonly entriesMax: () => number) {}

  get length(): number {
    return this.entries.length;
  }

  /** Whether the arguments of a command that is being sent should be remembered. */
  remembers(nowMs: MonoMs): boolean {
    if (nowMs > this.rememberUntilMs || this.remembering.isEmpty(nowMs)) return false;
    this.remembering.take(1);
    return true;
  }

  /** A command was slow. Returns whether to `add` it. */
  onSlow(durationMs: number, nowMs: MonoMs): boolean {
    this.rememberUntilMs = nowMs + REMEMBERING_MS;
    return !this.listing.isEmpty(nowMs) || durationMs * 1000 > OUTLIER_RATIO * (this.entries[0]?.micros ?? 0);
  }

  /** `args` is null when they were not kept. Of such commands one a second is listed, by its name alone. */
  add(
    command: Omit<SlowCommand, 'id' | 'args'>,
    name: string,
    args: readonly string[] | null,
    nowMs: MonoMs,
  ): void {
    if (args === null) {
      if (nowMs - this.lastWithoutArgumentsMs < SECOND_MS) return;
      this.lastWithoutArgumentsMs = nowMs;
    }
    this.listing.take(1);
    this.entries.unshift({ id: this.nextId++, ...command, args: args ?? [name, NOT_KEPT] });
    if (this.entries.length > this.entriesMax()) this.entries.length = this.entriesMax();
  }

  /** The newest entries, at most `count`. */
  newest(count: number): readonly SlowCommand[] {
    return this.entries.slice(0, count);
  }

  reset(): void {
    this.entries = [];
    this.listing = newAllowance();
  }
}

/** An argument as the log keeps it: its beginning, with one character for each byte. */
export function shortArgument(bytes: Uint8Array): string {
  return withHiddenBytes(textOfBytes(bytes.subarray(0, ARGUMENT_BYTES_SHOWN_MAX)), bytes.length);
}

export function withHiddenBytes(shown: string, length: number): string {
  return length > shown.length ? `${shown}... (${length - shown.length} more bytes)` : shown;
}

function newAllowance(): TokenBucket {
  const bucket = new TokenBucket(BURST / PER_SECOND);
  bucket.setRate(PER_SECOND);
  return bucket;
}
