/** A nightly run keeps its commit and seed, continues where it stopped, and reports the commit of each part. */
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';

import { nightly, type Host, type Request } from '../../../scripts/nightly/nightly.js';
import type { Schedule, Step } from '../../../scripts/nightly/parts.js';
import type { StepOutcome } from '../../../scripts/nightly/shell.js';

const SCHEDULE: Schedule = {
  everyRun: { a: ['a'], b: ['b'] },
  turns: [{ x: ['x'] }, { y: ['y'] }, { z: ['z'] }],
  byName: { n: ['n', ['l', 'r']] },
};
const MINUTE_MS = 60_000;

/** Each part takes a minute, and has the outcome that `during` returns. Commits are named c1, c2 and so on. */
class FakeHost implements Host {
  readonly root = mkdtempSync(path.join(os.tmpdir(), 'quorate-nightly-'));
  readonly directory = path.join(this.root, 'machine');
  readonly recordFile = path.join(this.root, 'nightly.json');
  nodeVersion = '26.0.0';
  timeMs = 0;
  head = 'c1';
  schedules: Record<string, Schedule> = {};
  hasTools = true;
  during: (part: string) => StepOutcome = () => 'passed';
  frozen = '';
  ran = '';
  seeds = new Set<number>();
  output = '';

  constructor() {
    onTestFinished(() => rmSync(this.root, { recursive: true }));
  }

  nowMs = (): number => this.timeMs;
  install = (): boolean => this.hasTools;
  print = (text: string): void => void (this.output += `${text.replaceAll(/ +/g, ' ')}\n`);

  resolve(revision: string): string | null {
    if (revision === 'HEAD') return this.head;
    return /^c\d$/.test(revision) ? revision : null;
  }

  freeze(commit: string): Promise<Schedule> {
    this.frozen = commit;
    return Promise.resolve(this.schedules[commit] ?? SCHEDULE);
  }

  run(part: string, steps: readonly Step[], seed: number): Promise<StepOutcome> {
    this.ran += steps.flat().join('');
    this.seeds.add(seed);
    this.timeMs += MINUTE_MS;
    return Promise.resolve(this.during(part));
  }

  /** The other parts pass. */
  set(outcomes: Record<string, StepOutcome | 'killed'>): void {
    this.during = (part) => {
      const outcome = outcomes[part] ?? 'passed';
      if (outcome === 'killed') throw new Error('killed');
      return outcome;
    };
  }

  /** Returns the exit code, the commands that ran, and the commit that they ran on. */
  async nightly(request: Partial<Request> = {}): Promise<[number, string]> {
    this.ran = this.output = '';
    const exitCode = await nightly(SCHEDULE, { parts: [], ...request }, this);
    return [exitCode, this.ran === '' ? '' : `${this.ran} on ${this.frozen}`];
  }
}

describe.each([
  { tier: 'the default tier', all: false, parts: 'abx' },
  { tier: '--all', all: true, parts: 'abxyz' },
])('$tier', ({ all, parts }) => {
  it('runs every part despite a failure, and only the failed one after a fix', async () => {
    const host = new FakeHost();
    host.set({ b: 'failed' });
    expect(await host.nightly({ all })).toEqual([1, `${parts} on c1`]);
    host.set({});
    host.head = 'c2';
    host.nodeVersion = '26.1.0';
    expect(await host.nightly({ all })).toEqual([1, '']);
    expect(host.output).toContain('| `b` | FAILED | c1 |');

    expect(await host.nightly({ all, retry: true })).toEqual([0, 'b on c2']);
    expect(host.seeds.size).toBe(1);
    expect(await host.nightly({ all, status: true })).toEqual([0, '']);
    expect(host.output).toContain(
      '| `a` | passed | c1 | 26.0.0 | 1 min 00 s | |\n| `b` | passed | c2 | 26.1.0 | 1 min 00 s | Failed earlier on c1. |',
    );
    expect(host.output).toContain(
      `${parts.length} passed. 1 ran on another commit. Total time: ${parts.length} min`,
    );
  });

  it.each(parts.split(''))('continues on the same commit after it was killed in part %s', async (last) => {
    const host = new FakeHost();
    host.set({ [last]: 'killed' });
    await expect(host.nightly({ all })).rejects.toThrow('killed');
    expect(await host.nightly({ all, status: true })).toEqual([1, '']);
    host.set({});
    host.head = 'c2';
    expect(await host.nightly({ all })).toEqual([0, `${parts.slice(parts.indexOf(last))} on c1`]);
    expect(host.seeds.size).toBe(1);
  });

  it('continues on another machine, on another day, from the results in the checkout', async () => {
    const host = new FakeHost();
    host.set({ a: 'failed', x: 'killed' });
    await expect(host.nightly({ all })).rejects.toThrow('killed');
    expect(existsSync(host.recordFile)).toBe(false);
    expect(await host.nightly({ all, record: true })).toEqual([0, '']);
    rmSync(host.directory, { recursive: true });
    host.set({});
    host.head = 'c2';
    host.timeMs += 24 * 60 * MINUTE_MS;
    await expect(host.nightly({ all: !all, status: true })).rejects.toThrow('there is no run');
    expect(await host.nightly({ all })).toEqual([1, `${parts.slice(2)} on c1`]);
    expect(await host.nightly({ all, retry: true })).toEqual([0, 'a on c2']);
    expect(host.seeds.size).toBe(1);
  });

  it('starts again with a new commit and seed, and the same parts, after --fresh', async () => {
    const host = new FakeHost();
    host.set({ b: 'failed' });
    await host.nightly({ all });
    await host.nightly({ all, record: true });
    host.head = 'c2';
    expect(await host.nightly({ all, fresh: true })).toEqual([1, `${parts} on c2`]);
    expect(host.seeds.size).toBe(2);
  });
});

it("the checkout's results replace older ones on the machine", async () => {
  const [here, there] = [new FakeHost(), new FakeHost()];
  here.set({ a: 'killed' });
  await expect(here.nightly()).rejects.toThrow('killed');
  there.set({ x: 'killed' });
  await expect(there.nightly()).rejects.toThrow('killed');
  await there.nightly({ record: true });
  Object.assign(here, { recordFile: there.recordFile });
  expect(await here.nightly()).toEqual([0, 'x on c1']);
});

it("the machine's results are kept when another run's results replace them", async () => {
  const [here, there] = [new FakeHost(), new FakeHost()];
  await here.nightly({ seed: 1 });
  const file = path.join(here.directory, 'default.json');
  const own = readFileSync(file, 'utf8');
  there.timeMs = here.timeMs;
  await there.nightly({ seed: 7 });
  await there.nightly({ record: true });
  Object.assign(here, { recordFile: there.recordFile });
  await here.nightly({ parts: ['a'] });
  expect(here.output).toContain(`earlier results are in ${file}.previous`);
  expect(readFileSync(`${file}.previous`, 'utf8')).toBe(own);
});

it('damaged results get an error that names their file', async () => {
  const host = new FakeHost();
  writeFileSync(host.recordFile, '<<<<<<< HEAD');
  await expect(host.nightly()).rejects.toThrow(`${host.recordFile} isn't valid JSON`);
});

it('a run has the parts and commands of its own commit', async () => {
  const host = new FakeHost();
  host.schedules['c2'] = { ...SCHEDULE, everyRun: { a: ['A'], c: ['C'] } };
  expect(await host.nightly({ commit: 'c2' })).toEqual([0, 'ACx on c2']);
  await expect(host.nightly({ commit: 'lost' })).rejects.toThrow('no commit lost');
});

it('consecutive runs have new seeds, and take the long runs in turn', async () => {
  const host = new FakeHost();
  for (const parts of ['abx', 'aby', 'abz', 'abx'])
    expect(await host.nightly()).toEqual([0, `${parts} on c1`]);
  expect(host.seeds.size).toBe(4);
});

it('the first run takes its turn from the date, or from --turn', async () => {
  const host = new FakeHost();
  const list = async (request: Partial<Request>): Promise<string> => {
    expect(await host.nightly({ list: true, ...request })).toEqual([0, '']);
    return host.output.replaceAll('\n', '');
  };
  host.timeMs = 24 * 60 * MINUTE_MS;
  expect(await list({})).toBe('aby');
  expect([await list({ turn: 3 }), await list({ turn: 4 })]).toEqual(['abz', 'abx']);
  expect(await list({ all: true })).toBe('abxyz');
});

it('the two tiers keep their results apart', async () => {
  const host = new FakeHost();
  host.set({ b: 'failed' });
  await host.nightly();
  expect(await host.nightly({ all: true })).toEqual([1, 'abxyz on c1']);
  expect(await host.nightly({ retry: true })).toEqual([1, 'b on c1']);
});

it('named parts count toward the run, and run on HEAD even if they have passed', async () => {
  const host = new FakeHost();
  expect(await host.nightly({ parts: ['a', 'z'] })).toEqual([0, 'az on c1']);
  host.head = 'c2';
  expect(await host.nightly()).toEqual([0, 'bx on c1']);
  host.set({ z: 'failed' });
  expect(await host.nightly({ parts: ['z'] })).toEqual([1, 'z on c2']);
  expect(await host.nightly({ retry: true, commit: 'c1' })).toEqual([1, 'z on c1']);
  expect(host.seeds.size).toBe(1);
  await expect(host.nightly({ parts: ['a', 'unknown'] })).rejects.toThrow('there is no part "unknown"');
  expect(host.ran).toBe('');
});

it('reduced settings reach every command of a part, and the table and the exit code show them', async () => {
  const host = new FakeHost();
  await expect(host.nightly({ with: '-1' })).rejects.toThrow('needs the names');
  expect(await host.nightly({ parts: ['n'], with: '-1' })).toEqual([77, 'n -1l -1r -1 on c1']);
  expect(host.output).toContain('| `n` | passed | c1 | 26.0.0 | 1 min 00 s | Reduced with `-1`. |');
  expect(host.output).toContain('Of 4 parts: 1 passed; 3 not run yet. 1 ran with reduced settings.');
});

it('another commit, seed or turn never changes an unfinished run', async () => {
  const host = new FakeHost();
  await host.nightly({ parts: ['a'], seed: 7 });
  for (const other of [{ seed: 8 }, { turn: 2 }, { commit: 'c2' }])
    await expect(host.nightly(other)).rejects.toThrow('the unfinished run tests commit c1, with seed 7');
  expect(await host.nightly({ parts: ['b'], seed: 8 })).toEqual([0, 'b on c1']);
  expect(await host.nightly({ seed: 7 })).toEqual([0, 'bx on c1']);
  expect([...host.seeds]).toEqual([7, 8]);
});

it('a run fails if a part is too slow, or if a tool is missing', async () => {
  const host = new FakeHost();
  host.during = () => {
    host.timeMs += 40 * MINUTE_MS;
    return 'passed';
  };
  expect(await host.nightly({ parts: ['a'] })).toEqual([1, 'a on c1']);
  expect(host.output).toContain('TOO SLOW');
  host.hasTools = false;
  expect(await host.nightly()).toEqual([1, '']);
});

it.each([
  ['skipped', 'skipped'],
  ['unmeasurable', 'safe, but speed not measurable'],
] as const)(
  "a part that is %s isn't a pass, hides no failure, and doesn't stop the rotation",
  async (a, text) => {
    const host = new FakeHost();
    host.set({ a, b: 'failed' });
    expect(await host.nightly()).toEqual([1, 'abx on c1']);
    host.set({ a });
    expect(await host.nightly({ retry: true })).toEqual([77, 'b on c1']);
    expect(host.output).toContain(`Of 3 parts: 2 passed; 1 ${text}.`);
    expect(await host.nightly({ status: true })).toEqual([77, '']);
    expect(await host.nightly()).toEqual([77, 'aby on c1']);
    expect(await host.nightly({ parts: ['a'] })).toEqual([77, 'a on c1']);
  },
);
