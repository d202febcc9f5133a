/** FUNCTION, which manages the cluster's function libraries. FCALL is in script-commands.ts. */
import { copyBytes, encodeUtf8, Glob, type ByteWriter } from '../../../../foundation/base/index.js';
import { MalformedRdb, readDumpedLibraries } from '../../../../shard/rdb/index.js';
import {
  failureText,
  isWord,
  lengthOf,
  Outcome,
  outcomeOf,
  patternAt,
  quoted,
  reject,
  rejectOverLimit,
  textOf,
  wordAt,
  writeArray,
  writeBulk,
  writeBulkBytes,
  writeBulkText,
  writeError,
  writeErrorBytes,
  writeInt,
  writeMap,
  writeNull,
  writeSet,
  writeSimple,
  type Arguments,
  type RespVersion,
} from '../../../../shard/protocol/index.js';
import { FUNCTION_TABLE_BYTES_MAX } from '../../../../cluster/meta/index.js';
import { LIBRARIES_TOO_LARGE, POLICIES, type Library, type LibraryEdit } from '../../function-libraries.js';
import type { FunctionStore, LibraryChange } from '../../function-store.js';
import { helpSubcommand, type CommandContext, type NodeCommand } from '../command-context.js';

const ENGINE = 'LUA';

function submit(c: CommandContext, change: LibraryChange, repliesWithName = false): void {
  const { scripts } = c.server;
  const reply = c.replyOnceDone();
  scripts.functions.change(change, (outcome) =>
    reply((w) => {
      if (typeof outcome === 'string') {
        writeErrorBytes(w, outcome);
        return Outcome.error;
      }
      if (!Array.isArray(outcome)) {
        writeError(w, failureText(outcome.code, outcome.message));
        return outcomeOf(outcome.code);
      }
      if (repliesWithName) writeBulkText(w, (outcome[0] as Library).name);
      else writeSimple(w, 'OK');
      return Outcome.ok;
    }),
  );
}

const addNew: LibraryEdit = (present, added) => {
  const existing = present.find(({ name }) => name === added[0]?.name);
  return existing === undefined ? [...present, ...added] : `ERR Library '${existing.name}' already exists`;
};

function runLoad(c: CommandContext): void {
  const { args } = c;
  const last = args.count - 1;
  for (let at = 2; at < last; at++)
    if (!isWord(args, at, 'replace')) reject(`ERR Unknown option given: ${quoted(args, at)}`);
  submit(c, { codes: [copyAt(args, last)], edit: last > 2 ? POLICIES.replace : addNew }, true);
}

function runDelete(c: CommandContext): void {
  const unwanted = textOf(c.args, 2, FUNCTION_TABLE_BYTES_MAX);
  const edit: LibraryEdit = (present) => {
    const kept = present.filter(({ name }) => name !== unwanted);
    return kept.length < present.length ? kept : 'ERR Library not found';
  };
  submit(c, { codes: [], edit, keptBytes: unwanted.length });
}

function runFlush(c: CommandContext): void {
  const { args } = c;
  checkCount(args, 3);
  if (args.count === 3 && !wordAt(args, 2, ['sync', 'async']))
    reject('ERR FUNCTION FLUSH only supports SYNC|ASYNC option');
  submit(c, { codes: [], edit: POLICIES.flush });
}

function runRestore(c: CommandContext): void {
  const { args } = c;
  checkCount(args, 4);
  const policy = args.count === 3 ? 'append' : wordAt(args, 3, ['flush', 'append', 'replace']);
  if (!policy) reject('ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.');
  try {
    const codes =
      readDumpedLibraries(copyAt(args, 2), FUNCTION_TABLE_BYTES_MAX) ?? rejectOverLimit(LIBRARIES_TOO_LARGE);
    submit(c, { codes, edit: POLICIES[policy] });
  } catch (error) {
    if (!(error instanceof MalformedRdb)) throw error;
    c.replyError(`ERR ${error.message}`);
  }
}

function copyAt(args: Arguments, at: number): Uint8Array {
  if (lengthOf(args, at) > FUNCTION_TABLE_BYTES_MAX) rejectOverLimit(LIBRARIES_TOO_LARGE);
  return copyBytes(args.bytes, args.start(at), args.end(at));
}

function checkCount(args: Arguments, countMax: number): void {
  if (args.count > countMax)
    reject(
      `ERR unknown subcommand or wrong number of arguments for '${quoted(args, 1)}'. Try FUNCTION HELP.`,
    );
}

function currentFunctions({ server }: CommandContext): FunctionStore {
  const { functions } = server.scripts;
  if (!functions.lease.isLost) return functions;
  const { code, message } = functions.whyNoLease();
  return reject(failureText(code, message));
}

function runList(c: CommandContext): void {
  const { args } = c;
  let withCode = false;
  let patternIndex = 0;
  for (let at = 2; at < args.count; at++) {
    if (!withCode && isWord(args, at, 'withcode')) withCode = true;
    else if (patternIndex !== 0 || !isWord(args, at, 'libraryname'))
      reject(`ERR Unknown argument ${quoted(args, at)}`);
    else if ((patternIndex = ++at) === args.count) reject('ERR library name argument was not given');
  }
  const pattern = patternIndex === 0 ? null : patternAt(args, patternIndex);
  const glob = pattern && new Glob(pattern, 0, pattern.length, true);
  const libraries = currentFunctions(c).libraries.filter(
    ({ name }) => glob?.matches(encodeUtf8(name)) ?? true,
  );
  const w = c.beginReply();
  writeArray(w, libraries.length);
  for (const library of libraries) writeLibrary(w, c.client.version, library, withCode);
  c.endReply(Outcome.ok);
}

function writeLibrary(w: ByteWriter, version: RespVersion, library: Library, withCode: boolean): void {
  writeMap(w, version, withCode ? 4 : 3);
  for (const text of ['library_name', library.name, 'engine', ENGINE, 'functions']) writeBulkText(w, text);
  writeArray(w, library.functions.length);
  for (const { name, description, flags } of library.functions) {
    writeMap(w, version, 3);
    for (const text of ['name', name, 'description']) writeBulkText(w, text);
    if (description === null) writeNull(w, version);
    else writeBulkBytes(w, description);
    writeBulkText(w, 'flags');
    writeSet(w, version, flags.length);
    for (const flag of flags) writeSimple(w, flag);
  }
  if (!withCode) return;
  writeBulkText(w, 'library_code');
  writeBulk(w, library.code, 0, library.code.length);
}

function runDump(c: CommandContext): void {
  const { dump } = currentFunctions(c);
  writeBulk(c.beginReply(), dump, 0, dump.length);
  c.endReply(Outcome.ok);
}

function runStats(c: CommandContext): void {
  const { libraries, functions } = currentFunctions(c).figures;
  const { version } = c.client;
  const w = c.beginReply();
  writeMap(w, version, 2);
  writeBulkText(w, 'running_script');
  writeNull(w, version);
  writeBulkText(w, 'engines');
  writeMap(w, version, 1);
  writeBulkText(w, ENGINE);
  writeMap(w, version, 2);
  writeBulkText(w, 'libraries_count');
  writeInt(w, libraries);
  writeBulkText(w, 'functions_count');
  writeInt(w, functions);
  c.endReply(Outcome.ok);
}

export const FUNCTION_COMMAND: NodeCommand = {
  name: 'function',
  group: 'scripting',
  since: '7.0.0',
  complexity: 'O(N) for the total size of the libraries',
  summary: "Load, list, delete, dump and restore the cluster's function libraries",
  mayWrite: false,
  usesFunctions: true,
  subcommands: [
    { name: 'load', run: runLoad },
    { name: 'delete', run: runDelete },
    { name: 'flush', run: runFlush },
    { name: 'restore', run: runRestore },
    { name: 'list', run: runList },
    { name: 'dump', run: runDump },
    { name: 'stats', run: runStats },
    { name: 'kill', run: (c) => c.replyError('NOTBUSY No scripts in execution right now.') },
    helpSubcommand('function', [
      'LOAD [REPLACE] <code>',
      '    Store a library in the cluster. REPLACE overwrites a library with the same name.',
      'DELETE <library>',
      '    Remove a library and its functions.',
      'LIST [LIBRARYNAME <pattern>] [WITHCODE]',
      '    Describe the libraries and their functions.',
      'STATS',
      '    Count the libraries and functions.',
      'KILL',
      '    Always replies NOTBUSY, because a function stops by itself when it exceeds its budget.',
      'FLUSH [ASYNC|SYNC]',
      '    Remove all libraries.',
      'DUMP',
      '    Get all libraries as a payload for RESTORE.',
      'RESTORE <payload> [FLUSH|APPEND|REPLACE]',
      '    Load the libraries in a payload. With APPEND, the default, none of them may exist yet.',
    ]),
  ],
};
