/** The mutant list matches the current source, and only a checker's report counts as a catch. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { InvariantError } from '../../../src/foundation/base/index.js';
import { MUTANTS } from '../../sim/mutants/list.js';
import { editsOf, plant } from '../../sim/mutants/mutant.js';
import { readRecordedSeeds, recordSeeds, seedsToTry } from '../../sim/mutants/recorded-seeds.js';
import { checkNodeRun, checkThrown } from '../../sim/mutants/verdict.js';
import { RaftViolation } from '../../support/raft/violation.js';
import { unknownNames } from '../../support/unknown-names.js';

const ROOT = new URL('../../../', import.meta.url);
const sources = new Map<string, string>();

function sourceOf(file: string): string {
  const known = sources.get(file) ?? readFileSync(new URL(file, ROOT), 'utf8');
  sources.set(file, known);
  return known;
}

describe('the list', () => {
  it('has at least 24 mutants, each with a unique name', () => {
    const names = MUTANTS.map((mutant) => mutant.name);
    expect(names.length).toBeGreaterThanOrEqual(24);
    expect(new Set(names).size).toBe(names.length);
  });

  for (const mutant of MUTANTS) {
    it(`${mutant.name} matches the source exactly once, and changes it`, () => {
      const changed = new Map<string, string>();
      for (const edit of editsOf(mutant)) {
        expect(edit.file).toMatch(/^src\/.*\.ts$/);
        const before = changed.get(edit.file) ?? sourceOf(edit.file);
        const after = plant(before, edit);
        expect(after).not.toBe(before);
        changed.set(edit.file, after);
      }
      for (const file of changed.keys()) {
        const added = editsOf(mutant).flatMap((edit) => (edit.file === file ? edit.replace : []));
        expect(unknownNames(sourceOf(file), added.join('\n'))).toEqual([]);
      }
    });
  }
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
