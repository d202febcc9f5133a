/** `quorate watch`: prints changes of keys, one a line, and at its end the position from which another watch goes on. */
import type { Command } from 'commander';

import type { QuorateError } from '../../../base/errors/index.js';
import type { CacheClient, Watch, WatchEvent } from '../../../client/index.js';
import { fieldOf, jsonLineOf, lineOf } from '../../../operations/bytes-text.js';
import { countBetween } from '../../runtime/arguments.js';
import type { CommandRun } from '../../runtime/command-run.js';
import type { CommandSetup } from '../../runtime/command-setup.js';
import { withCache, writeOut } from './with-cache.js';

type Value = Uint8Array | undefined;

interface WatchOptions {
  readonly prefix?: string[];
  readonly from?: string;
  readonly values?: boolean;
  readonly limit?: number;
}

const HELP = `
Without keys and prefixes it watches all keys. It runs until Ctrl-C, and then tells its position.
Lines begin with set, touched (only the time to live changed), deleted, expired, evicted, cleared (a whole shard),
or resync: changes of that shard are missing. With --json each line is an object, with its position.`;

export function define(command: Command, { cluster }: CommandSetup): void {
  cluster
    .define(command, watchKeys, {
      examples: [
        'quorate watch --prefix session:',
        'quorate watch greeting --from oldest   # begin with the changes that are still kept',
        'quorate watch --prefix rows: --values --json',
      ],
      timeoutHelp: 'how long to wait for the cluster at the start',
    })
    .argument('[KEY...]', 'keys to watch')
    .option(
      '--prefix <PREFIX>',
      'keys that begin with this; may be repeated',
      (prefix, others: string[] = []) => [...others, prefix],
    )
    .option('--from <POSITION>', 'now (default), oldest, or the position at which an earlier watch ended')
    .option('--values', 'also print stored values of up to 64 KiB, unless they have changed again')
    .option('--limit <N>', 'end after so many lines', countBetween(1, Number.MAX_SAFE_INTEGER))
    .addHelpText('after', HELP);
}

function watchKeys(run: CommandRun, keys: string[], options: WatchOptions): Promise<void> {
  return withCache(run, (cache) => follow(run, open(cache, keys, options), options));
}

function open(cache: CacheClient, key: string[], { prefix, from, values }: WatchOptions): Watch<Value> {
  const options = { from, ...(key.length > 0 && { key }), ...(prefix !== undefined && { prefix }) };
  return values === true ? cache.watch({ ...options, as: 'bytes' }) : cache.watch(options);
}

async function follow(
  run: CommandRun,
  watch: Watch<Value>,
  { limit = Infinity }: WatchOptions,
): Promise<void> {
  const isJson = run.options.json === true;
  let isInterrupted = false;
  const forgetInterrupt = run.deps.tty.onInterrupt(() => {
    isInterrupted = true;
    // A second Ctrl-C ends the process, in case a reader takes no more output.
    forgetInterrupt();
    watch.close();
  });
  let isOver = false;
  const note = (line: string): void => {
    if (!isOver) run.printNote(line);
  };
  // Errors that end the watch come through the loop.
  watch.ready().then(
    () => note('watching; Ctrl-C ends it'),
    (error: QuorateError) => {
      if (error.code === 'UNAVAILABLE' && !isInterrupted) note(`${error.message}; it goes on trying`);
    },
  );
  /** False while an event was taken from the watch, and not written: the position is behind that event. */
  let isAllWritten = true;
  let lineCount = 0;
  try {
    for await (const event of watch) {
      isAllWritten = false;
      if (!(await writeOut(run, isJson ? jsonLineOf(dataOf(event)) : `${textOf(event)}\n`))) return;
      isAllWritten = true;
      if (++lineCount === limit) break;
    }
    if (isJson) await writeOut(run, jsonLineOf({ type: 'end', position: watch.position }));
    else note(`to go on from here: --from ${watch.position}`);
  } catch (error) {
    if (isAllWritten && lineCount > 0) note(`to go on from here: --from ${watch.position}`);
    throw error;
  } finally {
    isOver = true;
    forgetInterrupt();
  }
}

function textOf(event: WatchEvent<Value>): string {
  const type = event.type.padEnd('expired'.length);
  if (!('key' in event)) return `${type}  shard ${event.shard}`;
  const value = event.value === undefined ? '' : `  ${lineOf(event.value)}`;
  return `${type}  ${lineOf(event.keyBytes)}  version ${event.version}${value}`;
}

function dataOf(event: WatchEvent<Value>): object {
  const { type, shard, version, position } = event;
  const ofKey = 'key' in event && {
    ...fieldOf('key', event.keyBytes),
    ...(event.value && fieldOf('value', event.value)),
  };
  return { type, ...ofKey, shard, version, position };
}
