/** `quorate get`, `set`, `del`, `scan` and `watch`. */
import { inspect, isDeepStrictEqual } from 'node:util';
import { Option, type Command } from 'commander';

import { QuorateError } from '../../foundation/base/errors/index.js';
import type {
  Applied,
  CacheClient,
  InspectedEntry,
  StoredKey,
  Watch,
  WatchEvent,
} from '../../client/index.js';
import { fieldOf, jsonLineOf, lineOf, terminalTextOf } from '../../operations/bytes-text.js';
import { unlessInterrupted, usageError, withCache } from '../../operations/cluster.js';
import { bytesText, count, shellWord } from '../../operations/text.js';
import { indent } from '../output/tables.js';
import { countBetween, durationMs } from '../runtime/arguments.js';
import { writeOut, type CommandRun } from '../runtime/command-run.js';
import type { CommandSetup } from '../runtime/command-setup.js';
import { EXIT } from '../runtime/exit-codes.js';

const GET_HELP = `
When piped or redirected, the output is exactly the value's bytes. On a terminal, control characters are escaped.
Exits with 1 if the key has no value or isn't a string.`;

export function defineGet(command: Command, { cluster }: CommandSetup): void {
  cluster
    .define(command, get, {
      examples: ['quorate get greeting', 'quorate get rows:7 --json', 'quorate get logo --raw > logo.png'],
    })
    .argument('<KEY>', 'the key')
    .option('--raw', 'print the stored bytes without decoding them')
    .addHelpText('after', GET_HELP);
}

async function get(run: CommandRun, key: string, { raw }: { readonly raw?: boolean }): Promise<number> {
  const { inspectKey } = await import('../../client/index.js');
  const { stored, entry } = await withCache(run, (cache) =>
    inspectKey(cache, Buffer.from(key), { withHistory: false, withEntry: raw !== true }),
  );
  const whyNot = stored === null ? 'does not exist' : entry && whyNoValue(entry);
  if (stored === null || whyNot !== null) {
    if (run.options.json === true) await writeOut(run, jsonLineOf({ key, found: false }));
    else run.printNote(`${lineOf(key)} ${whyNot}; run \`quorate explain\` for details`);
    return EXIT.failed;
  }
  if (stored.value === null) throw notAString(key, stored);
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

/** For each collection type, a Redis command that shows some elements, and the arguments that follow the key. */
const SAMPLE_COMMANDS: Readonly<Record<string, readonly [string, string]>> = {
  list: ['LRANGE', '0 99'],
  hash: ['HSCAN', '0'],
  set: ['SSCAN', '0'],
  zset: ['ZRANGE', '0 99 WITHSCORES'],
  stream: ['XRANGE', '- + COUNT 100'],
};

function notAString(key: string, { type, elements }: StoredKey): QuorateError {
  const sample = SAMPLE_COMMANDS[type]?.join(` ${shellWord(lineOf(key))} `);
  const what = `${lineOf(key)} is a ${type} with ${count(elements ?? 0, 'element')}, not a string`;
  return new QuorateError('WRONG_TYPE', what, {
    next: `view its elements in the console, or with a Redis client${sample === undefined ? '' : `: ${sample}`}`,
  });
}

/** Explains why an entry has no value that applications can read. Returns null if it has such a value. */
function whyNoValue({ kind, tags }: InspectedEntry): string | null {
  if (kind !== 'value')
    return kind === 'lease' ? 'is being loaded' : 'has no value: its loader found nothing';
  const tag = tags.find(({ state }) => state === 'hard');
  return tag === undefined ? null : `was invalidated by the tag ${lineOf(tag.name)}`;
}

/**
 * Formats a value of `msgpack` or the default encoding as JSON if that is lossless, otherwise in JavaScript notation.
 * For any other codec, returns the codec's output unchanged.
 */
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
    return null; // a bigint, a circular structure, or undefined
  }
}

/** The most that is read from standard input. The nodes enforce their own limit. */
const INPUT_BYTES_MAX = 32 * 1024 * 1024;

interface SetOptions {
  readonly ttl?: number;
  readonly keepTtl?: boolean;
  readonly ifAbsent?: boolean;
  readonly ifPresent?: boolean;
  readonly ifVersion?: number;
}

const SET_HELP = `
Put -- before a key or value that starts with a dash. Exits with 1 if the condition isn't met.`;

/** `quorate set`: writes a key, optionally only if a condition is met. */
export function defineSet(command: Command, { cluster }: CommandSetup): void {
  cluster
    .define(command, set, {
      examples: [
        'quorate set greeting hello --ttl 10m',
        'quorate set logo < logo.png',
        "quorate set greeting hi --if-version 12   # only if the key hasn't changed",
      ],
    })
    .argument('<KEY>', 'the key')
    .argument('[VALUE]', 'the value; if omitted or -, it is read from standard input')
    .option('--ttl <DURATION>', 'time to live (default: the key does not expire)', durationMs)
    .addOption(new Option('--keep-ttl', "keep the key's current TTL").conflicts('ttl'))
    .addOption(
      new Option('--if-absent', 'only if the key does not exist').conflicts(['ifPresent', 'ifVersion']),
    )
    .addOption(new Option('--if-present', 'only if the key exists').conflicts('ifVersion'))
    .option('--if-version <N>', 'only if the key has this version', countBetween(0, Number.MAX_SAFE_INTEGER))
    .addHelpText('after', SET_HELP);
}

async function set(
  run: CommandRun,
  key: string,
  given: string | undefined,
  options: SetOptions,
): Promise<number> {
  const value = given === undefined || given === '-' ? await readInput(run) : given;
  const { applied, version } = await withCache(run, (cache) =>
    awaitWrite(run, writeKey(cache, key, value, options)),
  );
  const state = version === 0 ? 'does not exist' : `has version ${version}`;
  if (run.options.json === true) await writeOut(run, jsonLineOf({ key, applied, version }));
  else if (applied) await writeOut(run, `set ${lineOf(key)}, version ${version}\n`);
  else run.printNote(`nothing was written: ${lineOf(key)} ${state}`);
  return applied ? EXIT.done : EXIT.failed;
}

async function writeKey(
  cache: CacheClient,
  key: string,
  value: Uint8Array | string,
  { ttl, keepTtl, ifAbsent, ifPresent, ifVersion }: SetOptions,
): Promise<Applied> {
  // Store exactly what the user passed, as a Redis client would.
  const as = typeof value === 'string' ? 'string' : 'raw';
  const options = { as, ...(ttl !== undefined ? { ttl } : keepTtl === true ? { keepTtl } : {}) } as const;
  if (ifVersion !== undefined) return cache.compareAndSet(key, ifVersion, value, options);
  if (ifAbsent === true) return cache.setIfAbsent(key, value, options);
  if (ifPresent === true) return cache.setIfPresent(key, value, options);
  return { applied: true, ...(await cache.set(key, value, options)) };
}

async function readInput(run: CommandRun): Promise<Uint8Array> {
  const input = run.deps.input();
  if (input === null) throw usageError('the value is missing', 'pass it after the key, or on standard input');
  const parts: Uint8Array[] = [];
  let bytes = 0;
  for await (const part of input) {
    parts.push(part);
    bytes += part.length;
    if (bytes <= INPUT_BYTES_MAX) continue;
    throw new QuorateError('TOO_LARGE', `standard input is larger than ${bytesText(INPUT_BYTES_MAX)}`, {
      next: 'nothing was written; use a smaller value',
    });
  }
  return Buffer.concat(parts);
}

/** How many keys are counted, and how many are shown, before the confirmation prompt. */
const COUNTED_MAX = 10_000;
const SHOWN_MAX = 5;

interface DelOptions {
  readonly prefix?: string;
  readonly ifVersion?: number;
}

const DEL_HELP = `
Deleting a missing key is not an error. Exits with 1 if the key's version differs from --if-version.
A prefix is not a pattern, so * matches only a literal *. Keys written while the command runs might not be deleted.`;

/** `quorate del`: deletes the named keys, or all keys with a prefix after a confirmation. */
export function defineDel(command: Command, { cluster }: CommandSetup): void {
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
    .addOption(new Option('--prefix <PREFIX>', 'delete all keys with this prefix').conflicts('ifVersion'))
    .option('--if-version <N>', 'only if the key has this version', countBetween(1, Number.MAX_SAFE_INTEGER))
    .addHelpText('after', DEL_HELP);
}

async function del(run: CommandRun, keys: string[], { prefix, ifVersion }: DelOptions): Promise<number> {
  const [key] = keys;
  if ((key === undefined) === (prefix === undefined)) throw usageError('specify either keys or --prefix');
  if (prefix === '') throw usageError('the prefix is empty', 'specify at least one character');
  if (ifVersion !== undefined && keys.length > 1) throw usageError('--if-version works with only one key');
  return withCache(run, async (cache) => {
    if (prefix !== undefined) {
      await run.confirm(`all keys that start with ${lineOf(prefix)} will be deleted`, () =>
        preview(cache, prefix),
      );
      return printDeleted(run, await awaitWrite(run, cache.deletePrefix(prefix)));
    }
    if (key === undefined || ifVersion === undefined)
      return printDeleted(run, (await awaitWrite(run, cache.deleteMany(keys))).filter(Boolean).length);
    const { applied, version } = await awaitWrite(run, cache.compareAndDelete(key, ifVersion));
    if (applied) return printDeleted(run, 1);
    if (run.options.json === true) await writeOut(run, jsonLineOf({ deleted: 0, version }));
    else
      run.printNote(
        `nothing was deleted: ${lineOf(key)} ${version === 0 ? 'does not exist' : `has version ${version}`}`,
      );
    return EXIT.failed;
  });
}

/** Waits for a write. Rejects with OUTCOME_UNKNOWN on Ctrl-C. */
function awaitWrite<T>(run: CommandRun, write: Promise<T>): Promise<T> {
  return unlessInterrupted(run.deps.tty, write, () => new QuorateError('OUTCOME_UNKNOWN', 'interrupted'));
}

async function printDeleted(run: CommandRun, deleted: number): Promise<number> {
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

interface ScanOptions {
  readonly prefix?: string;
  readonly limit?: number;
  readonly after?: string;
  readonly start?: string;
  readonly end?: string;
  readonly descending?: boolean;
  readonly unordered?: boolean;
}

const SCAN_HELP = `
A prefix is not a pattern, so * matches only a literal *. Keys that aren't plain text are printed in double quotes, with
escapes. With --json, each line is a JSON object.
A scan examines every key in the cluster, unless it is sorted and an --ordered rule covers its range (see quorate rules).`;

/** `quorate scan`: lists keys, one per line. */
export function defineScan(command: Command, { cluster }: CommandSetup): void {
  cluster
    .define(command, scan, {
      examples: [
        'quorate scan --prefix session:',
        'quorate scan --limit 100 --after rows:7   # the next page',
        'quorate scan --start event:2026-01 --end event:2026-02 --descending',
        'quorate scan --unordered | wc -l',
      ],
      timeoutHelp: 'how long to wait for each page of keys',
    })
    .option('--prefix <PREFIX>', 'only keys with this prefix')
    .option('--limit <N>', 'maximum number of keys', countBetween(1, Number.MAX_SAFE_INTEGER))
    .option('--start <KEY>', 'only this key and those that sort after it')
    .option('--end <KEY>', 'only keys that sort before this key')
    .option('--descending', 'print the highest key first')
    .option('--after <KEY>', "resume after this key, in the scan's direction")
    .addOption(
      new Option('--unordered', 'print keys as they are found, which is faster for large scans').conflicts([
        'after',
        'start',
        'end',
        'descending',
      ]),
    )
    .addHelpText('after', SCAN_HELP);
}

function scan(
  run: CommandRun,
  { prefix = '', limit, after, start, end, descending, unordered }: ScanOptions,
): Promise<void> {
  return withCache(run, async (cache) => {
    const bounds = {
      ...(limit !== undefined && { limit }),
      ...(after !== undefined && { after }),
      ...(start !== undefined && { start }),
      ...(end !== undefined && { end }),
      ...(descending && { direction: 'descending' as const }),
    };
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

type Value = Uint8Array | undefined;

interface WatchOptions {
  readonly prefix?: string[];
  readonly from?: string;
  readonly values?: boolean;
  readonly limit?: number;
}

const WATCH_HELP = `
Watches all keys unless you specify keys or prefixes. Runs until Ctrl-C, then prints the position to resume from.
Each line starts with set, touched (only the TTL changed), deleted, expired, evicted, cleared (a whole shard), or
resync (some of that shard's changes were missed). With --json, each line is a JSON object that includes its position.
A change to a collection shows the event, such as (lpush), but never a value.`;

/** `quorate watch`: prints key changes, one per line, and finally the position from which another watch can resume. */
export function defineWatch(command: Command, { cluster }: CommandSetup): void {
  cluster
    .define(command, watchKeys, {
      examples: [
        'quorate watch --prefix session:',
        'quorate watch greeting --from oldest   # start with the oldest retained change',
        'quorate watch --prefix rows: --values --json',
      ],
      timeoutHelp: 'how long to wait for the initial connection',
    })
    .argument('[KEY...]', 'keys to watch')
    .option(
      '--prefix <PREFIX>',
      'watch keys with this prefix; can be repeated',
      (prefix, others: string[] = []) => [...others, prefix],
    )
    .option('--from <POSITION>', 'now (default), oldest, or the position where an earlier watch stopped')
    .option('--values', 'also print values of up to 64 KiB, unless the key has changed since the event')
    .option('--limit <N>', 'exit after this many lines', countBetween(1, Number.MAX_SAFE_INTEGER))
    .addHelpText('after', WATCH_HELP);
}

function watchKeys(run: CommandRun, keys: string[], options: WatchOptions): Promise<void> {
  return withCache(run, (cache) => printChanges(run, openWatch(cache, keys, options), options));
}

function openWatch(cache: CacheClient, key: string[], { prefix, from, values }: WatchOptions): Watch<Value> {
  const options = { from, ...(key.length > 0 && { key }), ...(prefix !== undefined && { prefix }) };
  return values === true
    ? cache.watch({ ...options, as: 'raw' })
    : cache.watch({ ...options, values: false });
}

async function printChanges(
  run: CommandRun,
  watch: Watch<Value>,
  { limit = Infinity }: WatchOptions,
): Promise<void> {
  const isJson = run.options.json === true;
  let isInterrupted = false;
  const forgetInterrupt = run.deps.tty.onInterrupt(() => {
    isInterrupted = true;
    // Let a second Ctrl-C kill the process, in case the reader has stopped consuming the output.
    forgetInterrupt();
    watch.close();
  });
  let isOver = false;
  const note = (line: string): void => {
    if (!isOver) run.printNote(line);
  };
  // Fatal errors are thrown by the loop below.
  watch.ready().then(
    () => note('watching; press Ctrl-C to stop'),
    (error: QuorateError) => {
      if (error.code === 'UNAVAILABLE' && !isInterrupted) note(`${error.message}; retrying`);
    },
  );
  /**
   * False while an event has been taken from the watch but not yet printed. The watch's position is then already past
   * that event, so resuming from it would skip the event.
   */
  let isAllWritten = true;
  let lineCount = 0;
  try {
    for await (const event of watch) {
      isAllWritten = false;
      if (!(await writeOut(run, isJson ? jsonLineOf(changeData(event)) : `${changeText(event)}\n`))) return;
      isAllWritten = true;
      if (++lineCount === limit) break;
    }
    if (isJson) await writeOut(run, jsonLineOf({ type: 'end', position: watch.position }));
    else note(`to resume from here: --from ${watch.position}`);
  } catch (error) {
    if (isAllWritten && lineCount > 0) note(`to resume from here: --from ${watch.position}`);
    throw error;
  } finally {
    isOver = true;
    forgetInterrupt();
  }
}

function changeText(event: WatchEvent<Value>): string {
  const type = event.type.padEnd('expired'.length);
  if (!('key' in event)) return `${type}  shard ${event.shard}`;
  const value = event.value === undefined ? '' : `  ${lineOf(event.value)}`;
  const name = event.name === undefined ? '' : `  (${event.name})`;
  return `${type}  ${lineOf(event.keyBytes)}  version ${event.version}${name}${value}`;
}

function changeData(event: WatchEvent<Value>): object {
  const { type, shard, version, position } = event;
  const ofKey = 'key' in event && {
    ...(event.name !== undefined && { name: event.name }),
    ...fieldOf('key', event.keyBytes),
    ...(event.value && fieldOf('value', event.value)),
  };
  return { type, ...ofKey, shard, version, position };
}
