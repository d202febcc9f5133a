/** `quorate set`: writes a key, always or under a condition. */
import { Option, type Command } from 'commander';

import { QuorateError } from '../../../base/errors/index.js';
import type { Applied, CacheClient } from '../../../client/index.js';
import { jsonLineOf, lineOf } from '../../../operations/bytes-text.js';
import { bytesText } from '../../../operations/text.js';
import { countBetween, durationMs } from '../../runtime/arguments.js';
import type { CommandRun } from '../../runtime/command-run.js';
import type { CommandSetup } from '../../runtime/command-setup.js';
import { EXIT } from '../../runtime/exit-codes.js';
import { awaitWrite, usageError, withCache, writeOut } from './with-cache.js';

/** No more of standard input is read. The nodes have a limit of their own. */
const INPUT_BYTES_MAX = 32 * 1024 * 1024;

interface SetOptions {
  readonly ttl?: number;
  readonly keepTtl?: boolean;
  readonly ifAbsent?: boolean;
  readonly ifPresent?: boolean;
  readonly ifVersion?: number;
}

const HELP = `
Put -- before a key or value that begins with a dash. It ends with 1 if the condition doesn't hold.`;

export function define(command: Command, { cluster }: CommandSetup): void {
  cluster
    .define(command, set, {
      examples: [
        'quorate set greeting hello --ttl 10m',
        'quorate set logo < logo.png',
        'quorate set greeting hi --if-version 12   # only if nobody has changed it',
      ],
    })
    .argument('<KEY>', 'the key')
    .argument('[VALUE]', 'the value; without it, or with -, all bytes of standard input')
    .option('--ttl <DURATION>', 'time to live (default: the key does not expire)', durationMs)
    .addOption(new Option('--keep-ttl', 'keep the time to live that the key has').conflicts('ttl'))
    .addOption(new Option('--if-absent', 'only if the key is absent').conflicts(['ifPresent', 'ifVersion']))
    .addOption(new Option('--if-present', 'only if the key exists').conflicts('ifVersion'))
    .option('--if-version <N>', 'only if the key has this version', countBetween(0, Number.MAX_SAFE_INTEGER))
    .addHelpText('after', HELP);
}

async function set(
  run: CommandRun,
  key: string,
  given: string | undefined,
  options: SetOptions,
): Promise<number> {
  const value = given === undefined || given === '-' ? await readInput(run) : given;
  const { applied, version } = await withCache(run, (cache) =>
    awaitWrite(run, write(cache, key, value, options)),
  );
  const state = version === 0 ? 'is absent' : `has version ${version}`;
  if (run.options.json === true) await writeOut(run, jsonLineOf({ key, applied, version }));
  else if (applied) await writeOut(run, `set ${lineOf(key)}, version ${version}\n`);
  else run.printNote(`nothing was written: ${lineOf(key)} ${state}`);
  return applied ? EXIT.done : EXIT.failed;
}

async function write(
  cache: CacheClient,
  key: string,
  value: Uint8Array | string,
  { ttl, keepTtl, ifAbsent, ifPresent, ifVersion }: SetOptions,
): Promise<Applied> {
  const expiry = ttl !== undefined ? { ttl } : keepTtl === true ? { keepTtl } : {};
  if (ifVersion !== undefined) return cache.compareAndSet(key, ifVersion, value, expiry);
  if (ifAbsent === true) return cache.setIfAbsent(key, value, expiry);
  if (ifPresent === true) return cache.setIfPresent(key, value, expiry);
  return { applied: true, ...(await cache.set(key, value, expiry)) };
}

async function readInput(run: CommandRun): Promise<Uint8Array> {
  const input = run.deps.input();
  if (input === null)
    throw usageError('the value is missing', 'give it behind the key, or on standard input');
  const parts: Uint8Array[] = [];
  let bytes = 0;
  for await (const part of input) {
    parts.push(part);
    bytes += part.length;
    if (bytes <= INPUT_BYTES_MAX) continue;
    throw new QuorateError('TOO_LARGE', `standard input has more than ${bytesText(INPUT_BYTES_MAX)}`, {
      next: 'nothing was written; give a smaller value',
    });
  }
  return Buffer.concat(parts);
}
