/** Prints the settings that a node started here would use, in quorate.yaml syntax, with the origin of each value. */
import { QuorateError } from '../../foundation/base/errors/index.js';
import { describeSettings } from '../../foundation/settings/index.js';
import { alignColumns } from '../output/tables.js';
import type { CliDeps, ServerRequest } from './cli-deps.js';

/** Throws one error that lists all invalid settings. */
export async function printSettings(
  deps: CliDeps,
  request: Omit<ServerRequest, 'watchParent'>,
  isJson = false,
): Promise<void> {
  const read = await deps.readSettings(request);
  if (!read.ok) {
    const next = 'fix the problems above; `quorate server --help` lists the settings';
    const code = read.reason === 'usage' ? 'INVALID_ARGUMENT' : 'REJECTED';
    throw new QuorateError(code, read.problems.join('\n  '), { next });
  }
  read.loaded.warnings.forEach((warning) => deps.printError(`quorate: ${warning}`));
  const settings = describeSettings(read.loaded);
  if (isJson) {
    const plain = settings.map(({ name, value, origin }) => ({ name, value, origin }));
    deps.print(JSON.stringify({ settings: plain }, null, 2));
  } else {
    alignColumns(settings.map(({ yaml, givenBy }) => [yaml, `# ${givenBy}`])).forEach((line) =>
      deps.print(line),
    );
  }
}
