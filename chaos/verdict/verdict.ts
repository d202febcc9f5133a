/**
 * A run has two verdicts. *Safety* must pass on any machine. *Speed* covers the checks that depend on how fast the machine
 * is, and a starved machine reports it as not measurable (docs/internals/testing.md#the-verdict).
 */
import { coresLeft, type CpuRecord } from '../processes/cpu-meter.js';
import type { Span } from '../report/outages.js';
import { firstFew, type Check } from './check.js';

/** The limits of the speed checks are meant for two cores. A machine that leaves a run fewer than this is starved. */
export const CORES_MIN = 1.5;
const WHOLE_RUN: Span = { fromMs: -Infinity, untilMs: Infinity };

export interface Verdict {
  readonly safety: 'passed' | 'failed';
  readonly speed: 'passed' | 'failed' | 'not measurable';
  /** The average number of cores that the machine left for the run, or null if that wasn't measured. */
  readonly cores: number | null;
}

/** Something that took too long, and when. */
export interface Delay extends Span {
  readonly text: string;
}

function isStarved(cpu: CpuRecord, span: Span): boolean {
  return (coresLeft(cpu, span) ?? Infinity) < CORES_MIN;
}

/** Like a fault, starvation counts only while it lasts. A delay at any other time is a problem. */
export function speedCheck(name: string, holds: string, delays: readonly Delay[], cpu: CpuRecord): Check {
  const texts = (whileStarved: boolean): string[] =>
    firstFew(delays.filter((delay) => isStarved(cpu, delay) === whileStarved).map(({ text }) => text));
  return { name, holds, problems: texts(false), kind: 'speed', unmeasurable: texts(true) };
}

/** Turns a check of how much the whole run got done into a speed check. */
export function asSpeedCheck({ name, holds, problems }: Check, cpu: CpuRecord): Check {
  const delays = problems.map((text) => ({ text, ...WHOLE_RUN }));
  return speedCheck(name, holds, delays, cpu);
}

export function verdictOf(checks: readonly Check[], cpu: CpuRecord): Verdict {
  const hasFailed = (isSpeed: boolean): boolean => failedChecks(checks, isSpeed).length > 0;
  const isMeasurable =
    !isStarved(cpu, WHOLE_RUN) && checks.every(({ unmeasurable }) => !unmeasurable?.length);
  return {
    safety: hasFailed(false) || checks.every(({ kind }) => kind === 'speed') ? 'failed' : 'passed',
    speed: hasFailed(true) ? 'failed' : isMeasurable ? 'passed' : 'not measurable',
    cores: coresLeft(cpu, WHOLE_RUN),
  };
}

function failedChecks(checks: readonly Check[], isSpeed: boolean): Check[] {
  return checks.filter((check) => (check.kind === 'speed') === isSpeed && check.problems.length > 0);
}

/** One line for each verdict. */
export function describeVerdict({ safety, speed, cores }: Verdict, checks: readonly Check[]): string[] {
  const failed = (isSpeed: boolean): string => {
    const names = failedChecks(checks, isSpeed).map(({ name }) => name);
    return names.length === 0 ? '' : `: ${names.join(', ')}`;
  };
  const left = `the machine left the run ${cores?.toFixed(2)} cores on average, and is starved while it leaves less than ${CORES_MIN}`;
  return [
    `safety      ${safety.toUpperCase()}${failed(false)}`,
    `speed       ${speed.toUpperCase()}${failed(true)}${cores === null ? '' : ` (${left})`}`,
  ];
}

/**
 * The codes 2 to 5 mean the same as for every other command (src/cli/runtime/exit-codes.ts). 77 is the usual code of a
 * test that was skipped, which is how .ci/nightly treats it.
 */
export const VERDICT_EXIT = { passed: 0, unsafe: 1, failed: 6, 'not measurable': 77 } as const;
export const VERDICT_EXIT_HELP =
  'Exit codes: 0 safety and speed passed; 1 safety failed; 6 only speed failed; 77 safety passed, and speed was not measurable.';

export function exitCodeOf({ safety, speed }: Verdict): number {
  return VERDICT_EXIT[safety === 'failed' ? 'unsafe' : speed];
}
