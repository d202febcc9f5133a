/**
 * The `prepare` script, which builds the package when npm installs it from a Git URL or a directory. npm doesn't run
 * `prepack` then. It imports only Node's own modules, because the dependencies may be missing.
 *
 * npm also runs `prepare` after `npm ci` in a clone, which must stay quick, and in `npm pack`, after `prepack` has built
 * everything. package.json skips this file where it doesn't exist, as in the first steps of the Dockerfile.
 */
import { spawnSync } from 'node:child_process';

/** npm sets `npm_package_resolved` only for a package that it has fetched, and not for the project itself. */
const { npm_package_resolved: source, npm_command: command, ...env } = process.env;

if (source !== undefined && command !== 'pack' && command !== 'publish') {
  // The dependencies belong in this directory, even if the package is being installed globally.
  const local = { ...env, npm_config_global: 'false', npm_config_location: 'project' };
  // On Windows, npm is a batch file, which only a shell can run.
  const { status } = spawnSync('node scripts/setup.mjs && npm run prepack', {
    env: local,
    shell: true,
    stdio: ['ignore', 2, 2],
  });
  process.exitCode = status ?? 1;
}
