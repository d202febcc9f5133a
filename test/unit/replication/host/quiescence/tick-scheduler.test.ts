/** Quiesced replicas with expired items are woken soon, but never all at once. */
import { expect, test } from 'vitest';
import { Counter } from '../../../../../src/foundation/base/index.js';
import type { Replica } from '../../../../../src/replication/group/index.js';
import { TickScheduler } from '../../../../../src/replication/host/quiescence.js';

const TICK_MS = 50;

/** Quiesced replicas, some of which have expired items. They quiesce again as soon as they are woken. */
class Sleepers {
  readonly due = new Set<number>();
  readonly woken: number[] = [];
  looks = 0;
  private readonly scheduler: TickScheduler;

  constructor(count: number) {
    const replicas = Array.from({ length: count }, (_, group): [number, Replica] => {
      const wakeToReap = (): boolean => {
        this.looks++;
        if (this.due.has(group)) this.woken.push(group);
        return this.due.has(group);
      };
      return [group, { quiescence: { wakeToReap } } as unknown as Replica];
    });
    this.scheduler = new TickScheduler(new Map(replicas), TICK_MS, new Counter());
  }

  run(ms: number): void {
    for (let left = ms; left > 0; left -= TICK_MS) this.scheduler.tick(() => false);
  }
}

test('one replica among a thousand is woken within a second of its due time', () => {
  const sleepers = new Sleepers(1000);
  sleepers.run(700);
  for (const group of [3, 500, 999]) {
    sleepers.due.clear();
    sleepers.due.add(group);
    sleepers.woken.length = 0;
    sleepers.run(1000 + TICK_MS);
    expect(sleepers.woken).toContain(group);
  }
  expect(sleepers.looks).toBeLessThanOrEqual(4000);
});

test.each([1000, 5000])(
  'if all %i replicas always have expired items, each is woken about once a minute',
  (count) => {
    const sleepers = new Sleepers(count);
    for (let group = 0; group < count; group++) sleepers.due.add(group);
    sleepers.run(60_000 + TICK_MS);
    expect(new Set(sleepers.woken).size).toBe(count);
    expect(sleepers.woken.length).toBeLessThanOrEqual(1.25 * count);
  },
);
