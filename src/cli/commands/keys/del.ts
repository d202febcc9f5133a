/** `quorate del`: deletes keys by their names, or after a confirmation all keys with a prefix. */
import { Option, type Command } from 'commander';

import type { CacheClient } from '../../../client/index.js';
import { jsonLineOf, lineOf } from '../../../operations/bytes-text.js';
import { count, indent } from '../../../operations/text.js';
import { countBetween } from '../../runtime/arguments.js';
import type { CommandRun } from '../../runtime/command-run.js';
import type { CommandSetup } from '../../runtime/command-setup.js';
import { EXIT } from '../../runtime/exit-codes.js';
import { awaitWrite, usageError, withCache, writeOut } from './with-cache.js';

/** Before the question, so many keys are counted and so many are shown. */
const COUNTED_MAX = 10_000;
const SHOWN_MAX = 5;

interface DelOptions {
  readonly prefix?: string;
  readonly ifVersion?: number;
}

const HELP = `
A key that is absent is no failure. It ends with 1 if the key has another version than --if-version.
A prefix is no pattern: * stands for itself. Keys that are written while it runs may stay.`;

export function define(command: Command, { cluster }: CommandSetup): void {
  cluster
    .define(command, del, {
      examples: [
        'quorate del greeting',
        'quorate del lock:7 --if-version 12',
        'quorate del --prefix session:',
      ],
      asks: true,
    })
    .argument('[KEY...]', 'the keys')
    .addOption(new Option('--prefix <PREFIX>', 'all keys that begin with this').conflicts('ifVersion'))
    .option('--if-version <N>', 'only if the key has this version', countBetween(1, Number.MAX_SAFE_INTEGER))
    .addHelpText('after', HELP);
}

async function del(run: CommandRun, keys: string[], { prefix, ifVersion }: DelOptions): Promise<number> {
  const [key] = keys;
  if ((key === undefined) === (prefix === undefined)) throw usageError('name either keys or a --prefix');
  if (prefix === '') throw usageError('the prefix is empty', 'give at least one character');
  if (ifVersion !== undefined && keys.length > 1) throw usageError('--if-version is for one key');
  return withCache(run, async (cache) => {
    if (prefix !== undefined) {
      await run.confirm(`all keys that begin with ${lineOf(prefix)} will be deleted`, () =>
        preview(cache, prefix),
      );
      return report(run, await awaitWrite(run, cache.deletePrefix(prefix)));
    }
    if (key === undefined || ifVersion === undefined)
      return report(run, (await awaitWrite(run, cache.deleteMany(keys))).filter(Boolean).length);
    const { applied, version } = await awaitWrite(run, cache.compareAndDelete(key, ifVersion));
    if (applied) return report(run, 1);
    if (run.options.json === true) await writeOut(run, jsonLineOf({ deleted: 0, version }));
    else
      run.printNote(
        `nothing was deleted: ${lineOf(key)} ${version === 0 ? 'is absent' : `has version ${version}`}`,
      );
    return EXIT.failed;
  });
}

async function report(run: CommandRun, deleted: number): Promise<number> {
  await writeOut(
    run,
    run.options.json === true ? jsonLineOf({ deleted }) : `deleted ${count(deleted, 'key')}\n`,
  );
  return EXIT.done;
}

async function preview(cache: CacheClient, prefix: string): Promise<string[]> {
  const shown: string[] = [];
  let found = 0;
  for await (const key of cache.scan({ prefix, order: 'none', limit: COUNTED_MAX, as: 'bytes' }))
    if (++found <= SHOWN_MAX) shown.push(lineOf(key));
  const amount = `${found === COUNTED_MAX ? 'at least ' : ''}${count(found, 'key')} with this prefix`;
  return [found > SHOWN_MAX ? `${amount}, such as` : amount, ...indent(shown.sort())];
}
