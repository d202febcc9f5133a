/** All that a server counts about its clients' commands, for INFO, SLOWLOG and LATENCY; and CONFIG RESETSTAT. */
import type { MonoMs } from '../../base/index.js';
import type { Clock } from '../../ports/index.js';
import type { Login } from '../../access/index.js';
import type { RuntimeSettings } from './dispatch/runtime-settings.js';
import {
  CommandStatistics,
  type CommandCounters,
  type CountedCommand,
} from './statistics/command-statistics.js';
import { ErrorCounts } from './statistics/error-counts.js';
import { LatencyEvents } from './statistics/latency-events.js';
import { shortArgument, SlowLog, type SlowCommandSender } from './statistics/slow-log.js';
import { TrafficRates, type TrafficTotals } from './statistics/traffic-rates.js';

/** Counters that go up while the server runs. */
export interface Totals extends TrafficTotals {
  readonly hits: number;
  readonly misses: number;
  readonly connections: number;
  readonly rejectedConnections: number;
  readonly expiredKeys: number;
  readonly evictedKeys: number;
}

export class ServerStatistics {
  readonly commands: CommandStatistics;
  readonly errors = new ErrorCounts();
  readonly slowLog: SlowLog;
  readonly latency = new LatencyEvents();
  readonly rates = new TrafficRates();
  private baseline: Totals | null = null;

  constructor(
    rows: readonly CountedCommand[],
    counters: CommandCounters,
    private readonly settings: RuntimeSettings,
    private readonly clock: Clock,
    private readonly sinceStart: { readonly traffic: () => TrafficTotals; readonly all: () => Totals },
  ) {
    this.commands = new CommandStatistics(rows, counters);
    this.slowLog = new SlowLog(() => settings.slowLogEntriesMax);
  }

  /** A command took `settings.longMs` or more. Returns whether it is to be passed to `listSlowCommand`. */
  onLongCommand(command: CountedCommand, durationMs: number): boolean {
    const { settings, clock } = this;
    if (settings.isLatencySample(durationMs)) {
      const event = command.flags.includes('fast') ? 'fast-command' : 'command';
      this.latency.add(event, Math.floor(clock.wallMs() / 1000), Math.floor(durationMs));
    }
    return settings.isSlow(durationMs) && this.slowLog.onSlow(durationMs, clock.monoMs());
  }

  /** `args` is null when the command's arguments were not kept. */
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

  // For the other front ends (`SlowOperationLog` of api/grpc).

  isSlow(durationMs: number): boolean {
    return this.settings.isSlow(durationMs);
  }

  remembersKeys(nowMs: MonoMs): boolean {
    return this.slowLog.remembers(nowMs);
  }

  onSlowOperation(name: string, key: Uint8Array | null, durationMs: number, login: Login): void {
    if (!this.slowLog.onSlow(durationMs, this.clock.monoMs())) return;
    const { protocol, address } = login.client;
    const from = { protocol, user: login.principal.name, address, clientName: `(${protocol})` };
    this.listSlowCommand(name, key === null ? null : [name, shortArgument(key)], durationMs, from);
  }

  /** To be called about once a second. */
  sample(): void {
    this.rates.sample(this.clock.monoMs(), this.sinceStart.traffic());
  }

  /** The totals since the last reset. */
  totals(): Totals {
    const now = this.sinceStart.all();
    const { baseline } = this;
    if (baseline === null) return now;
    const since = (name: keyof Totals): number => now[name] - baseline[name];
    return {
      commands: since('commands'),
      bytesIn: since('bytesIn'),
      bytesOut: since('bytesOut'),
      hits: since('hits'),
      misses: since('misses'),
      connections: since('connections'),
      rejectedConnections: since('rejectedConnections'),
      expiredKeys: since('expiredKeys'),
      evictedKeys: since('evictedKeys'),
    };
  }

  reset(): void {
    this.baseline = this.sinceStart.all();
    this.commands.reset();
    this.errors.reset();
  }
}
