/** The order in which a node starts its cross-shard transactions. */
import { expect, it } from 'vitest';

import { Latches, type Latch } from '../../../src/gateway/transactions/latches.js';
import type { Timers } from '../../../src/ports/index.js';
import { call } from '../../support/loop/commands.js';

function createLatches() {
  const timeouts = new Set<() => void>();
  const after = (_delayMs: number, run: () => void) => {
    timeouts.add(run);
    return () => timeouts.delete(run);
  };
  const latches = new Latches({ after } as unknown as Timers);
  const started: string[] = [];
  const held = new Map<string, Latch>();
  return {
    started,
    timeouts,
    acquire(name: string, keys: string[], waitMsMax = 500): void {
      const pieces = keys.map((key) => ({ slot: 0, request: call('incr', key) }));
      latches.acquire({ pieces, join: null }, waitMsMax, (latch) => {
        started.push(name);
        held.set(name, latch);
      });
    },
    release: (name: string) => latches.release(held.get(name) as Latch),
  };
}

it('starts transactions on different keys at once, even if one names a key twice', () => {
  const { acquire, started } = createLatches();
  acquire('first', ['a', 'b', 'a']);
  acquire('second', ['c']);
  expect(started).toEqual(['first', 'second']);
});

it('starts transactions on the same keys in their order, each after all of its predecessors', () => {
  const { acquire, release, started, timeouts } = createLatches();
  acquire('first', ['a', 'b']);
  acquire('second', ['c']);
  acquire('third', ['a', 'b', 'c']);
  acquire('fourth', ['a']);
  release('first');
  expect(started).toEqual(['first', 'second']);
  release('second');
  expect(started).toEqual(['first', 'second', 'third']);
  release('third');
  release('fourth');
  acquire('fifth', ['a', 'b', 'c']);
  expect(started).toEqual(['first', 'second', 'third', 'fourth', 'fifth']);
  expect(timeouts.size).toBe(0);
});

it('starts a transaction only once when it stops waiting for a stuck one', () => {
  const { acquire, release, started, timeouts } = createLatches();
  acquire('stuck', ['a']);
  acquire('impatient', ['a'], 0);
  acquire('patient', ['a']);
  expect(started).toEqual(['stuck', 'impatient']);
  for (const run of timeouts) run();
  release('stuck');
  release('impatient');
  expect(started).toEqual(['stuck', 'impatient', 'patient']);
});
