/** Safety and speed get separate verdicts, and only other processes can make the speed not measurable. */
import { expect, onTestFinished, test, vi } from 'vitest';

import { StepLimits } from '../../../chaos/cluster/step-limits.js';
import {
  coresLeft,
  NO_CPU_RECORD,
  takenByOthers,
  type CpuRecord,
} from '../../../chaos/processes/cpu-meter.js';
import { mayCauseErrors } from '../../../chaos/report/reported-outages.js';
import { checkAvailability } from '../../../chaos/verdict/check-availability.js';
import { checkTimeouts } from '../../../chaos/verdict/check-calls.js';
import { describeCheck, type Check } from '../../../chaos/verdict/check.js';
import {
  asSpeedCheck,
  describeVerdict,
  exitCodeOf,
  speedCheck,
  verdictOf,
} from '../../../chaos/verdict/verdict.js';
import { checkFailovers } from '../../failover/checks.js';

/** Takes the cores that were left in each period of ten seconds. */
function machine(...cores: number[]): CpuRecord {
  let leftMs = 0;
  const samples = [0, ...cores].map((each, i) => ({ atMs: 10_000 * i, leftMs: (leftMs += 10_000 * each) }));
  return { coresMax: 2, samples };
}

const IDLE = machine(2, 2, 2, 2);
const STARVED = machine(1, 1, 1, 1);
const SAFE: Check = { name: 'sets', holds: 'all is there', problems: [] };
const UNSAFE: Check = { ...SAFE, problems: ['a is missing'] };
const OUTAGE = { text: 'an outage', fromMs: 11_000, untilMs: 19_000 };

function outcomeOf(checks: readonly Check[], cpu: CpuRecord): string {
  const verdict = verdictOf(checks, cpu);
  return `${verdict.safety}, ${verdict.speed}, ${exitCodeOf(verdict)}`;
}

test.each([
  ['an idle machine', SAFE, [], IDLE, 'passed, passed, 0'],
  ['an outage on an idle machine', SAFE, [OUTAGE], IDLE, 'passed, failed, 6'],
  ['an outage on a machine that was not measured', SAFE, [OUTAGE], NO_CPU_RECORD, 'passed, failed, 6'],
  ['a starved machine', SAFE, [], STARVED, 'passed, not measurable, 77'],
  ['a quota of one core', SAFE, [], { ...IDLE, coresMax: 1 }, 'passed, not measurable, 77'],
  ['an outage during a short starvation', SAFE, [OUTAGE], machine(2, 1, 2, 2), 'passed, not measurable, 77'],
  ['a short starvation without an effect', SAFE, [], machine(2, 1, 2, 2), 'passed, passed, 0'],
  ['an outage between two starvations', SAFE, [OUTAGE], machine(0.2, 2, 0.2, 0.2), 'passed, failed, 6'],
  ['lost data on an idle machine', UNSAFE, [OUTAGE], IDLE, 'failed, failed, 1'],
  ['lost data on a starved machine', UNSAFE, [OUTAGE], STARVED, 'failed, not measurable, 1'],
])('the verdicts and the exit code for %s', (_, safety, delays, cpu, expected) => {
  expect(outcomeOf([safety, speedCheck('availability', 'no outage', delays, cpu)], cpu)).toBe(expected);
});

test("starvation doesn't hide a shard that is stuck", () => {
  const outcome = (untilMs: number, faulty: number): string => {
    const outages = [{ shard: 1, fromMs: 0, untilMs, replicas: 3, faulty }];
    return outcomeOf([SAFE, checkAvailability([{ firstSlot: 0, lastSlot: 9, outages }], STARVED)], STARVED);
  };
  expect(outcome(119_000, 1)).toBe('passed, not measurable, 77');
  expect(outcome(120_000, 1)).toBe('failed, not measurable, 1');
  expect(outcome(120_000, 2)).toBe('passed, not measurable, 77');
});

test.each([
  ['kill', 'passed, passed, 0'],
  ['clock', 'passed, failed, 6'],
  ['checkpoint', 'passed, failed, 6'],
  ['transfer', 'passed, failed, 6'],
])('the verdicts for a call that times out during the fault %s', (kind, expected) => {
  const failures = [{ ...OUTAGE, text: 'CLUSTERDOWN the shard is not available' }];
  const counts = { client: 'proxy', calls: 2, duplicated: 0, lost: 0, wrongReplies: 0, failures };
  const faults = [{ ...OUTAGE, kind }].filter(mayCauseErrors);
  expect(outcomeOf([SAFE, checkTimeouts(counts, IDLE, faults, [OUTAGE])], IDLE)).toBe(expected);
});

test('safety does not pass without a check', () => {
  expect(verdictOf([], IDLE).safety).toBe('failed');
});

test('too little work is not measurable only if the whole run was starved, and the summary still shows it', () => {
  const little = { name: 'enough', holds: 'enough was done', problems: ['only 3 operations'] };
  expect(asSpeedCheck(little, machine(2, 1, 2, 2)).problems).toEqual(little.problems);
  const checks = [SAFE, asSpeedCheck(little, STARVED)];
  expect([...describeVerdict(verdictOf(checks, STARVED), checks), ...checks.flatMap(describeCheck)]).toEqual([
    'safety      PASSED',
    'speed       NOT MEASURABLE (the machine left the run 1.00 cores on average, and is starved while it leaves less than 1.5)',
    '  ok    sets: all is there',
    '  ?     enough: not measurable: only 3 operations',
  ]);
});

test('in the failover run, no fault excuses anything, and starvation only makes timeouts not measurable', () => {
  const outcome = (cpu: CpuRecord, change: object, splits = 1): string => {
    const client = {
      client: 'sdk',
      calls: 100,
      crossing: 10,
      hits: 1,
      duplicated: 0,
      lost: 0,
      wrongReplies: 0,
    };
    const clients = [{ ...client, failures: [], ...change }];
    return outcomeOf(checkFailovers({ clients, splits, slowSteps: [], cpu }, true), cpu);
  };
  const timeout = { failures: [{ text: 'OUTCOME_UNKNOWN no reply', fromMs: 1_000, untilMs: 6_000 }] };
  expect(outcome(IDLE, {})).toBe('passed, passed, 0');
  expect(outcome(IDLE, timeout)).toBe('passed, failed, 6');
  expect(outcome(STARVED, timeout)).toBe('passed, not measurable, 77');
  for (const change of [
    { duplicated: 1 },
    { lost: 1 },
    { crossing: 9 },
    { failures: [{ text: 'ERR', fromMs: 0, untilMs: 1 }] },
  ])
    expect(outcome(STARVED, change)).toBe('failed, not measurable, 1');
  expect(outcome(IDLE, {}, 0)).toBe('failed, passed, 1');
});

test('a step that misses its limit is slow, and fails only once it is stuck', async () => {
  let nowMs = 0;
  const clock = vi.spyOn(performance, 'now').mockImplementation(() => nowMs);
  onTestFinished(() => clock.mockRestore());
  const limits = new StepLimits();
  /** The step is polled after this time, and succeeds at the next poll. */
  const step = (tookMs: number): Promise<void> => {
    let polls = 0;
    const isDone = (): boolean => {
      if (polls++ === 0) nowMs += tookMs;
      return polls > 1;
    };
    return limits.until(isDone, 'it is ready', 60_000);
  };
  await expect(step(61_000)).rejects.toThrow('timed out after 60000 ms');
  const slowSteps = limits.tolerateSlowSteps();
  await step(61_000);
  await expect(step(181_000)).rejects.toThrow('timed out after 180000 ms');
  expect(slowSteps.map(({ text }) => text)).toEqual(['it took 61 s until it is ready; the limit is 60 s']);
});

test('a span is measured between the samples around it', () => {
  expect(coresLeft(machine(2, 1, 0), { fromMs: 11_000, untilMs: 21_000 })).toBe(0.5);
  expect(coresLeft(machine(2, 1, 0), { fromMs: 31_000, untilMs: 32_000 })).toBe(null);
});

test("only other processes and the hypervisor take CPU time from a run, however much the run's own processes use", () => {
  const stat = (pid: number, parent: number, ticks: string, flags = 0): string =>
    `${pid} (a) b) R ${parent} 0 0 0 0 ${flags} 0 0 0 0 ${ticks} 20 0`;
  const kernelTicks = new Map<number, number>();
  const taken = (times: string, ...processes: string[]): number => {
    const files = {
      status: 'Cpus_allowed_list:\t0-1\n',
      processes: [stat(10, 1, '0 0 0 0'), '', ...processes],
    };
    const all = `cpu  9 9 9 9 9 9 9 9\ncpu0 ${times}\ncpu1 0 0 0 100 0 0 0 0\ncpu2 100 0 0 0 0 0 0 0\n`;
    const { cores, takenMs } = takenByOthers(10, kernelTicks, { ...files, machine: all });
    expect(cores).toBe(2);
    return takenMs;
  };
  const busy = '60 10 30 0 0 0 0 0';
  expect(taken('0 0 0 50 40 5 5 0', stat(11, 10, '0 0 0 0')), 'a node that hangs').toBe(0);
  expect(taken(busy, stat(11, 10, '70 30 0 0')), 'a node that spins').toBe(0);
  expect(
    taken(busy, stat(11, 10, '0 0 40 10'), stat(12, 11, '30 20 0 0')),
    'descendants, dead or alive',
  ).toBe(0);
  expect(taken(busy, stat(11, 1, '70 30 0 0')), 'another process').toBe(1_000);
  expect(taken('0 0 0 60 0 0 0 40'), 'the hypervisor').toBe(400);
  expect(taken(busy, stat(5, 2, '0 100 0 0', 0x200000)), 'a kernel thread').toBe(0);
  expect(taken(busy), 'a kernel thread that has exited').toBe(0);
});
