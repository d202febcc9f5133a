/**
 * Every file that the docs mention must exist. A name may be the end of a path: `replication/host/host.ts` matches
 * `src/replication/host/host.ts`.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { sep } from 'node:path';
import { expect, it } from 'vitest';

const DIRECTORIES = [
  'src',
  'console',
  'chaos',
  'test',
  'docs',
  'examples',
  'scripts',
  'packages',
  'proto',
  'deploy',
  '.ci',
];
const files = DIRECTORIES.flatMap((directory) =>
  readdirSync(directory, { recursive: true, encoding: 'utf8' }).map(
    (name) => `/${directory}/${name.replaceAll(sep, '/')}`,
  ),
)
  .filter((name) => !/\/(node_modules|dist|site\/pages)\//.test(name))
  .concat(readdirSync('.').map((name) => `/${name}`));
const pages = files.filter((name) => name.endsWith('.md') && name !== '/CHANGELOG.md');

/** A name in backticks: a file with its extension, or a test without it (`unit/shard/kv/feed/feed`). */
const FILE = /`(?:\.\.\/)*(\w[\w./-]*\.(?:ts|mjs|cjs|md|proto|json|yml|go))`/g;
const TEST = /`((?:unit|property|conformance|sim|integration|structure)\/[\w./-]+)`/g;
/** Example names, and files that are created at run time. */
const ELSEWHERE = [
  'recipe.mjs',
  'out.json',
  'settings.json',
  'cluster.json',
  'doctor.json',
  'events.json',
  'missing.json',
  'faults.json',
  'verdict.json',
  'default.json',
  'all.json',
  'manifest.json',
  'ID/manifest.json',
  'dist/sbom.cdx.json',
  'quorate-VERSION.cdx.json',
];

function isThere(name: string): boolean {
  if (ELSEWHERE.includes(name)) return true;
  const end = `/${name.replace(/\/$/, '')}`;
  return files.some((file) => [end, `${end}.ts`, `${end}.test.ts`].some((name) => file.endsWith(name)));
}

it.each(pages)('%s mentions only files that exist', (page) => {
  const text = readFileSync(`.${page}`, 'utf8');
  const named = [...text.matchAll(FILE), ...text.matchAll(TEST)].map(([, name = '']) => name);
  expect([...new Set(named)].filter((name) => !isThere(name))).toEqual([]);
});
