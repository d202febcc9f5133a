/**
 * Tests the checkers against the real node. Each planted bug must be caught within a bounded number of seeds, and the
 * same seed must pass without the bug.
 */
import { expect, test } from 'vitest';
import { BREAK_FAULTS, BREAK_RULES, BREAK_SWARMS, type BreakRule } from '../bugs/break-rules.js';
import { brokenEngine, CLIENT_BUG_FAULTS, CLIENT_BUGS, type ClientBug } from '../bugs/client-bugs.js';
import { isKvBug, KV_BUG_FAULTS, KV_BUGS, swarmFor, type KvBug } from '../bugs/kv-bugs.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';
import { runSimulation, type RunOptions, type RunReport } from './run.js';

/** With this many steps, one seed in five catches a stale read, and one in two catches the other bugs. */
const STEPS = 600;
const SEEDS_MAX = 40;
/** Where the search begins, if not at seed 1. These seeds caught their bugs before. An outdated one only costs time. */
const FIRST_SEEDS: Partial<Record<BreakRule | KvBug, number>> = {
  vote_before_persist: 3,
  read_without_quorum: 2,
  ignore_sessions: 2,
  keep_half_scripts: 3,
  misplace_elements: 2,
};
/** Only a checker or a node assertion counts as a catch. A timeout or a failed start doesn't. */
const CAUGHT =
  /SafetyViolation|HistoryViolation|SdkViolation|TransactionViolation|CollectionViolation|InvariantError/;

function nodeOptions(rule: BreakRule | KvBug, broken: boolean): Omit<RunOptions, 'seed' | 'steps'> {
  const faults = isKvBug(rule) ? KV_BUG_FAULTS[rule] : BREAK_FAULTS[rule];
  return {
    createNode: nodeUnderTest(broken ? rule : null),
    faults,
    swarm: isKvBug(rule) ? swarmFor(rule) : (BREAK_SWARMS[rule] ?? {}),
  };
}

function clientOptions(bug: ClientBug, broken: boolean): Omit<RunOptions, 'seed' | 'steps'> {
  const seam = broken ? { createEngine: brokenEngine(bug) } : {};
  return { createNode: nodeUnderTest(null), faults: CLIENT_BUG_FAULTS[bug], ...seam };
}

/** Runs seeds with the bug until one fails. That seed must pass without the bug. */
function expectCaught(options: (broken: boolean) => Omit<RunOptions, 'seed' | 'steps'>, firstSeed = 1): void {
  const run = (seed: number, broken: boolean): RunReport =>
    runSimulation({ seed, steps: STEPS, ...options(broken) });
  for (let seed = firstSeed; seed < firstSeed + SEEDS_MAX; seed++) {
    const broken = run(seed, true);
    if (broken.failure === null) continue;
    const whole = run(seed, false);
    expect(whole.failure).toBe(null);
    expect(whole.traceHash).not.toBe(broken.traceHash);
    // A client hit the bug first, which ended the run before a checker could detect it.
    if (broken.failure.startsWith('UnexpectedReply')) continue;
    expect(broken.failure).toMatch(CAUGHT);
    return;
  }
  expect.fail(`not caught in ${SEEDS_MAX} seeds`);
}

for (const rule of [...BREAK_RULES, ...KV_BUGS]) {
  test(`the planted bug ${rule} is caught`, () => {
    expectCaught((broken) => nodeOptions(rule, broken), FIRST_SEEDS[rule]);
  });
}

for (const bug of CLIENT_BUGS) {
  test(`the bug ${bug}, planted in the client, is caught`, () => {
    expectCaught((broken) => clientOptions(bug, broken));
  });
}
