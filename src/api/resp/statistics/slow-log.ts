/**
 * The commands that took longest to answer, newest first, for SLOWLOG. A node has one such log for all protocols.
 *
 * To keep the arguments of every command until it is answered would slow all of them down. Those of the command that a
 * client sent last are still in its parser. For clients that send several at once, arguments are remembered only while
 * slow commands occur, and of a bounded number of commands each second.
 */
import type { MonoMs, WallMs } from '../../../base/index.js';
import { textOfBytes } from '../../../kv/index.js';

/** How long arguments are remembered after a slow command. */
const REMEMBERING_MS = 10_000;
const REMEMBERED_PER_SECOND = 1_000;
const SECOND_MS = 1_000;
export const ARGUMENT_BYTES_SHOWN_MAX = 128;
const NOT_KEPT = '(arguments not kept)';

export interface SlowCommand {
  readonly id: number;
  readonly atMs: WallMs;
  readonly micros: number;
  /** With one character for each byte. */
  readonly args: readonly string[];
  readonly protocol: string;
  readonly user: string;
  readonly address: string;
  readonly clientName: string;
}

export class SlowLog {
  private entries: SlowCommand[] = [];
  private nextId = 0;
  private rememberUntilMs: MonoMs = -Infinity;
  private secondFromMs: MonoMs = -Infinity;
  private rememberedThisSecond = 0;
  private lastWithoutArgumentsMs: MonoMs = -Infinity;

  /** `entriesMax` may change at any time. */
  constructor(private readonly entriesMax: () => number) {}

  get length(): number {
    return this.entries.length;
  }

  /** Whether the arguments of a command that is being sent should be remembered. */
  remembers(nowMs: MonoMs): boolean {
    if (nowMs > this.rememberUntilMs) return false;
    if (nowMs - this.secondFromMs >= SECOND_MS) {
      this.secondFromMs = nowMs;
      this.rememberedThisSecond = 0;
    }
    return this.rememberedThisSecond++ < REMEMBERED_PER_SECOND;
  }

  /** A command was slow. Returns whether to `add` it: of those whose arguments were not kept, one a second is listed. */
  admits(hasArguments: boolean, nowMs: MonoMs): boolean {
    this.rememberUntilMs = nowMs + REMEMBERING_MS;
    if (hasArguments) return true;
    if (nowMs - this.lastWithoutArgumentsMs < SECOND_MS) return false;
    this.lastWithoutArgumentsMs = nowMs;
    return true;
  }

  /** `args` is null when they were not kept. Then the command is listed by its name alone. */
  add(command: Omit<SlowCommand, 'id' | 'args'>, name: string, args: readonly string[] | null): void {
    this.entries.unshift({ id: this.nextId++, ...command, args: args ?? [name, NOT_KEPT] });
    if (this.entries.length > this.entriesMax()) this.entries.length = this.entriesMax();
  }

  /** The newest entries, at most `count`. */
  newest(count: number): readonly SlowCommand[] {
    return this.entries.slice(0, count);
  }

  reset(): void {
    this.entries = [];
  }
}

/** An argument as the log keeps it: its beginning, with one character for each byte. */
export function shortArgument(bytes: Uint8Array): string {
  return withHiddenBytes(textOfBytes(bytes.subarray(0, ARGUMENT_BYTES_SHOWN_MAX)), bytes.length);
}

export function withHiddenBytes(shown: string, length: number): string {
  return length > shown.length ? `${shown}... (${length - shown.length} more bytes)` : shown;
}
