/** `quorate doctor` tells commands that keep failing from the brief errors of failovers. */
import { expect, it } from 'vitest';
import { CommandFailures } from '../../../../src/server/api/command-failures.js';
import type { Facts } from '../../../../src/operations/findings/facts.js';
import { findFailingCommands } from '../../../../src/operations/findings/usage-findings.js';

/** Each list has the seconds at which one node fails a command. Returns the findings' severities at second 40. */
function severitiesOf(...secondsByNode: number[][]): string[] {
  const nodes = secondsByNode.map((seconds, i) => {
    let nowMs = 0;
    const failures = new CommandFailures({ monoMs: () => nowMs, wallMs: () => nowMs });
    for (const second of seconds) {
      nowMs = 1000 * second;
      failures.onCallFailed('OUTCOME_UNKNOWN');
    }
    nowMs = 40_000;
    return { id: i + 1, status: { json: JSON.stringify({ failures: failures.recent() }) } };
  });
  return findFailingCommands({ nodes } as unknown as Facts, []).map(({ severity }) => severity);
}

it('two brief bursts are not reported, on one node or on two', () => {
  expect(severitiesOf([5, 5, 6, 38, 38, 39])).toEqual([]);
  expect(severitiesOf([5, 5, 6], [38, 38, 39])).toEqual([]);
});

it('errors that go on are a problem, also if they move between nodes, and a notice once they stop', () => {
  expect(severitiesOf([20, 26, 32, 38])).toEqual(['problem']);
  expect(severitiesOf([28, 29], [34], [39])).toEqual(['problem']);
  expect(severitiesOf([5, 8, 11], [39])).toEqual(['notice']);
});
