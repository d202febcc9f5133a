/**
 * A fixture for turn loop and gateway tests. It provides virtual time, a node's clock and timers, a quiet logger, and a
 * `fatal` that throws. Nothing runs until the test advances time with `run`.
 */
import { MetricsRegistry, Prng, type Fatal } from '../../../src/foundation/base/index.js';
import type { Entropy, Logger } from '../../../src/foundation/ports/index.js';
import { SimLoop } from '../../sim/world/loop.js';
import { NodeClock, NodeTimers, SeededEntropy } from '../../sim/world/ports.js';

export class LoopWorld {
  readonly loop = new SimLoop();
  readonly prng: Prng;
  readonly clock: NodeClock;
  readonly timers: NodeTimers;
  readonly entropy: Entropy;
  readonly metrics = new MetricsRegistry();
  private clocks = 0;

  constructor(seed = 1) {
    this.prng = new Prng(seed);
    this.clock = this.nodeClock();
    this.timers = this.timersOf(this.clock);
    this.entropy = new SeededEntropy(this.prng.stream('entropy'));
  }

  /** A clock for another node, with the given wall clock offset and rate. */
  nodeClock(wallOffsetMs = 0, rate = 1): NodeClock {
    const clock = new NodeClock(this.loop, rate, 1000 * ++this.clocks);
    clock.wallOffsetMs = wallOffsetMs;
    return clock;
  }

  timersOf(clock: NodeClock): NodeTimers {
    return new NodeTimers(this.loop, this.loop.owner(), clock, 'timer');
  }

  /** Advances time and runs everything that becomes due. */
  run(ms: number): void {
    this.loop.runUntil(this.loop.now() + ms);
  }

  /** Advances time until `holds` returns true. Fails after `ms`. */
  until(holds: () => boolean, what: string, ms = 20_000): void {
    const endMs = this.loop.now() + ms;
    while (!holds()) {
      if (this.loop.now() >= endMs) throw new Error(`not within ${ms} ms: ${what}`);
      this.run(5);
    }
  }

  /** Sums a counter over all label sets that match `labels`. */
  count(name: string, labels: Readonly<Record<string, string>> = {}): number {
    const family = this.metrics.list().find((f) => f.name === name);
    if (family === undefined) return 0;
    let sum = 0;
    for (const { labels: own, cell } of family.cells) {
      const agrees = Object.entries(labels).every(([key, value]) => own[key] === value);
      if (agrees && 'value' in cell) sum += cell.value;
    }
    return sum;
  }
}

export const quietLogger: Logger = {
  debug: () => undefined,
  info: () => undefined,
  warn: () => undefined,
  error: () => undefined,
  child: () => quietLogger,
};

export const throwingFatal: Fatal = (reason, message, cause) => {
  throw new Error(`fatal ${reason}: ${message} (${String(cause)})`);
};
