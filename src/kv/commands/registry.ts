/**
 * All commands: by name for front ends and scripts, and by id for the log. To add a data command, add its definition to the
 * file of its data type. A new file also needs a line in `DEFINITIONS`. CONTRIBUTING.md has an example.
 */
import { assert, must, type ByteReader } from '../../base/index.js';
import { lower, type Arguments, type EncodedArguments } from '../encoding/arguments.js';
import { malformed, Op } from '../encoding/command-encoding.js';
import { BITFIELD_COMMANDS } from './bitfield.js';
import { BITMAP_COMMANDS } from './bitmaps.js';
import { CATEGORIES, Command, type CommandDefinition } from './command.js';
import { DUMP_COMMANDS } from './dump.js';
import { KEY_COMMANDS } from './keys.js';
import { KEYSPACE_COMMANDS } from './keyspace.js';
import { LCS_COMMAND } from './lcs.js';
import { NODE_COMMANDS } from './node-commands.js';
import { isRedisCommand, isUnservedAclName } from './redis-names.js';
import { STRING_COMMANDS } from './strings.js';

const DEFINITIONS: readonly CommandDefinition[] = [
  ...STRING_COMMANDS,
  LCS_COMMAND,
  ...BITMAP_COMMANDS,
  ...BITFIELD_COMMANDS,
  ...KEY_COMMANDS,
  ...DUMP_COMMANDS,
  ...KEYSPACE_COMMANDS,
];

/** The commands and subcommands that run on a shard, including internal ones. */
export const DATA_COMMAND_LIST: readonly Command[] = DEFINITIONS.map((each) => new Command(each, each));

const byName = new Map<string, Command>();
const byId: (Command | undefined)[] = [];
for (const command of [...DATA_COMMAND_LIST, ...NODE_COMMANDS.map((facts) => new Command(facts, null))]) {
  assert(!byName.has(command.name), `two commands are named ${command.name}`);
  byName.set(command.name, command);
}
for (const command of DATA_COMMAND_LIST) {
  assert(
    command.id > 0 && command.id <= 0xffff && byId[command.id] === undefined,
    `the id of ${command.name}`,
  );
  byId[command.id] = command;
}
for (const command of byName.values()) {
  if (command.container !== command.name) commandNamed(command.container).subcommands.push(command);
}

/** The commands that clients can name, without subcommands. A command's index here is its `row`. */
export const COMMANDS: readonly Command[] = [...byName.values()].filter(
  ({ name, container, definition }) => name === container && definition?.isInternal !== true,
);

/** For the server's own calls. `name` is in lower case, and must exist. */
export function commandNamed(name: string): Command {
  return must(byName.get(name), `the command ${name}`);
}

/** Undefined if this build has no such command. */
export function commandWithId(id: number): Command | undefined {
  return byId[id];
}

/**
 * Reads the operands of a call into `args`. Returns undefined for a command that this build doesn't have.
 * @throws ShortBytesError
 */
export function readCall(reader: ByteReader, op: number, args: EncodedArguments): Command | undefined {
  const command = byId[reader.u16()];
  if (command !== undefined && command.isWrite !== (op === Op.call))
    throw malformed(`op ${op} for ${command.name}`);
  args.read(reader.buffer, reader.position, reader.end);
  return command;
}

/** Whether an ACL rule may name this command, `command|subcommand` or `@category`. */
export function isRedisName(name: string): boolean {
  if (isUnservedAclName(name)) return true;
  if (name.startsWith('@')) return CATEGORIES.includes(name.slice(1));
  const command = byName.get(name);
  return command === undefined ? isRedisCommand(name) : command.definition?.isInternal !== true;
}

// An open-addressed hash table of the names, so that finding a command creates no string.

/** A power of two, several times the number of commands. */
const SLOTS = 1024;
const rowsByHash = new Int16Array(SLOTS).fill(-1);
COMMANDS.forEach(({ name }, row) => {
  const bytes = Uint8Array.from(name, (character) => character.charCodeAt(0));
  let slot = hashName(bytes, 0, bytes.length);
  while (rowsByHash[slot] !== -1) slot = (slot + 1) % SLOTS;
  rowsByHash[slot] = row;
});

/** The index in `COMMANDS` of the command that argument `at` names, in any case; -1 for none. */
export function findRow(args: Arguments, at = 0): number {
  const { bytes } = args;
  const start = args.start(at);
  const end = args.end(at);
  for (let slot = hashName(bytes, start, end); ; slot = (slot + 1) % SLOTS) {
    const row = rowsByHash[slot] as number;
    if (row === -1 || isNamed((COMMANDS[row] as Command).name, bytes, start, end)) return row;
  }
}

function isNamed(name: string, bytes: Uint8Array, start: number, end: number): boolean {
  if (end - start !== name.length) return false;
  for (let i = 0; i < name.length; i++)
    if (lower(bytes[start + i] as number) !== name.charCodeAt(i)) return false;
  return true;
}

/** The length and four letters spread the names well enough. */
function hashName(bytes: Uint8Array, start: number, end: number): number {
  if (end - start < 3) return 0;
  const a = (bytes[start] as number) | 32;
  const b = (bytes[start + 1] as number) | 32;
  const c = (bytes[start + 2] as number) | 32;
  return (end - start + a * 31 + b * 7 + c * 67 + ((bytes[end - 1] as number) | 32) * 13) % SLOTS;
}
