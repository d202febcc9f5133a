/** `quorate get`: prints the value of a key. That of a namespace's entry is printed as a program would get it. */
import { inspect, isDeepStrictEqual } from 'node:util';
import type { Command } from 'commander';

import { QuorateError } from '../../../base/errors/index.js';
import type { CacheClient, InspectedEntry, InspectedKey } from '../../../client/index.js';
import { fieldOf, jsonLineOf, lineOf, terminalTextOf } from '../../../operations/bytes-text.js';
import type { CommandRun } from '../../runtime/command-run.js';
import type { CommandSetup } from '../../runtime/command-setup.js';
import { EXIT } from '../../runtime/exit-codes.js';
import { withCache, writeOut } from './with-cache.js';

const HELP = `
A pipe or a file gets the value's bytes, and nothing else. On a terminal control characters are escaped.
It ends with 1 if the key has no value.`;

export function define(command: Command, { cluster }: CommandSetup): void {
  cluster
    .define(command, get, {
      examples: ['quorate get greeting', 'quorate get rows:7 --json', 'quorate get logo --raw > logo.png'],
    })
    .argument('<KEY>', 'the key')
    .option('--raw', "the stored bytes, also of a namespace's entry")
    .addHelpText('after', HELP);
}

async function get(run: CommandRun, key: string, { raw }: { readonly raw?: boolean }): Promise<number> {
  const { stored, entry } = await withCache(run, (cache) => read(cache, key, raw === true));
  const whyNot = stored === null ? 'is absent' : entry && whyNoValue(entry);
  if (stored === null || whyNot !== null) {
    if (run.options.json === true) await writeOut(run, jsonLineOf({ key, found: false }));
    else run.printNote(`${lineOf(key)} ${whyNot}; \`quorate explain\` tells more`);
    return EXIT.failed;
  }
  const value = entry === null ? stored.value : readableValue(entry);
  const isStale = (entry?.freshMs ?? 1) <= 0 || entry?.tags.some(({ state }) => state === 'soft') === true;
  if (run.options.json === true) {
    const { version, ttlMs } = stored;
    const ofEntry = entry && { codec: entry.codec, stale: isStale };
    await writeOut(
      run,
      jsonLineOf({ key, found: true, ...fieldOf('value', value), version, ttlMs, ...ofEntry }),
    );
  } else {
    if (isStale) run.printNote('this value is stale');
    await writeOut(run, run.deps.tty.width > 0 ? terminalTextOf(value) : value);
  }
  return EXIT.done;
}

async function read(
  cache: CacheClient,
  key: string,
  isRaw: boolean,
): Promise<Pick<InspectedKey, 'stored' | 'entry'>> {
  if (isRaw) return { stored: await cache.getWithMeta(key), entry: null };
  const { inspectKey } = await import('../../../client/index.js');
  return inspectKey(cache, Buffer.from(key), { withHistory: false });
}

/** Null if the entry has a value that a program may get. */
function whyNoValue({ kind, tags }: InspectedEntry): string | null {
  if (kind !== 'value')
    return kind === 'lease' ? 'is being loaded' : 'has no value: its loader found nothing';
  const tag = tags.find(({ state }) => state === 'hard');
  return tag === undefined ? null : `was invalidated by the tag ${lineOf(tag.name)}`;
}

/** JSON where that loses nothing, and else JavaScript's notation. Bytes, JSON and what other codecs wrote stay as they are. */
function readableValue(entry: InspectedEntry): Uint8Array {
  try {
    const decoded = entry.decode();
    if (decoded === null) return entry.payload();
    const whole = { depth: null, maxArrayLength: null, maxStringLength: null };
    return Buffer.from(exactJsonOf(decoded.value) ?? inspect(decoded.value, whole));
  } catch (error) {
    const what = `the codec ${lineOf(entry.codec)} can't read the value: ${lineOf(String(error))}`;
    throw new QuorateError('WRONG_TYPE', what, { next: '--raw prints the stored bytes' });
  }
}

function exactJsonOf(value: unknown): string | null {
  try {
    const json = JSON.stringify(value);
    return isDeepStrictEqual(JSON.parse(json), value) ? json : null;
  } catch {
    return null; // a bigint, a circle, or undefined
  }
}
