/** A starting node lowers its priority for a limited time. */
import { spawnSync } from 'node:child_process';
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { lowerPriorityWhileStarting } from '../../../../src/adapters/platform/priority.js';
import { skipWithout } from '../../../support/platforms/features.js';
import { autogroupsRule } from './autogroup-support.js';

class FakeAutogroup {
  readonly asked: number[] = [];
  /** How many changes to reject. */
  busy = 0;

  constructor(private current: number | null) {}

  nice(): number | null {
    return this.current;
  }

  setNice(nice: number): void {
    this.asked.push(nice);
    if (this.busy-- > 0) throw new Error('EAGAIN');
    this.current = nice;
  }
}

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

test('the priority is low for four seconds', () => {
  const group = new FakeAutogroup(0);
  lowerPriorityWhileStarting(group);
  expect(group.nice()).toBe(10);
  vi.advanceTimersByTime(3_999);
  expect(group.nice()).toBe(10);
  vi.advanceTimersByTime(1);
  expect(group.nice()).toBe(0);
});

test('retries if the kernel refuses to raise it again', () => {
  const group = new FakeAutogroup(0);
  lowerPriorityWhileStarting(group);
  group.busy = 3;
  vi.advanceTimersByTime(4_000);
  expect(group.nice()).toBe(10);
  vi.advanceTimersByTime(1_000);
  expect(group.nice()).toBe(0);
});

test('if the kernel refuses to lower it, it stays as it is', () => {
  const group = new FakeAutogroup(0);
  group.busy = 1;
  lowerPriorityWhileStarting(group);
  vi.advanceTimersByTime(10_000);
  expect(group.nice()).toBe(0);
  expect(group.asked).toHaveLength(1);
});

test.each([-5, 3, null])('a priority that a user has set (%s), or none, is not changed', (nice) => {
  const group = new FakeAutogroup(nice);
  lowerPriorityWhileStarting(group);
  vi.advanceTimersByTime(10_000);
  expect(group.asked).toEqual([]);
});

test('a priority that a user sets meanwhile stays, too', () => {
  const group = new FakeAutogroup(0);
  lowerPriorityWhileStarting(group);
  group.setNice(5);
  vi.advanceTimersByTime(10_000);
  expect(group.nice()).toBe(5);
});

/** Lowers its own priority, raises it again, and prints it before, between and after. */
const PROGRAM = `
import { autogroup } from './src/adapters/platform/priority.ts';
const told = [autogroup.nice()];
for (const nice of told[0] === null ? [] : [10, 0]) {
  while (autogroup.nice() !== nice) try { autogroup.setNice(nice) } catch {} // it takes one change in 100 ms
  told.push(autogroup.nice());
}
console.log(JSON.stringify(told));
`;

test('the kernel accepts the changes, where it has such priorities', (context) => {
  skipWithout("Linux's scheduling priorities", context);
  const words = ['--import', 'tsx', '--input-type=module', '--eval', PROGRAM];
  const tell = (command: string, before: readonly string[]): unknown =>
    JSON.parse(spawnSync(command, [...before, ...words], { encoding: 'utf8', timeout: 30_000 }).stdout);
  expect(tell('setsid', ['--wait', process.execPath])).toEqual(autogroupsRule() ? [0, 10, 0] : [null]);
  // In another process's session, the change would affect that process too.
  expect(tell(process.execPath, [])).toEqual([null]);
});
