/**
 * Example calls for every command in the registry, for tests that iterate over all commands. The examples come from the
 * recordings in test/data/resp, so recording a new command adds it to these tests.
 */
import { DATA_COMMAND_LIST, type Command } from '../../../../../src/shard/kv/index.js';
import { storesResult, storesUnion } from '../../../../../src/shard/kv/commands/collections.js';
import { callWith } from '../../../../support/loop/commands.js';
import { cmd } from '../../../shard/kv/kv-driver.js';
import { loadRecordings } from './recordings.js';

export interface Call {
  readonly command: Command;
  readonly database: number;
  /** The name and the arguments, with one character per byte. */
  readonly words: readonly string[];
}

export interface Example extends Call {
  /** The writes that came before it in its recording. */
  readonly setup: readonly Call[];
  /** Whether Redis' reply was not an error. */
  readonly succeeds: boolean;
}

/**
 * These commands can't be recorded, because Redis lacks them or, for SCAN, uses different cursors. Each script starts
 * with an empty shard, so the first write gets version 1.
 */
const INTERNAL_SCRIPTS = [
  'set k v, get-with-meta k, get-with-meta absent, watch-stamp k, watch-stamp absent, watch-marker absent 0 7 1, watch-marker k 0 8 1, watch-marker absent 1 7 0, watch-marker absent 2 7 0, key-info k, scan-page 0 10, scan-page 0 10 k*, key-after 0',
  'rpush {k}l v, xgroup create {k}s g $ mkstream, readiness {k}l list - {k}l zset - {k}s stream $ {k}s stream 0 {k}s group g',
  'set k v, scan-page 0 10 * -1 0 9000 4294967296 8192, flush-slots 0 16383 0',
  'set k v, rpush l a, scan 0, scan 0 TYPE list COUNT 100, scan 0 MATCH k*',
  'set {k}a v, get-many-with-meta {k}absent {k}a {k}a',
  'set k v, count-keys 0 \0',
  'set k v, pop-ranges k',
  'set k v, scan-page 0 10 * -1 0 9000 4294967296 1 a z 5 1',
  'set k v, publish-with k \0\0\0\0\x01c\0\0\0\x01m',
  'rpush k a, export-key k 99, import-key k \x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0v 0, import-key k \x02\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x04\x01\x01\x01a 3',
  'set k v, read-range k 0 9 0 0 0, stage-piece {t}s \x01\x01\x01a 0, load-piece {t}l \x01\x01\x01b 0 0 {t}s 2, read-range {t}l 0 9 1 0 1',
  'compare-and-set k v 0, compare-and-set k longer 1 px 100, compare-and-set k v 9, compare-and-delete k 9, compare-and-delete k 2',
];

function commandOf(words: readonly string[]): Command | undefined {
  const names = [words[0], `${words[0]}|${words[1]}`].map((name) => name?.toLowerCase());
  return DATA_COMMAND_LIST.find(({ name }) => names.includes(name));
}

function examplesIn(exchanges: readonly { words: readonly string[]; reply: string }[]): Example[] {
  const examples: Example[] = [];
  let database = 0;
  for (const { words, reply } of exchanges) {
    const succeeds = !reply.startsWith('-');
    if (succeeds && words[0]?.toLowerCase() === 'select') database = Number(words[1]);
    const command = commandOf(words);
    if (command === undefined) continue;
    // Outside its transaction, a blocking command might wait forever.
    if (command.flags.includes('blocking') && reply === '+QUEUED\r\n') continue;
    const setup = examples.filter((earlier) => earlier.succeeds && earlier.command.isWrite);
    examples.push({ command, database, words, setup, succeeds });
  }
  return examples;
}

export const EXAMPLES: readonly Example[] = [
  ...loadRecordings().map(({ exchanges }) => exchanges),
  ...INTERNAL_SCRIPTS.map((script) =>
    script.split(', ').map((line) => ({ words: line.split(' '), reply: '' })),
  ),
].flatMap(examplesIn);

/**
 * Arguments that commands must reject or survive: non-numbers, the limits of number types, and bytes that aren't text.
 */
export const GARBAGE: readonly string[] = [
  '',
  'garbage',
  '\xff\0\r\n',
  '0',
  '-1',
  '1.5e400',
  '4294967296',
  '9223372036854775807',
  '-9223372036854775808',
];

/**
 * Whether the command needs memory to consume from a queue. A full queue must remain drainable, so such a command may
 * overdraw the budget instead of declaring its growth.
 */
export function isDraining({ name }: Command): boolean {
  return /^(b?lmove|b?rpoplpush|smove|xreadgroup|xclaim|xautoclaim|xnack)$/.test(name);
}

/** Whether the command can't declare how much it adds, and checks the memory when it runs (hostile-collections.test.ts). */
export function checksMemoryItself(command: Command): boolean {
  const growth = command.definition?.growth;
  return isDraining(command) || growth === storesResult || growth === storesUnion;
}

export function latin1Bytes(word: string): Uint8Array {
  return Buffer.from(word, 'latin1');
}

/** The call as a request for the state machine. */
export function requestOf({ command, database, words }: Call): Uint8Array {
  return cmd.inDatabase(database, callWith(command.name, words.slice(1).map(latin1Bytes)));
}
