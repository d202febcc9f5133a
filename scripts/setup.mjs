/**
 * Installs the dependencies unless they already match package-lock.json, so that `npm start` and `npm test` work in a fresh
 * clone. It imports no packages.
 */
import './check-node.mjs';
import { spawnSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

const root = path.dirname(path.dirname(fileURLToPath(import.meta.url)));

function readJson(...parts) {
  const file = path.join(root, ...parts);
  return existsSync(file) ? JSON.parse(readFileSync(file, 'utf8')) : null;
}

function isInstalled() {
  // npm writes this file last, so an interrupted installation doesn't count.
  const installed = readJson('node_modules', '.package-lock.json')?.packages;
  if (installed === undefined) return false;
  return Object.entries(readJson('package-lock.json').packages).every(
    ([directory, { version, optional }]) =>
      directory === '' || optional || installed[directory]?.version === version,
  );
}

function install() {
  // Everything goes to standard error, because programs read the output of `npm start`. On Windows, npm is a batch
  // file, which only a shell can run.
  const command = 'npm ci --include=dev --no-audit --no-fund';
  return spawnSync(command, { cwd: root, shell: true, stdio: ['ignore', 2, 2] }).status === 0;
}

if (!isInstalled()) {
  console.error('setup: installing the dependencies (npm ci)');
  // Try twice, because any one of the hundreds of registry requests may fail.
  if (!install() && !install()) {
    console.error('setup: npm ci failed; check that the npm registry is reachable, and try again');
    process.exitCode = 1;
  }
}
