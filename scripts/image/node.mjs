/**
 * Runs the image's version of Node.js with this program's arguments, so that a run measures or tests what is shipped. That version
 * is also first on PATH. It imports only Node's own modules, so that it works in a fresh clone.
 */
import { spawnSync } from 'node:child_process';
import path from 'node:path';

import { runChild, SKIPPED_EXIT_CODE } from '../run-child.mjs';

const { status, stdout } = spawnSync('sh', ['-euc', '. .ci/tools.sh; image_node'], {
  encoding: 'utf8',
  stdio: ['ignore', 'pipe', 'inherit'],
});
if (status === 0) {
  const directory = stdout.trim();
  const env = { ...process.env, PATH: `${directory}${path.delimiter}${process.env.PATH}` };
  process.exitCode = await runChild(path.join(directory, 'node'), process.argv.slice(2), { env });
} else {
  console.log("SKIPPED: this needs the Dockerfile's version of Node.js, or micromamba to install it");
  process.exitCode = SKIPPED_EXIT_CODE;
}
