/** `quorate scan`: lists keys, one a line. */
import { Option, type Command } from 'commander';

import { fieldOf, jsonLineOf, lineOf } from '../../../operations/bytes-text.js';
import { countBetween } from '../../runtime/arguments.js';
import type { CommandRun } from '../../runtime/command-run.js';
import type { CommandSetup } from '../../runtime/command-setup.js';
import { withCache, writeOut } from './with-cache.js';

interface ScanOptions {
  readonly prefix?: string;
  readonly limit?: number;
  readonly after?: string;
  readonly unordered?: boolean;
}

const HELP = `
A prefix is no pattern: * stands for itself. A key that is no plain text is printed in double quotes, with escapes.
With --json each line is an object.`;

export function define(command: Command, { cluster }: CommandSetup): void {
  cluster
    .define(command, scan, {
      examples: [
        'quorate scan --prefix session:',
        'quorate scan --limit 100 --after rows:7   # the next page',
        'quorate scan --unordered | wc -l',
      ],
      timeoutHelp: 'how long to wait for each page of keys',
    })
    .option('--prefix <PREFIX>', 'only keys that begin with this')
    .option('--limit <N>', 'at most so many keys', countBetween(1, Number.MAX_SAFE_INTEGER))
    .option('--after <KEY>', 'only keys behind this one')
    .addOption(new Option('--unordered', 'print keys as they are found: faster for many').conflicts('after'))
    .addHelpText('after', HELP);
}

function scan(run: CommandRun, { prefix = '', limit, after, unordered }: ScanOptions): Promise<void> {
  return withCache(run, async (cache) => {
    const bounds = { ...(limit !== undefined && { limit }), ...(after !== undefined && { after }) };
    for await (const key of cache.scan({
      prefix,
      ...bounds,
      order: unordered ? 'none' : 'key',
      as: 'bytes',
    })) {
      const line = run.options.json === true ? jsonLineOf(fieldOf('key', key)) : `${lineOf(key)}\n`;
      if (!(await writeOut(run, line))) return;
    }
  });
}
