/**
 * `npm run check -- dependencies`: checks the licenses of all packages, and looks for known vulnerabilities in the shipped
 * ones.
 */
import { spawnSync } from 'node:child_process';
import { Command } from 'commander';

import { checkAudit } from './audit.js';
import { licenseProblems } from './licenses.js';
import { packagesOf, readLockFile } from './locked-packages.js';

const { requireAudit } = new Command('npm run check -- dependencies')
  .description('check the licenses of all packages, and check the shipped packages for known vulnerabilities')
  .option('--require-audit', 'fail if the registry does not support audits', false)
  .parse()
  .opts<{ requireAudit: boolean }>();

const packages = packagesOf(readLockFile());
const problems = licenseProblems(packages);
for (const problem of problems) console.log(`FAILED licenses: ${problem}`);
if (problems.length === 0)
  console.log(`ok licenses: all ${packages.length} packages have an allowed license`);

const args = ['audit', '--include', 'dev', '--json', '--fetch-timeout', '20000'];
const { stdout, error } = spawnSync('npm', args, { encoding: 'utf8' });
const { outcome, text } = checkAudit(error?.message ?? stdout, packages);
console.log(`${outcome} audit: ${text}`);

if (problems.length > 0 || outcome === 'FAILED' || (outcome === 'SKIPPED' && requireAudit))
  process.exitCode = 1;
