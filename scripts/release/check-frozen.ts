/** Stops `npm publish` unless the formats of this version are frozen. */
import { VERSION } from '../../src/base/index.js';
import { freezeProblems } from './versions.js';

for (const problem of freezeProblems(VERSION)) {
  console.error(`publish: ${problem}`);
  process.exitCode = 1;
}
