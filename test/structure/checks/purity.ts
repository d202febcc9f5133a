/**
 * The pure modules must compile without Node.js or browser types, so that `setTimeout`, `process`, `performance` and
 * `crypto` don't resolve. (`Date` and `Math.random` still resolve, so checks/words.ts bans them.)
 */
import { spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';

import type { CheckResult } from './tree.js';
import { sourceFiles } from './tree.js';

const PURE_CONFIG = 'tsconfig.pure.json';
const COMPILER = 'node_modules/typescript-native/bin/tsc';

export function checkPurity(tree: string): CheckResult {
  const { include } = JSON.parse(readFileSync(PURE_CONFIG, 'utf8')) as { include: string[] };
  const directories = include.map((pattern) => pattern.slice('src/'.length, pattern.indexOf('/**')));
  const files = sourceFiles(tree, directories).map((file) => path.resolve(tree, file));
  if (files.length === 0) return { files: 0, problems: [] };
  const project = mkdtempSync(path.join(os.tmpdir(), 'quorate-pure-'));
  const compilerOptions = { rootDir: path.resolve(tree) };
  const config = { extends: path.resolve(PURE_CONFIG), compilerOptions, include: [], files };
  writeFileSync(path.join(project, 'tsconfig.json'), JSON.stringify(config));
  const { status, stdout, stderr } = spawnSync(process.execPath, [COMPILER, '-p', project], {
    encoding: 'utf8',
  });
  rmSync(project, { recursive: true });
  return { files: files.length, problems: status === 0 ? [] : `${stdout}${stderr}`.trim().split('\n') };
}
