/** The runner notices outdated mutants, and only a checker's report counts as a catch. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { InvariantError } from '../../../src/foundation/base/index.js';
import { MUTANTS } from '../../sim/mutants/list.js';
import { findMismatches } from '../../sim/mutants/mismatches.js';
import { plant, type Mutant } from '../../sim/mutants/mutant.js';
import { readRecordedSeeds, recordSeeds, seedsToTry } from '../../sim/mutants/recorded-seeds.js';
import { checkNodeRun, checkThrown } from '../../sim/mutants/verdict.js';
import { RaftViolation } from '../../support/raft/violation.js';
import { unknownNames } from '../../support/unknown-names.js';

describe('the list', () => {
  it('has at least 24 mutants, each with a unique name', () => {
    const names = MUTANTS.map((mutant) => mutant.name);
    expect(names.length).toBeGreaterThanOrEqual(24);
    expect(new Set(names).size).toBe(names.length);
  });

  it('is compared with the source by the runner, which names each mutant that no longer fits', () => {
    const mutantOf = (name: string, find: string, replace: string): Mutant => ({
      ...(MUTANTS[0] as Mutant),
      ...{ name, file: 'src/a.ts', find, replace, without: [] },
    });
    const mutants = [
      mutantOf('fits', 'x < y', 'x <= y'),
      mutantOf('reworded', 'x > y', 'x >= y'),
      mutantOf('idle', 'x < y', 'x < y'),
      mutantOf('renamed', 'stop()', 'halt()'),
    ];
    expect(findMismatches(mutants, () => 'if (x < y) stop();')).toEqual([
      'reworded: src/a.ts: the place to edit is gone: x > y',
      'idle: src/a.ts: the edit changes nothing',
      'renamed: src/a.ts has no halt',
    ]);
  });
});

describe('the recorded seeds', () => {
  it('cover exactly the mutants in the list', () => {
    expect(Object.keys(readRecordedSeeds()), 'run: npm run sim -- mutants --record --only NAME').toEqual(
      MUTANTS.map(({ name }) => name).sort(),
    );
  });

  it('are tried first, and take no seed away from the search', () => {
    expect(seedsToTry(3, 4)).toEqual([3, 1, 2, 4]);
    expect(seedsToTry(9, 2)).toEqual([9, 1, 2]);
    expect(seedsToTry(null, 2)).toEqual([1, 2]);
  });

  it('change only for mutants that were caught or removed', () => {
    const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-mutants-'));
    onTestFinished(() => rmSync(directory, { recursive: true }));
    const file = path.join(directory, 'seeds.json');
    writeFileSync(file, JSON.stringify({ kept: 1, shifted: 2, removed: 3 }));
    const mutants = ['kept', 'shifted', 'added', 'survivor'].map((name) => ({ name }));
    recordSeeds(Object.entries({ shifted: 7, added: 8 }), mutants, file);
    expect(readRecordedSeeds(file)).toEqual({ added: 8, kept: 1, shifted: 7 });
  });
});

it('a replacement that uses a renamed variable or member is reported', () => {
  const added = "const sum = total + state.noSuchField + state.commit; this.commit('text', sum, gone);";
  expect(unknownNames('let total, state;', added)).toEqual(['noSuchField', 'commit', 'gone']);
});

describe('plant', () => {
  const edit = { file: 'a.ts', find: 'x < y', replace: 'x <= y' };

  it('replaces the single match', () => {
    expect(plant('if (x < y) stop();', edit)).toBe('if (x <= y) stop();');
  });

  it('fails when there is no match', () => {
    expect(() => plant('if (x > y) stop();', edit)).toThrow('a.ts: the place to edit is gone');
  });

  it('fails when there are two', () => {
    expect(() => plant('x < y; x < y;', edit)).toThrow('a.ts: there is more than one place to edit');
  });
});

describe('a catch', () => {
  it('is a report from a named checker', () => {
    expect(checkNodeRun('SafetyViolation: S1: replicas 1 and 2 both lead')?.checker).toBe(
      'one leader a term',
    );
    expect(checkNodeRun('HistoryViolation: key a: no order explains\nlines')?.checker).toBe(
      'linearizability',
    );
    expect(checkThrown(new RaftViolation('log matching', 'two logs differ'))?.checker).toBe('log matching');
  });

  it('is not an assertion, a node crash, a timeout or an abandoned search', () => {
    expect(checkNodeRun('InvariantError: commit 7 beyond the log\n    at x')).toBe(null);
    expect(checkNodeRun('NodeFailure: node 2 ended: disk')).toBe(null);
    expect(checkNodeRun('LivenessFailure: after 30000 ms without faults: 2 leaders')).toBe(null);
    expect(checkNodeRun('HistoryViolation: key a: undecided after 2000000 steps')).toBe(null);
    expect(checkThrown(new InvariantError('entry 7 is committed'))).toBe(null);
  });
});
