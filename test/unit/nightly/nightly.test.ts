/** A nightly run keeps its seed, continues where it stopped, and reports the commit of each part. */
import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';

import { nightly, type Host, type Request } from '../../../scripts/nightly/nightly.js';
import type { Schedule, Step } from '../../../scripts/nightly/parts.js';
import { runSteps, type StepOutcome } from '../../../scripts/nightly/shell.js';
import { skipWithout } from '../../support/platforms/features.js';

const SCHEDULE: Schedule = {
  everyRun: { a: ['a'], b: ['b'] },
  turns: [{ x: ['x'] }, { y: ['y'] }, { z: ['z'] }],
};
const MINUTE_MS = 60_000;

/** Each part takes a minute, and passes unless `during` says otherwise. */
class FakeHost implements Host {
  readonly directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-nightly-'));
  timeMs = 0;
  head = 'c1';
  hasTools = true;
  during: (part: string) => boolean | Promise<boolean> = () => true;
  skipped = '';
  ran = '';
  seeds = new Set<number>();
  output = '';

  constructor() {
    onTestFinished(() => rmSync(this.directory, { recursive: true }));
  }

  nowMs = (): number => this.timeMs;
  commit = (): string => this.head;
  install = (): boolean => this.hasTools;
  print = (line: string): void => void (this.output += `${line}\n`);

  async run(steps: readonly Step[], seed: number): Promise<StepOutcome> {
    this.ran += steps.join('');
    this.seeds.add(seed);
    this.timeMs += MINUTE_MS;
    if (steps.join('') === this.skipped) return 'skipped';
    return (await this.during(steps.join(''))) ? 'passed' : 'failed';
  }

  /** Returns the exit code, and the parts that ran. */
  async nightly(request: Partial<Request> = {}): Promise<[number, string]> {
    this.ran = this.output = '';
    return [await nightly(SCHEDULE, { parts: [], ...request }, this), this.ran];
  }
}

describe.each([
  { tier: 'the default tier', all: false, parts: 'abx' },
  { tier: '--all', all: true, parts: 'abxyz' },
])('$tier', ({ all, parts }) => {
  it('runs every part despite a failure, and only the failed one after a fix', async () => {
    const host = new FakeHost();
    host.during = (part) => part !== 'b';
    expect(await host.nightly({ all })).toEqual([1, parts]);
    expect(await host.nightly({ all, status: true })).toEqual([1, '']);
    expect(host.output).toMatch(/b +c1 .*FAILED/);

    host.during = () => true;
    host.head = 'c2';
    expect(await host.nightly({ all })).toEqual([0, 'b']);
    expect(host.seeds.size).toBe(1);
    expect(host.output).toMatch(/a +c1 .*passed\n.*b +c2 .*passed\n.*x +c1 .*passed/);
    expect(host.output).toContain('NOT ON ONE CLEAN COMMIT: c1, c2');
    expect(await host.nightly({ all, status: true })).toEqual([0, '']);
  });

  it.each(parts.split(''))('continues with the same seed after it was killed in part %s', async (last) => {
    const host = new FakeHost();
    host.during = (part) => {
      if (part === last) throw new Error('killed');
      return true;
    };
    await expect(host.nightly({ all })).rejects.toThrow('killed');
    expect(await host.nightly({ all, status: true })).toEqual([1, '']);
    host.during = () => true;
    expect(await host.nightly({ all })).toEqual([0, parts.slice(parts.indexOf(last))]);
    expect(host.seeds.size).toBe(1);
    expect(host.output).toContain(`have passed in ${parts.length} min 00 s, on commit c1`);
  });

  it('starts again with a new seed and the same parts after --fresh', async () => {
    const host = new FakeHost();
    host.during = (part) => part !== 'b';
    await host.nightly({ all });
    expect(await host.nightly({ all, fresh: true })).toEqual([1, parts]);
    expect(host.seeds.size).toBe(2);
  });
});

it('consecutive runs have new seeds, and take the long runs in turn', async () => {
  const host = new FakeHost();
  for (const parts of ['abx', 'aby', 'abz', 'abx']) expect(await host.nightly()).toEqual([0, parts]);
  expect(host.seeds.size).toBe(4);
});

it('a new checkout takes its turn from the date, or from --turn', async () => {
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

it('the two tiers keep their progress apart', async () => {
  const host = new FakeHost();
  host.during = (part) => part !== 'b';
  await host.nightly();
  expect(await host.nightly({ all: true })).toEqual([1, 'abxyz']);
  expect(await host.nightly()).toEqual([1, 'b']);
});

it('named parts count toward the run, and run even if they have passed', async () => {
  const host = new FakeHost();
  expect(await host.nightly({ parts: ['a', 'z'] })).toEqual([0, 'az']);
  expect(await host.nightly()).toEqual([0, 'bx']);
  host.during = () => false;
  expect(await host.nightly({ parts: ['z'] })).toEqual([1, 'z']);
  expect(await host.nightly()).toEqual([1, 'z']);
  expect(host.seeds.size).toBe(1);
  expect(await host.nightly({ parts: ['a', 'unknown'] })).toEqual([2, '']);
});

it('another seed or turn never changes an unfinished run', async () => {
  const host = new FakeHost();
  await host.nightly({ parts: ['a'], seed: 7 });
  expect(await host.nightly({ seed: 8 })).toEqual([2, '']);
  expect(await host.nightly({ turn: 2 })).toEqual([2, '']);
  expect(await host.nightly({ parts: ['b'], seed: 8 })).toEqual([0, 'b']);
  expect(await host.nightly({ seed: 7 })).toEqual([0, 'bx']);
  expect([...host.seeds]).toEqual([7, 8]);
});

describe('a second command that runs during the last part', () => {
  /** Its parts fail. Returns the first command's exit code. */
  async function overlap(host: FakeHost, second: Partial<Request>): Promise<number> {
    host.during = async (part) => {
      if (part !== 'x') return true;
      host.during = () => false;
      await host.nightly(second);
      return true;
    };
    return (await host.nightly())[0];
  }

  it('fails the run if it repeats a part and that part fails', async () => {
    const host = new FakeHost();
    expect(await overlap(host, { parts: ['a'] })).toBe(1);
    expect(await host.nightly()).toEqual([1, 'a']);
  });

  it('keeps the run that it has started with --fresh', async () => {
    const host = new FakeHost();
    await overlap(host, { fresh: true });
    expect(await host.nightly({ status: true })).toEqual([1, '']);
  });
});

it('a dirty tree, or one that changes during a part, is not reported as a commit', async () => {
  const host = new FakeHost();
  host.head = 'c1-dirty';
  await host.nightly();
  expect(host.output).toContain('NOT ON ONE CLEAN COMMIT: c1-dirty');
  host.head = 'c1';
  host.during = () => Boolean((host.head = 'c2'));
  await host.nightly();
  expect(host.output).toContain('NOT ON ONE CLEAN COMMIT: c1-dirty, c2');
});

it('a run fails if a part is too slow, or if a tool is missing', async () => {
  const host = new FakeHost();
  host.during = () => Boolean((host.timeMs += 40 * MINUTE_MS));
  expect(await host.nightly({ parts: ['a'] })).toEqual([1, 'a']);
  expect(host.output).toContain('TOO SLOW');
  host.hasTools = false;
  expect(await host.nightly()).toEqual([1, '']);
});

it("a skipped part isn't a pass, hides no failure, and doesn't stop the rotation", async () => {
  const host = new FakeHost();
  host.skipped = 'a';
  host.during = (part) => part !== 'b';
  expect(await host.nightly()).toEqual([1, 'abx']);
  host.during = () => true;
  expect(await host.nightly()).toEqual([77, 'ab']);
  expect(host.output).toMatch(/a +c1 .*SKIPPED[^]*2 of 3 parts have passed/);
  expect(await host.nightly({ status: true })).toEqual([77, '']);
  expect(await host.nightly()).toEqual([77, 'aby']);
  expect(await host.nightly({ parts: ['a'] })).toEqual([77, 'a']);
});

it('a part fails if any of its commands fails, and still runs the others', async (context) => {
  skipWithout('a Unix shell', context);
  const lines: string[] = [];
  const shell = {
    environment: { ...process.env, QUORATE_TEST_SEED: '7' },
    print: (text: string) => void lines.push(...text.split('\n')),
  };
  expect(await runSteps(['true', ['true', 'true']], shell)).toBe('passed');
  expect(await runSteps([['false', 'true']], shell)).toBe('failed');
  expect(await runSteps([['true', 'false']], shell)).toBe('failed');
  expect(await runSteps(['true', 'exit 77'], shell)).toBe('skipped');
  expect(await runSteps(['exit 77', 'false'], shell)).toBe('failed');
  expect(await runSteps(['false', ['echo $((seed + 1))', 'true']], shell)).toBe('failed');
  expect(lines.at(-1)).toBe('8');
});
