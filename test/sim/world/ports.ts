/**
 * A node's clock, timers, entropy and logger, built on the loop. Each node has its own clocks, with an offset and a
 * rate error that survive crashes, as on a real machine. No node ever sees the loop's true time.
 */
import type { Prng } from '../../../src/foundation/base/index.js';
import type {
  Clock,
  Compressor,
  Entropy,
  LogFields,
  Logger,
  Timers,
} from '../../../src/foundation/ports/index.js';
import type { Owner, SimLoop } from './loop.js';

/** The start of simulated wall-clock time. The value is arbitrary. */
const EPOCH_MS = 1_800_000_000_000;

/** Each event loop turn takes some time, which also keeps chains of `soon` calls from stopping the clock. */
const TURN_MS = 0.01;

export class NodeClock implements Clock {
  /** The wall clock's offset. Faults change it while the node runs. */
  wallOffsetMs = 0;
  private monoRate: number;
  /** The monotonic clock showed `fromMonoMs` at `fromMs`, when its rate was last set. */
  private fromMs = 0;
  private fromMonoMs: number;

  constructor(
    private readonly loop: SimLoop,
    /** Milliseconds of this node's wall clock per true millisecond. The value is close to 1. */
    private wallRate: number,
    monoStartMs: number,
  ) {
    this.monoRate = wallRate;
    this.fromMonoMs = monoStartMs;
  }

  /** Milliseconds of the monotonic clock per true millisecond. */
  get rate(): number {
    return this.monoRate;
  }

  /** Stops the drift of both clocks, as a time service does. */
  synchronize(): void {
    this.wallRate = 1;
    this.setRate(0);
  }

  /** Makes the monotonic clock run at this rate from now on, without a jump. 0 restores its own rate. */
  setRate(rate: number): void {
    this.fromMonoMs = this.monoMs();
    this.fromMs = this.loop.now();
    this.monoRate = rate === 0 ? this.wallRate : rate;
  }

  monoMs(): number {
    return this.fromMonoMs + (this.loop.now() - this.fromMs) * this.monoRate;
  }

  wallMs(): number {
    return Math.floor(EPOCH_MS + this.loop.now() * this.wallRate + this.wallOffsetMs);
  }
}

export class NodeTimers implements Timers {
  constructor(
    private readonly loop: SimLoop,
    private readonly owner: Owner,
    private readonly clock: NodeClock,
    private readonly name: string,
  ) {}

  after(delayMs: number, run: () => void): () => void {
    return this.loop.schedule(this.owner, Math.max(delayMs / this.clock.rate, TURN_MS), () => {
      this.loop.note(this.name);
      run();
    });
  }

  soon(run: () => void): void {
    this.loop.schedule(this.owner, TURN_MS, run);
  }
}

export class SeededEntropy implements Entropy {
  constructor(private readonly prng: Prng) {}

  u32(): number {
    return this.prng.u32();
  }

  below(limit: number): number {
    return this.prng.below(limit);
  }

  bytes(count: number): Uint8Array {
    return Uint8Array.from({ length: count }, () => this.prng.below(256));
  }
}

/** Keeps a node's last log lines for the failure report, and formats only the lines that are shown. */
export class KeptLog {
  private readonly lines: { atMs: number; level: string; event: string; fields: LogFields }[] = [];

  constructor(
    private readonly loop: SimLoop,
    private readonly name: string,
    private readonly print: ((line: string) => void) | null,
    private readonly onLine: (event: string, fields: LogFields) => void,
    private readonly linesMax = 200,
  ) {}

  logger(bound: LogFields = {}): Logger {
    const at =
      (level: string) =>
      (event: string, fields: LogFields = {}): void =>
        this.add(level, event, { ...bound, ...fields });
    return {
      // Debug lines are numerous and expensive, so they are kept only if they are printed.
      debug: this.print === null ? () => undefined : at('debug'),
      info: at('info'),
      warn: at('warn'),
      error: at('error'),
      child: (fields) => this.logger({ ...bound, ...fields }),
    };
  }

  add(level: string, event: string, fields: LogFields): void {
    const line = { atMs: this.loop.now(), level, event, fields };
    this.onLine(event, fields);
    if (this.print !== null) this.print(this.format(line));
    this.lines.push(line);
    if (this.lines.length > this.linesMax) this.lines.shift();
  }

  tail(): string[] {
    return this.lines.map((line) => this.format(line));
  }

  private format(line: { atMs: number; level: string; event: string; fields: LogFields }): string {
    const time = line.atMs.toFixed(2).padStart(10);
    return `${time} ${this.name} ${line.level} ${line.event} ${describeFields(line.fields)}`;
  }
}

function describeFields(fields: LogFields): string {
  return JSON.stringify(fields, (_key, value: unknown) => {
    if (typeof value === 'bigint') return String(value);
    if (value instanceof Error) return value.message;
    return value;
  });
}

/** Doesn't compress. The real codec has its own tests, and would take most of a run's time. */
export const plainCompressor: Compressor = {
  compress: (plain) => plain.slice(),
  decompress: (packed, plainBytes) => {
    if (packed.length !== plainBytes) throw new Error(`${packed.length} bytes, expected ${plainBytes}`);
    return packed.slice();
  },
};
