/** Which ranking parameters the adaptive policy chooses under which load, and how much memory that takes. */
import { describe, expect, it } from 'vitest';
import { Prng } from '../../../src/base/index.js';
import {
  AdaptivePolicy,
  LONG_WINDOW,
  ShadowCache,
  SHORT_WINDOW,
} from '../../../src/store/eviction/frequency-ranking.js';

function mix(key: number): number {
  let x = Math.imul(key ^ (key >>> 16), 0x21f0aaad);
  x = Math.imul(x ^ (x >>> 15), 0x735a2d97);
  return (x ^ (x >>> 15)) >>> 0;
}

/** Random numbers, half of which are below a tenth of `keys`. */
function skewed(prng: Prng, keys: number): number {
  return Math.floor(keys * prng.unit() ** 3.3);
}

describe('the choice between two ranking parameters', () => {
  const ITEMS = 2000;

  function ask(choice: AdaptivePolicy, reads: number, keyOf: (i: number) => number): number {
    let changes = 0;
    for (let i = 0; i < reads; i++) if (choice.onRead(mix(keyOf(i)))) changes++;
    return changes;
  }

  it('stays with the long window for a loop, a skewed load, and a skewed load with scans', () => {
    const prng = new Prng(1);
    const streams: ((i: number) => number)[] = [
      (i) => i % (2 * ITEMS),
      () => skewed(prng, 10 * ITEMS),
      (i) => ((i & 3) === 3 ? 1_000_000 + i : skewed(prng, 10 * ITEMS)),
    ];
    for (const stream of streams) {
      const choice = new AdaptivePolicy(ITEMS, 7);
      expect(ask(choice, 100 * ITEMS, stream)).toBe(0);
      expect(choice.parameters).toBe(LONG_WINDOW);
    }
  });

  it('takes the short window while the hot set changes, and goes back when it no longer does', () => {
    const prng = new Prng(2);
    const choice = new AdaptivePolicy(ITEMS, 7);
    ask(choice, 100 * ITEMS, (i) => Math.floor(i / (10 * ITEMS)) * 1_000_000 + skewed(prng, 10 * ITEMS));
    expect(choice.parameters).toBe(SHORT_WINDOW);
    ask(choice, 100 * ITEMS, (i) => i % (2 * ITEMS));
    expect(choice.parameters).toBe(LONG_WINDOW);
  });

  it('keeps its choice when it is resized for another number of items', () => {
    expect(new AdaptivePolicy(ITEMS, 7, SHORT_WINDOW).parameters).toBe(SHORT_WINDOW);
  });

  it('takes less than 24 KiB however many items there are', () => {
    for (const items of [64, 1000, 2048, 2049, 1_000_000, 100_000_000]) {
      expect(new AdaptivePolicy(items, 7).memoryBytes).toBeLessThan(24 * 1024);
    }
  });
});

describe.each([LONG_WINDOW, SHORT_WINDOW])('a shadow cache with parameters %j', (parameters) => {
  it('has a hit for the latest keys, and never for more keys than it can hold', () => {
    const shadow = new ShadowCache(50, parameters, 3);
    for (let key = 0; key < 50; key++) shadow.onRead(mix(key));
    expect(shadow.hits).toBe(0);
    for (let key = 0; key < 50; key++) shadow.onRead(mix(key));
    expect(shadow.hits).toBe(50);
    // When 5,000 keys are requested in a loop, a cache of 50 hits at most 1% of the time.
    shadow.hits = 0;
    for (let i = 0; i < 50_000; i++) shadow.onRead(mix(100 + (i % 5000)));
    expect(shadow.hits).toBeLessThanOrEqual(500);
  });

  it('adds a written key without counting a hit', () => {
    const shadow = new ShadowCache(50, parameters, 3);
    shadow.onWrite(mix(1));
    shadow.onWrite(mix(1));
    expect(shadow.hits).toBe(0);
    shadow.onRead(mix(1));
    expect(shadow.hits).toBe(1);
  });
});
