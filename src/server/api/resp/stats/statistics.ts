/** The server's command statistics for INFO, SLOWLOG and LATENCY, and their reset by CONFIG RESETSTAT. */
import { TokenBucket, type Login } from '../../../access/index.js';
import {
  decodeLatin1,
  LATENCY_BUCKETS_SECONDS,
  type MonoMs,
  type WallMs,
} from '../../../../foundation/base/index.js';
import type { Clock } from '../../../../foundation/ports/index.js';
import type { OperationTotals } from '../../front-end-metrics.js';
import type { RuntimeSettings } from '../node-operations.js';

/** Counters that only increase while the server runs. */
export interface Totals extends TrafficTotals {
  readonly hits: number;
  readonly misses: number;
  /** Reads from and writes to clients' sockets. */
  readonly reads: number;
  readonly writes: number;
  /** Clients that were disconnected to free memory, and for exceeding an output limit. */
  readonly evictedClients: number;
  readonly slowClients: number;
  readonly deniedLogins: number;
  readonly deniedCommands: number;
  readonly deniedKeys: number;
  readonly deniedChannels: number;
  readonly connections: number;
  readonly rejectedConnections: number;
  readonly expiredKeys: number;
  readonly evictedKeys: number;
  readonly evictedScripts: number;
}

export class ServerStatistics {
  readonly commands: CommandStatistics;
  readonly errors = new ErrorCounts();
  readonly slowLog: SlowLog;
  readonly latency = new LatencyEvents();
  readonly rates = new TrafficRates();
  private baseline: Totals | null = null;

  constructor(
    commands: readonly CountedCommand[],
    counters: CommandCounters,
    private readonly settings: RuntimeSettings,
    private readonly clock: Clock,
    private readonly sinceStart: { readonly traffic: () => TrafficTotals; readonly all: () => Totals },
  ) {
    this.commands = new CommandStatistics(commands, counters);
    this.slowLog = new SlowLog(() => settings.slowLogEntriesMax);
  }

  /**
   * Records a command that took at least `settings.longMs`. Returns whether it should be passed to `listSlowCommand`.
   */
  onLongCommand(command: CountedCommand, durationMs: number): boolean {
    const { settings, clock } = this;
    if (settings.isLatencySample(durationMs)) {
      const event = command.flags.includes('fast') ? 'fast-command' : 'command';
      this.latency.add(event, Math.floor(clock.wallMs() / 1000), Math.floor(durationMs));
    }
    return settings.isSlow(durationMs) && this.slowLog.onSlow(durationMs, clock.monoMs());
  }

  /** Adds a command to the slow log. `args` is null if its arguments were not kept. */
  listSlowCommand(
    name: string,
    args: readonly string[] | null,
    durationMs: number,
    from: SlowCommandSender,
  ): void {
    const { slowLog, clock } = this;
    const slow = { atMs: clock.wallMs(), micros: Math.floor(durationMs * 1000), ...from };
    slowLog.add(slow, name, args, clock.monoMs());
  }

  // For the other front ends (`SlowOperationLog` of server/api/grpc).

  isSlow(durationMs: number): boolean {
    return this.settings.isSlow(durationMs);
  }

  remembersKeys(nowMs: MonoMs): boolean {
    return this.slowLog.remembers(nowMs);
  }

  onSlowOperation(name: string, key: Uint8Array | null, durationMs: number, login: Login): void {
    if (login.client.isOwn) return;
    const { slowLog } = this;
    const nowMs = this.clock.monoMs();
    if (!slowLog.onSlow(durationMs, nowMs) || (key === null && slowLog.needsArguments(nowMs))) return;
    const { protocol, address } = login.client;
    const from = {
      protocol,
      user: login.principal.name,
      address,
      clientName: login.client.name ?? `(${protocol})`,
    };
    this.listSlowCommand(name, key === null ? null : [name, shortArgument(key)], durationMs, from);
  }

  /** Call this about once per second. */
  sample(): void {
    this.rates.sample(this.clock.monoMs(), this.sinceStart.traffic());
  }

  /** The totals since the last reset. */
  totals(): Totals {
    const now = this.sinceStart.all();
    const { baseline } = this;
    if (baseline === null) return now;
    const since = { ...now };
    for (const name of Object.keys(now) as (keyof Totals)[]) since[name] -= baseline[name];
    return since;
  }

  reset(): void {
    this.baseline = this.sinceStart.all();
    this.commands.reset();
    this.errors.reset();
  }
}

const MICROSECONDS_A_SECOND = 1e6;

/** The upper bounds of the buckets in `CommandStats.counts`. One extra bucket counts everything slower. */
export const BOUNDS_MICROS: readonly number[] = LATENCY_BUCKETS_SECONDS.map((seconds) =>
  Math.round(seconds * MICROSECONDS_A_SECOND),
);

/** The part of a command table entry that this module needs. */
export interface CountedCommand {
  readonly name: string;
  readonly flags: readonly string[];
}

/** The command counters, by command index. */
export interface CommandCounters {
  /** Returns null if no command with this index has completed. */
  totalsOfCommand(commandIndex: number): OperationTotals | null;
}

export interface CommandStats {
  readonly name: string;
  /** The number of commands that ran, including those that failed. */
  readonly calls: number;
  /** The total time from reading a command to its reply, over all calls. */
  readonly micros: number;
  /** The number of commands that were rejected before they ran, for example for a wrong number of arguments. */
  readonly rejected: number;
  readonly failed: number;
  /** The latency histogram. */
  readonly counts: Float64Array;
}

/**
 * The per-command statistics for INFO and LATENCY, derived from the front end's metrics. CONFIG RESETSTAT can't reset
 * metrics, so it saves their current values as a baseline, which is subtracted from then on.
 */
class CommandStatistics {
  /** Indexed by command index. */
  private readonly rejections: Float64Array;
  private baseline = new Map<string, CommandStats>();
  /** The total number of commands that were rejected before they ran. */
  rejectedCount = 0;

  constructor(
    private readonly commands: readonly CountedCommand[],
    private readonly metrics: CommandCounters,
  ) {
    this.rejections = new Float64Array(commands.length);
  }

  /** Counts a command that was rejected before it ran. `commandIndex` is -1 for an unknown command. */
  onRejected(commandIndex: number): void {
    this.rejectedCount++;
    if (commandIndex >= 0) this.rejections[commandIndex] = (this.rejections[commandIndex] as number) + 1;
  }

  /** Every command that was sent at least once since the last reset. */
  all(): CommandStats[] {
    return this.totals()
      .map((total) => subtract(total, this.baseline.get(total.name)))
      .filter(({ calls, rejected }) => calls + rejected > 0);
  }

  reset(): void {
    this.baseline = new Map(this.totals().map((total) => [total.name, total]));
  }

  private totals(): CommandStats[] {
    return this.commands.flatMap(({ name }, commandIndex) => {
      const totals = this.metrics.totalsOfCommand(commandIndex);
      if (totals === null) return [];
      const { durations, failures } = totals;
      const rejected = this.rejections[commandIndex] as number;
      const counts = durations.counts.slice();
      // Assume that all rejections are in the fastest bucket.
      counts[0] = Math.max(0, (counts[0] as number) - rejected);
      return {
        name,
        calls: durations.count - rejected,
        micros: Math.round(durations.sum * MICROSECONDS_A_SECOND),
        rejected,
        failed: failures - rejected,
        counts,
      };
    });
  }
}

function subtract(total: CommandStats, from: CommandStats | undefined): CommandStats {
  if (from === undefined) return total;
  return {
    name: total.name,
    calls: total.calls - from.calls,
    micros: total.micros - from.micros,
    rejected: total.rejected - from.rejected,
    failed: total.failed - from.failed,
    counts: total.counts.map((count, at) => count - (from.counts[at] as number)),
  };
}

/**
 * Returns the latency below which the fraction `part` (0 to 1) of the calls completed, interpolated within its bucket.
 */
export function percentileMicros({ counts }: CommandStats, part: number): number {
  const total = counts.reduce((sum, count) => sum + count, 0);
  let left = total * part;
  for (const [at, count] of counts.entries()) {
    const lower = BOUNDS_MICROS[at - 1] ?? 0;
    const upper = BOUNDS_MICROS[at] ?? lower;
    if (count > 0 && left <= count) return lower + ((upper - lower) * left) / count;
    left -= count;
  }
  return 0;
}

/** How long after a slow command the arguments of new commands are kept. */
const REMEMBERING_MS = 10_000;
/** The burst size and sustained rate at which commands are logged or have their arguments kept. */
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
  /** The arguments, with one character per byte. */
  readonly args: readonly string[];
}

/**
 * The slow log, newest entry first. A node has one slow log for all protocols.
 *
 * Copying every command's arguments in case it turns out to be slow would slow down all commands. A client's most
 * recent command needs no copy, because its arguments are still in the connection's parser. The arguments of pipelined
 * commands are copied only for a short time after a slow command.
 *
 * On an overloaded node, nearly every command is slow, and logging them all would make things worse. So after a burst,
 * only a few commands per second are logged, plus those that took far longer than the previous entry.
 */
class SlowLog {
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

  /** Whether to keep the arguments of a command that is being sent. */
  remembers(nowMs: MonoMs): boolean {
    if (nowMs > this.rememberUntilMs || this.remembering.isEmpty(nowMs)) return false;
    this.remembering.take(1);
    return true;
  }

  /** Records that a command was slow. Returns whether to `add` it. */
  onSlow(durationMs: number, nowMs: MonoMs): boolean {
    this.rememberUntilMs = nowMs + REMEMBERING_MS;
    return !this.listing.isEmpty(nowMs) || durationMs * 1000 > OUTLIER_RATIO * (this.entries[0]?.micros ?? 0);
  }

  /** Whether `add` would drop a command whose arguments weren't kept. */
  needsArguments(nowMs: MonoMs): boolean {
    return nowMs - this.lastWithoutArgumentsMs < SECOND_MS;
  }

  /**
   * Adds an entry. `args` is null if the arguments weren't kept. At most one such command is logged per second, and its
   * entry shows only the command's name.
   */
  add(
    command: Omit<SlowCommand, 'id' | 'args'>,
    name: string,
    args: readonly string[] | null,
    nowMs: MonoMs,
  ): void {
    if (args === null) {
      if (this.needsArguments(nowMs)) return;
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

/** Truncates an argument for the log, with one character per byte. */
function shortArgument(bytes: Uint8Array): string {
  return withHiddenBytes(decodeLatin1(bytes.subarray(0, ARGUMENT_BYTES_SHOWN_MAX)), bytes.length);
}

export function withHiddenBytes(shown: string, length: number): string {
  return length > shown.length ? `${shown}... (${length - shown.length} more bytes)` : shown;
}

function newAllowance(): TokenBucket {
  const bucket = new TokenBucket(BURST / PER_SECOND);
  bucket.setRate(PER_SECOND);
  return bucket;
}

/** Like Redis, stop counting new error codes at this number, because scripts can invent them. */
const WORDS_MAX = 128;
const WORD_BYTES_MAX = 64;
const MINUS = 45;
const BLANK = 32;
const CR = 13;

/** Counts the errors sent to clients by their first word, for INFO errorstats. */
class ErrorCounts {
  private readonly byWord = new Map<string, number>();
  total = 0;

  /** Counts the reply that begins at `at`, if it is an error. */
  count(bytes: Uint8Array, at: number): void {
    if (bytes[at] !== MINUS) return;
    let word = '';
    for (let i = at + 1; i <= at + WORD_BYTES_MAX; i++) {
      const character = bytes[i];
      if (character === undefined || character === BLANK || character === CR) break;
      word += String.fromCharCode(character);
    }
    this.total++;
    const before = this.byWord.get(word) ?? 0;
    if (before > 0 || this.byWord.size < WORDS_MAX) this.byWord.set(word, before + 1);
  }

  all(): readonly (readonly [word: string, count: number])[] {
    return [...this.byWord].sort(([a], [b]) => (a < b ? -1 : 1));
  }

  reset(): void {
    this.byWord.clear();
    this.total = 0;
  }
}

const RATE_SAMPLES_MAX = 4;

export interface TrafficTotals {
  readonly commands: number;
  readonly bytesIn: number;
  readonly bytesOut: number;
}

/**
 * Commands and bytes per second for INFO stats, averaged over the last few seconds. A timer takes the samples, so the
 * rates don't depend on how often INFO is called.
 */
class TrafficRates {
  private samples: { readonly atMs: MonoMs; readonly totals: TrafficTotals }[] = [];

  /** Call this about once per second with the totals since the start. */
  sample(atMs: MonoMs, totals: TrafficTotals): void {
    this.samples.push({ atMs, totals });
    if (this.samples.length > RATE_SAMPLES_MAX) this.samples.shift();
  }

  /** Totals per second. */
  get perSecond(): TrafficTotals {
    const first = this.samples[0];
    const last = this.samples.at(-1);
    if (first === undefined || last === undefined || last.atMs <= first.atMs) {
      return { commands: 0, bytesIn: 0, bytesOut: 0 };
    }
    const seconds = (last.atMs - first.atMs) / 1000;
    const rate = (name: keyof TrafficTotals): number => (last.totals[name] - first.totals[name]) / seconds;
    return { commands: rate('commands'), bytesIn: rate('bytesIn'), bytesOut: rate('bytesOut') };
  }

  reset(): void {
    this.samples = [];
  }
}

const LATENCY_SAMPLES_MAX = 160;

/** `fast-command` is for commands with the `fast` flag, and `command` is for all others. */
export type LatencyEvent = 'command' | 'fast-command';

export interface LatencySample {
  readonly atSeconds: number;
  readonly ms: number;
}

export interface LatencySeries {
  readonly event: string;
  /** Oldest first. Never empty. */
  readonly samples: readonly LatencySample[];
  /** The highest latency since the last reset, including samples that have been dropped. */
  readonly msMax: number;
}

/**
 * The latencies above `latency-monitor-threshold`, by event, for LATENCY. As in Redis, each event keeps its last 160
 * samples, with at most one per second.
 */
class LatencyEvents {
  private readonly series = new Map<string, { event: string; samples: LatencySample[]; msMax: number }>();

  add(event: LatencyEvent, atSeconds: number, ms: number): void {
    let series = this.series.get(event);
    if (series === undefined) {
      series = { event, samples: [], msMax: 0 };
      this.series.set(event, series);
    }
    series.msMax = Math.max(series.msMax, ms);
    const last = series.samples.at(-1);
    if (last?.atSeconds === atSeconds) {
      if (ms > last.ms) series.samples[series.samples.length - 1] = { atSeconds, ms };
      return;
    }
    series.samples.push({ atSeconds, ms });
    if (series.samples.length > LATENCY_SAMPLES_MAX) series.samples.shift();
  }

  all(): readonly LatencySeries[] {
    return [...this.series.values()];
  }

  of(event: string): LatencySeries | null {
    return this.series.get(event) ?? null;
  }

  /** Removes an event's samples. Returns false if there were none. */
  forget(event: string): boolean {
    return this.series.delete(event);
  }
}
