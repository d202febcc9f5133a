/** The COMMAND command, which describes the supported commands for clients that look them up. */
import type { ByteWriter } from '../../../../../foundation/base/index.js';
import {
  findCommandIndex,
  firstKeyAt,
  lastKeyAt,
  type Command,
  type KeySpec,
} from '../../../../../shard/kv/index.js';
import {
  argumentsFrom,
  isWord,
  Outcome,
  parseInteger,
  SYNTAX_ERROR,
  textOf,
  writeArray,
  writeBulk,
  writeBulkText,
  writeInt,
  writeMap,
  writeNull,
  writeSet,
  writeSimple,
  type Arguments,
  type RespVersion,
} from '../../../../../shard/protocol/index.js';
import type { CommandSpec } from '../../command-context.js';
import {
  helpSubcommand,
  type CommandContext,
  type NodeCommand,
  type Subcommand,
} from '../../command-context.js';
import { matchesGlob } from './config-command.js';

/** The argument index at which COMMAND GETKEYS finds the command to inspect. */
const ASKED_AT = 2;
const INFO_FIELDS = 10;

const SUBCOMMANDS: readonly Subcommand[] = [
  { name: 'count', run: runCount },
  { name: 'docs', run: runDocs },
  { name: 'getkeys', run: (c) => runGetKeys(c, false) },
  { name: 'getkeysandflags', run: (c) => runGetKeys(c, true) },
  { name: 'info', run: runInfo },
  { name: 'list', run: runList },
  helpSubcommand('command', [
    '(no subcommand)',
    '    Describe every command that Quorate supports, as COMMAND INFO does.',
    'COUNT',
    '    Count the supported commands.',
    'LIST',
    '    List the names of the supported commands.',
    'INFO [<command-name> ...]',
    '    Get the arity, flags and key positions of these commands (default: all).',
    'DOCS [<command-name> ...]',
    '    Get the summary, group and complexity of these commands (default: all).',
    'GETKEYS <full-command>',
    "    Find out which of a command's arguments are keys, without running it.",
    'GETKEYSANDFLAGS <full-command>',
    '    Like GETKEYS, but also show how the command uses each key.',
  ]),
];

export const COMMAND_COMMAND: NodeCommand = {
  name: 'command',
  group: 'server',
  since: '2.8.13',
  complexity: 'O(N) for N commands',
  summary: 'Describe the commands that this server supports',
  subcommands: SUBCOMMANDS,
  run: runInfo,
};

/** The commands of the client's listener. */
export function commandsOf({ commandTable }: CommandContext): CommandSpec[] {
  return commandTable.filter((spec) => spec !== undefined);
}

function runCount(c: CommandContext): void {
  writeInt(c.beginReply(), commandsOf(c).length);
  c.endReply(Outcome.ok);
}

// Lists.

function runList(c: CommandContext): void {
  const { args } = c;
  let all = commandsOf(c).flatMap(({ command, subcommands }) => [command, ...subcommands]);
  if (args.count > 2) {
    const filter = args.count === 5 && isWord(args, 2, 'filterby') ? filterOf(args) : null;
    if (filter === null) return c.replyError(SYNTAX_ERROR);
    all = all.filter(filter);
  }
  const w = c.beginReply();
  writeArray(w, all.length);
  for (const { name } of all) writeBulkText(w, name);
  c.endReply(Outcome.ok);
}

/** Returns the filter in arguments 3 and 4, or null if it is unknown. */
function filterOf(args: Arguments): ((command: Command) => boolean) | null {
  const value = textOf(args, 4);
  if (isWord(args, 3, 'module')) return () => false;
  if (isWord(args, 3, 'pattern')) return ({ name }) => matchesGlob(value, name);
  return isWord(args, 3, 'aclcat') ? ({ categories }) => categories.includes(value.toLowerCase()) : null;
}

// Descriptions.

type Described = Pick<CommandSpec, 'command' | 'subcommands' | 'docs'>;

/** The commands and subcommands that are named from argument 2 onward, or all commands. Unknown ones are undefined. */
function namedCommands(c: CommandContext): readonly (Described | undefined)[] {
  const { args } = c;
  const commands = commandsOf(c);
  if (args.count <= 2) return commands;
  return Array.from({ length: args.count - 2 }, (_, i) => {
    const name = textOf(args, i + 2).toLowerCase();
    const [container] = name.split('|');
    const spec = commands.find((candidate) => candidate.name === container);
    return spec === undefined || spec.name === name
      ? spec
      : subcommandsOf(spec).find(({ command }) => command.name === name);
  });
}

/** A subcommand that a node runs itself shares the docs of its container. */
function subcommandsOf({ subcommands, docs }: Described): Described[] {
  return subcommands.map((command) => ({ command, subcommands: [], docs: command.definition ?? docs }));
}

function runInfo(c: CommandContext): void {
  const { version } = c.client;
  const commands = namedCommands(c);
  const w = c.beginReply();
  writeArray(w, commands.length);
  for (const each of commands) {
    if (each === undefined) writeNull(w, version);
    else writeInfo(w, version, each.command, each.subcommands);
  }
  c.endReply(Outcome.ok);
}

/** Returns the first key, last key and step that older clients use, or zeros if there are no keys. */
function positionsOf({ keySpecs }: Command): readonly [first: number, last: number, step: number] {
  const fixed = keySpecs.filter(({ isCounted, keyword }) => !isCounted && keyword === null);
  const first = fixed[0];
  const last = fixed.at(-1);
  if (first === undefined || last === undefined) return [0, 0, 0];
  const lastAt = last.last < 0 ? last.last : last.firstAt + last.last;
  return [first.firstAt, lastAt, Math.max(...fixed.map(({ step }) => step))];
}

function writeInfo(
  w: ByteWriter,
  version: RespVersion,
  command: Command,
  subcommands: readonly Command[],
): void {
  writeArray(w, INFO_FIELDS);
  writeBulkText(w, command.name);
  writeInt(w, command.arity);
  writeWords(w, version, command.flags);
  for (const position of positionsOf(command)) writeInt(w, position);
  writeWords(
    w,
    version,
    command.categories.map((category) => `@${category}`),
  );
  writeSet(w, version, command.tips.length);
  for (const tip of command.tips) writeBulkText(w, tip);
  writeSet(w, version, command.keySpecs.length);
  for (const key of command.keySpecs) writeKeySpec(w, version, key);
  writeSet(w, version, subcommands.length);
  for (const subcommand of subcommands) writeInfo(w, version, subcommand, []);
}

function writeWords(w: ByteWriter, version: RespVersion, words: readonly string[]): void {
  writeSet(w, version, words.length);
  for (const word of words) writeSimple(w, word);
}

function writeKeySpec(w: ByteWriter, version: RespVersion, key: KeySpec): void {
  writeMap(w, version, 3);
  writeBulkText(w, 'flags');
  writeWords(w, version, key.flags);
  writeBulkText(w, 'begin_search');
  if (key.keyword === null) writeSearch(w, version, 'index', [['index', key.firstAt]]);
  else
    writeSearch(w, version, 'keyword', [
      ['keyword', key.keyword.word],
      ['startfrom', key.firstAt],
    ]);
  writeBulkText(w, 'find_keys');
  if (key.isCounted) {
    writeSearch(w, version, 'keynum', [
      ['keynumidx', 0],
      ['firstkey', 1],
      ['keystep', key.step],
    ]);
  } else {
    writeSearch(w, version, 'range', [
      ['lastkey', key.last],
      ['keystep', key.step],
      ['limit', key.keyword === null || key.last === 0 ? 0 : 2],
    ]);
  }
}

function writeSearch(
  w: ByteWriter,
  version: RespVersion,
  type: string,
  fields: readonly (readonly [name: string, value: number | string])[],
): void {
  writeMap(w, version, 2);
  writeBulkText(w, 'type');
  writeBulkText(w, type);
  writeBulkText(w, 'spec');
  writeMap(w, version, fields.length);
  for (const [name, value] of fields) {
    writeBulkText(w, name);
    if (typeof value === 'string') writeBulkText(w, value);
    else writeInt(w, value);
  }
}

function runDocs(c: CommandContext): void {
  const commands = namedCommands(c).filter((each) => each !== undefined);
  writeDocs(c.beginReply(), c.client.version, [...new Set(commands)]);
  c.endReply(Outcome.ok);
}

function writeDocs(w: ByteWriter, version: RespVersion, commands: readonly Described[]): void {
  writeMap(w, version, commands.length);
  for (const each of commands) {
    const { summary = '', since = '', group = '', complexity = 'O(1)' } = each.docs;
    const fields = Object.entries({ summary, since, group, complexity });
    const hasSubcommands = each.subcommands.length > 0;
    writeBulkText(w, each.command.name);
    writeMap(w, version, fields.length + (hasSubcommands ? 1 : 0));
    for (const text of fields.flat()) writeBulkText(w, text);
    if (!hasSubcommands) continue;
    writeBulkText(w, 'subcommands');
    writeDocs(w, version, subcommandsOf(each));
  }
}

// Keys.

/** The command or subcommand that the arguments name, or undefined if there is none. */
export function commandIn({ commandTable }: CommandContext, args: Arguments): Command | undefined {
  const command = commandTable[findCommandIndex(args)]?.command.resolve(args);
  return command !== undefined && command.subcommands.length > 0 && args.count > 1 ? undefined : command;
}

function runGetKeys(c: CommandContext, withFlags: boolean): void {
  const args = argumentsFrom(c.args, ASKED_AT);
  const command = commandIn(c, args);
  if (command === undefined) return c.replyError('ERR Invalid command specified');
  if (command.keys.length === 0) return c.replyError('ERR The command has no key arguments');
  if (!command.fitsArity(args.count))
    return c.replyError('ERR Invalid number of arguments specified for command');
  const specs = command.keys.every((spec) => hasItsCount(args, spec)) ? command.keys : [];
  const found = specs.flatMap((spec) =>
    keysOf(args, spec).map((at) => ({ at, flags: command.keyFlags?.(args) ?? spec.flags })),
  );
  if (found.length === 0 && !command.flags.includes('no_mandatory_keys'))
    return c.replyError('ERR Invalid arguments specified for command');
  const w = c.beginReply();
  writeArray(w, found.length);
  for (const { at, flags } of found) {
    if (withFlags) writeArray(w, 2);
    writeBulk(w, args.bytes, args.start(at), args.end(at));
    if (withFlags) writeWords(w, c.client.version, flags);
  }
  c.endReply(Outcome.ok);
}

/** Returns the argument indexes that a key specification selects. */
function keysOf(args: Arguments, spec: KeySpec): number[] {
  const found: number[] = [];
  for (let at = firstKeyAt(spec, args), last = lastKeyAt(spec, args); at <= last; at += spec.step)
    found.push(at);
  return found;
}

/** False if the specification has a `numkeys` argument that doesn't match the number of keys. */
function hasItsCount(args: Arguments, spec: KeySpec): boolean {
  const { firstAt, isCounted } = spec;
  if (!isCounted) return true;
  return parseInteger(args.bytes, args.start(firstAt), args.end(firstAt)) === keysOf(args, spec).length;
}
