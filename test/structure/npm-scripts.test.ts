/** There are few npm scripts, each group lists its members, and every command that the repository mentions exists. */
import { spawnSync } from 'node:child_process';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { expect, it } from 'vitest';

import { GROUPS } from '../../scripts/groups.mjs';

const { scripts } = JSON.parse(readFileSync('package.json', 'utf8')) as { scripts: Record<string, string> };
const IGNORED = /^(\.git|node_modules|dist|build|data|pages|\.vitepress|npm-scripts\.test\.ts)$/;
const COMMAND = /npm run (?:--silent )?([a-z][\w:-]*)(?: -- ([a-z][\w-]*))?/g;

function textFiles(directory: string): string[] {
  return readdirSync(directory, { withFileTypes: true }).flatMap((entry) => {
    const file = `${directory}/${entry.name}`;
    if (IGNORED.test(entry.name)) return [];
    if (entry.isDirectory()) return textFiles(file);
    return entry.isFile() && /^[^.]+$|\.(md|tsx?|mjs|json|ya?ml|sh)$/.test(entry.name) ? [file] : [];
  });
}

function run(...words: string[]): { status: number | null; stdout: string; stderr: string } {
  return spawnSync(process.execPath, ['scripts/run.mjs', ...words], { encoding: 'utf8' });
}

it('a contributor sees at most 15 scripts, apart from those that npm runs by itself', () => {
  expect(Object.keys(scripts).filter((name) => !name.startsWith('pre')).length).toBeLessThanOrEqual(15);
});

it.each(Object.entries(GROUPS))('the group %s is a script, and its programs exist', (group, members) => {
  expect(scripts[group]).toBe(`node scripts/run.mjs ${group}`);
  const words = Object.values(members).flatMap(({ steps }) =>
    steps.filter((step) => Array.isArray(step)).flat(),
  );
  expect(words.filter((word) => word.includes('/') && !existsSync(word))).toEqual([]);
});

it('every command that a file mentions exists', () => {
  const unknown = textFiles('.').flatMap((file) =>
    [...readFileSync(file, 'utf8').matchAll(COMMAND)].flatMap(([command, script = '', member]) => {
      const members = GROUPS[script];
      const exists =
        script in scripts && (members === undefined || member === undefined || member in members);
      return exists ? [] : [`${file}: ${command}`];
    }),
  );
  expect(unknown).toEqual([]);
});

it('--help lists the members of a group, and never runs a member that has no help', () => {
  for (const words of [['--help'], ['screenshots', '--help']]) {
    const { status, stdout } = run('docs', ...words);
    expect([status, stdout.match(/^\S+ \S+ \S+( -- \S+)?/gm)]).toEqual([
      0,
      ['npm run docs', 'npm run docs -- site', 'npm run docs -- screenshots'],
    ]);
  }
});

it('an unknown or missing member is an error that lists the members', () => {
  for (const words of [['unknown'], []])
    expect(run('e2e', ...words)).toMatchObject({
      status: 2,
      stderr: expect.stringContaining('e2e -- smoke'),
    });
});

it("a member receives its options, and its exit code is the group's", () => {
  expect(run('check', 'dependencies', '--unknown')).toMatchObject({
    status: 1,
    stderr: expect.stringContaining('--unknown'),
  });
});
