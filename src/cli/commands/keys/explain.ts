/** `quorate explain`: where a key lives and what it holds, or why it is gone. */
import type { Command } from 'commander';

import { jsonLineOf } from '../../../operations/bytes-text.js';
import type { CommandRun } from '../../runtime/command-run.js';
import type { CommandSetup } from '../../runtime/command-setup.js';
import { explanationLines } from './explanation-text.js';
import { withCache, writeOut } from './with-cache.js';

const HELP = `
Why a key is gone comes from the last changes of its shard, and who asked for it from the last deleting requests
of each node. Both are short memories. The second needs the right quorate|trace, which the role admin has.
So does the tier of a key whose rule has --max-disk. The command reads the key, which counts as a use of it.`;

export function define(command: Command, { cluster }: CommandSetup): void {
  cluster
    .define(command, explain, { examples: ['quorate explain session:7', 'quorate explain rows:7 --json'] })
    .argument('<KEY>', 'the key')
    .addHelpText('after', HELP);
}

async function explain(run: CommandRun, key: string): Promise<void> {
  const { explainKey } = await import('../../../operations/explain.js');
  const explanation = await withCache(run, (cache) => explainKey(run, cache, key));
  const isJson = run.options.json === true;
  await writeOut(run, isJson ? jsonLineOf(explanation) : `${explanationLines(explanation).join('\n')}\n`);
}
