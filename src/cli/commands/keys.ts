/** `quorate get`, `set`, `del`, `scan` and `watch`. */
import { inspect, isDeepStrictEqual } from 'node:util';
import { Option, type Command } from 'commander';

import { QuorateError } from '../../base/errors/index.js';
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
A pipe or a file gets the value's bytes, and nothing else. On a terminal control characters are escaped.
It ends with 1 if the key has no value, or isn't a string.`;

export function defineGet(command: Command, { cluster }: CommandSetup): void {
  cluster
    .define(command, get, {
      examples: ['quorate get greeting', 'quorate get rows:7 --json', 'quorate get logo --raw > logo.png'],
    })
    .argument('<KEY>', 'the key')
    .option('--raw', "the stored bytes, also of a namespace's entry")
    .addHelpText('after', GET_HELP);
}

async function get(run: CommandRun, key: string, { raw }: { readonly raw?: boolean }): Promise<number> {
  const { inspectKey } = await import('../../client/index.js');
  const { stored, entry } = await withCache(run, (cache) =>
    inspectKey(cache, Buffer.from(key), { withHistory: false, withEntry: raw !== true }),
  );
  const whyNot = stored === null ? 'is absent' : entry && whyNoValue(entry);
  if (stored === null || whyNot !== null) {
    if (run.options.json === true) await writeOut(run, jsonLineOf({ key, found: false }));
    else run.printNote(`${lineOf(key)} ${whyNot}; \`quorate explain\` tells more`);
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

/** For each type of collection, a Redis command that shows some elements, and its arguments after the key. */
const SAMPLE_COMMANDS: Readonly<Record<string, readonly [string, string]>> = {
  list: ['LRANGE', '0 99'],
  hash: ['HSCAN', '0'],
  set: ['SSCAN', '0'],
  zset: ['ZRANGE', '0 99 WITHSCORES'],
  stream: ['XRANGE', '- + COUNT 100'],
};

function notAString(key: string, { type, elements }: StoredKey): QuorateError {
  const sample = SAMPLE_COMMANDS[type]?.join(` ${shellWord(lineOf(key))} `);
  const what = `${lineOf(key)} is a ${type} with ${count(elements ?? 0, 'element')}, and not a string`;
  return new QuorateError('WRONG_TYPE', what, {
    next: `see its elements in the console, or with a Redis client${sample === undefined ? '' : `: ${sample}`}`,
  });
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

/** No more of standard input is read. The nodes have a limit of their own. */
const INPUT_BYTES_MAX = 32 * 1024 * 1024;

interface SetOptions {
  readonly ttl?: number;
  readonly keepTtl?: boolean;
  readonly ifAbsent?: boolean;
  readonly ifPresent?: boolean;
  readonly ifVersion?: number;
}

const SET_HELP = `
Put -- before a key or value that begins with a dash. It ends with 1 if the condition doesn't hold.`;

/** `quorate set`: writes a key, always or under a condition. */
export function defineSet(command: Command, { cluster }: CommandSetup): void {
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
  const state = version === 0 ? 'is absent' : `has version ${version}`;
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

/** Before the question, so many keys are counted and so many are shown. */
const COUNTED_MAX = 10_000;
const SHOWN_MAX = 5;

interface DelOptions {
  readonly prefix?: string;
  readonly ifVersion?: number;
}

const DEL_HELP = `
A key that is absent is no failure. It ends with 1 if the key has another version than --if-version.
A prefix is no pattern: * stands for itself. Keys that are written while it runs may stay.`;

/** `quorate del`: deletes keys by their names, or after a confirmation all keys with a prefix. */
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
    .addOption(new Option('--prefix <PREFIX>', 'all keys that begin with this').conflicts('ifVersion'))
    .option('--if-version <N>', 'only if the key has this version', countBetween(1, Number.MAX_SAFE_INTEGER))
    .addHelpText('after', DEL_HELP);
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
      return printDeleted(run, await awaitWrite(run, cache.deletePrefix(prefix)));
    }
    if (key === undefined || ifVersion === undefined)
      return printDeleted(run, (await awaitWrite(run, cache.deleteMany(keys))).filter(Boolean).length);
    const { applied, version } = await awaitWrite(run, cache.compareAndDelete(key, ifVersion));
    if (applied) return printDeleted(run, 1);
    if (run.options.json === true) await writeOut(run, jsonLineOf({ deleted: 0, version }));
    else
      run.printNote(
        `nothing was deleted: ${lineOf(key)} ${version === 0 ? 'is absent' : `has version ${version}`}`,
      );
    return EXIT.failed;
  });
}

/** The result of a write. After Ctrl-C it rejects with OUTCOME_UNKNOWN. */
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
  readonly unordered?: boolean;
}

const SCAN_HELP = `
A prefix is no pattern: * stands for itself. A key that is no plain text is printed in double quotes, with escapes.
With --json each line is an object.`;

/** `quorate scan`: lists keys, one a line. */
export function defineScan(command: Command, { cluster }: CommandSetup): void {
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
    .addHelpText('after', SCAN_HELP);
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

type Value = Uint8Array | undefined;

interface WatchOptions {
  readonly prefix?: string[];
  readonly from?: string;
  readonly values?: boolean;
  readonly limit?: number;
}

const WATCH_HELP = `
Without keys and prefixes it watches all keys. It runs until Ctrl-C, and then tells its position.
Lines begin with set, touched (only the time to live changed), deleted, expired, evicted, cleared (a whole shard),
or resync: changes of that shard are missing. With --json each line is an object, with its position.
A change of a collection shows its event, such as (lpush), and never a value.`;

/** `quorate watch`: prints changes of keys, one a line, and at its end the position from which another watch goes on. */
export function defineWatch(command: Command, { cluster }: CommandSetup): void {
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
      if (!(await writeOut(run, isJson ? jsonLineOf(changeData(event)) : `${changeText(event)}\n`))) return;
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
