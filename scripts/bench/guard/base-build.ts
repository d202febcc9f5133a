/** Builds another commit in a temporary directory. The checkout and its repository are not changed. */
import { mkdirSync, readFileSync, symlinkSync } from 'node:fs';
import path from 'node:path';

import { print, UsageError, type BenchContext } from '../bench-context.js';

const STEP_MS_MAX = 600_000;

/** Returns the path of that commit's quorate.js. Throws `UsageError` if the commit doesn't exist. */
export async function buildCommit(
  { children, root, scratch }: BenchContext,
  commit: string,
): Promise<string> {
  const run = async (cwd: string, ...args: string[]): Promise<string> =>
    (await children.run(args.slice(0, 2).join(' '), args, STEP_MS_MAX, cwd)).out.trim();
  const hash = await run(
    root,
    'git',
    'rev-parse',
    '--verify',
    '--end-of-options',
    `${commit}^{commit}`,
  ).catch(() => {
    throw new UsageError(`--base: commit "${commit}" was not found in this repository`);
  });
  print(`building the base, ${await run(root, 'git', 'log', '-1', '--format=%h of %as', hash)}`);
  const directory = path.join(scratch, 'base');
  const archive = path.join(scratch, 'base.tar');
  mkdirSync(directory);
  await run(root, 'git', 'archive', '--output', archive, hash);
  await run(directory, 'tar', '-xf', archive);
  const lockOf = (checkout: string): string => readFileSync(path.join(checkout, 'package-lock.json'), 'utf8');
  if (lockOf(directory) === lockOf(root))
    symlinkSync(path.join(root, 'node_modules'), path.join(directory, 'node_modules'));
  else await run(directory, 'npm', 'ci', '--no-audit', '--no-fund');
  await run(directory, 'npm', 'run', 'build');
  return path.join(directory, 'dist', 'bin', 'quorate.js');
}
