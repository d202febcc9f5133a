/**
 * The EVAL family of commands, FCALL and SCRIPT. A script is sent as one command to its keys' shard, which runs it when the
 * log entry is applied (docs/design/data.md#scripts). If its declared keys are in multiple shards, it runs as a
 * cross-shard transaction.
 */
import { assert, gather } from '../../../../foundation/base/index.js';
import { ACROSS_SHARDS } from '../../../gateway/port.js';
import { commandNamed, type Command } from '../../../../shard/kv/index.js';
import {
  isWord,
  Outcome,
  reject,
  textOf,
  writeArray,
  writeBulkText,
  writeInt,
  writeSimple,
  type Arguments,
} from '../../../../shard/protocol/index.js';
import {
  encodeScript,
  isReadOnly,
  keyCountOf,
  runsAsRead,
  ScriptError,
  scriptOfCall,
} from '../../script-calls.js';
import { DIGEST_LENGTH } from '../../script-cache.js';
import { declaresNoWrites } from '../../script-store.js';
import type { CommandContext, CommandServer, NodeCommand, Subcommand } from '../command-context.js';
import { appendFacts, prepareFacts } from './script-facts.js';

const LOADING_COMMANDS = ['eval', 'eval_ro', 'script|load'].map(commandNamed);

/** Returns the `run` function of EVAL, EVALSHA, FCALL or one of their read-only forms. */
function runnerOf(name: string): (c: CommandContext) => void {
  const command = commandNamed(name);
  return (c) => submitScript(c, command);
}

function submitScript(c: CommandContext, command: Command): void {
  const { args, server } = c;
  const script = scriptOfCall(server.scripts, command, args);
  if (script instanceof ScriptError)
    return script.isLimit ? c.replyLimitError(script.text) : c.replyErrorBytes(script.text);
  const { database, user } = c.client;
  assert(user !== null, 'a script was sent by a client that is not logged in');
  const slot = server.gateway.locate(database, command, args);
  if (c.client.tracking !== null && script.needs.mayRead)
    server.tracking.onRead(c.client.tracking, command, args);
  // Tracking can send invalidations, which may exceed the client's output limit.
  if (c.client.isClosed) return;
  const source = script.library ?? script;
  // A cross-shard script always includes its text, because it isn't known yet which shard will run it.
  const isStored = slot !== ACROSS_SHARDS && server.shardScripts.use(source, slot, c.nowMs);
  const isKnown = isStored || c.sharesScript?.(slot, source) === true;
  encodeScript(server.scratch, script, args, user.permissions, runsAsRead(command, script), !isKnown);
  appendFacts(c, script.needs);
  // Only the log can put a read-only script's time in order with the times of other scripts.
  if (script.namesTime) c.sendThroughLog?.();
  if (!isReadOnly(command)) {
    const shards = (c.client.scriptShards ??= new Set());
    if (slot !== ACROSS_SHARDS) shards.add(server.directory.map().shardIdOfSlot(slot));
  }
  if (c.client.tracking !== null && !runsAsRead(command, script))
    server.tracking.onScriptWrite(c.client.tracking);
  c.submit(slot, keyCountOf(args), script.name);
}

function runLoad(c: CommandContext): void {
  const { args, server } = c;
  const script = server.scripts.learn(args.bytes, args.start(2), args.end(2));
  if (script === undefined) return c.replyErrorBytes(server.scripts.error);
  writeBulkText(c.beginReply(), script.name);
  c.endReply(Outcome.ok);
}

/** SESSION SCRIPT: makes sure that the node has a script that the client loaded `ageMs` ago. */
export function restoreScript(c: CommandContext, ageMs: number): void {
  const { args, server } = c;
  const { scripts } = server;
  const { permissions } = c.client.user ?? reject('NOAUTH Authentication required.');
  const digest = textOf(args, 2);
  const write = c.replyOnceDone();
  const reply = (otherwise: number): void =>
    write((w) => {
      writeInt(w, scripts.find(digest) === undefined ? otherwise : 1);
      return Outcome.ok;
    });
  const mayLoad =
    permissions.allowsEverything ||
    LOADING_COMMANDS.some((command) => permissions.commandGrantsFor(command).length > 0);
  if (scripts.flushedMs > server.clock.monoMs() - ageMs) reply(-1);
  else if (args.count > 4 && mayLoad) {
    scripts.learn(args.bytes, args.start(4), args.end(4));
    reply(-1);
  } else if (findScripts(server, args, 2, 2, () => reply(0))) reply(0);
}

function runExists(c: CommandContext): void {
  const { args, server } = c;
  const w = c.beginReply();
  writeArray(w, args.count - 2);
  for (let i = 2; i < args.count; i++) writeInt(w, server.scripts.findAt(args, i) === undefined ? 0 : 1);
  c.endReply(Outcome.ok);
}

/**
 * Arguments `first` to `last` are script digests. If this node lacks any of these scripts, asks other nodes for them.
 * Returns true if there is nothing to fetch. Otherwise calls `done` later.
 */
function findScripts(
  { scripts }: CommandServer,
  args: Arguments,
  first: number,
  last: number,
  done: () => void,
): boolean {
  const unknown: string[] = [];
  for (let i = first; i <= last && unknown.length < SEARCHES_MAX; i++) {
    if (args.end(i) - args.start(i) === DIGEST_LENGTH && scripts.findAt(args, i) === undefined)
      unknown.push(textOf(args, i));
  }
  if (unknown.length === 0 || !scripts.canSearch) return true;
  gather(unknown, (digest, searched) => scripts.search(digest, searched), done);
  return false;
}

/** The maximum number of scripts that one command fetches from other nodes. */
const SEARCHES_MAX = 100;

function runFlush(c: CommandContext): void {
  const mode = c.args.count > 2 ? textOf(c.args, 2).toLowerCase() : 'sync';
  if (c.args.count > 3 || (mode !== 'sync' && mode !== 'async')) {
    return c.replyError('ERR SCRIPT FLUSH only support SYNC|ASYNC option');
  }
  c.server.scripts.flush();
  c.replyOk();
}

const HELP = [
  'SCRIPT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:',
  'EXISTS <sha1> [<sha1> ...]',
  '    Check which of these scripts are loaded. The reply has 1 or 0 for each digest.',
  'FLUSH [ASYNC|SYNC]',
  '    Remove the loaded scripts from all nodes.',
  'KILL',
  '    Always replies NOTBUSY, because a script stops by itself when it exceeds its budget.',
  'LOAD <script>',
  '    Store a script for EVALSHA, and get its SHA-1 digest.',
  'HELP',
  '    Show this list of subcommands.',
];

function runHelp(c: CommandContext): void {
  const w = c.beginReply();
  writeArray(w, HELP.length);
  for (const line of HELP) writeSimple(w, line);
  c.endReply(Outcome.ok);
}

const SCRIPT_SERVED: readonly Subcommand[] = [
  { name: 'load', run: runLoad },
  { name: 'exists', run: runExists },
  { name: 'flush', run: runFlush },
  // There is never a script to kill. No other command is read while a script runs, and a long script is aborted after a
  // fraction of a second.
  { name: 'kill', run: (c) => c.replyError('NOTBUSY No scripts in execution right now.') },
  { name: 'help', run: runHelp },
];

const EVAL = {
  returnsValues: true,
  group: 'scripting',
  since: '2.6.0',
  complexity: 'Depends on the script that is run',
} as const;
const EVAL_TEXT = {
  ...EVAL,
  prepare: ({ scripts }: CommandServer, args: Arguments, done: () => void, c: CommandContext): boolean =>
    prepareFacts(c, scripts.needsOfText(args, 1), done),
} as const;
const EVALSHA = {
  ...EVAL,
  prepare(
    server: CommandServer,
    args: Arguments,
    done: (mustRepeat?: boolean) => void,
    c: CommandContext,
  ): boolean {
    const script = server.scripts.findAt(args, 1);
    if (script !== undefined) return prepareFacts(c, script.needs, done);
    const digest = textOf(args, 1);
    return findScripts(server, args, 1, 1, () => done(server.scripts.find(digest) !== undefined));
  },
} as const;
const FCALL = {
  ...EVAL,
  since: '7.0.0',
  usesFunctions: true,
  prepare: ({ scripts }: CommandServer, args: Arguments, done: () => void, c: CommandContext): boolean =>
    prepareFacts(c, scripts.functions.findAt(args, 1)?.needs, done),
} as const;

export const SCRIPT_COMMANDS: readonly NodeCommand[] = [
  {
    ...EVAL_TEXT,
    name: 'eval',
    mayWrite: true,
    writesNothing: ({ args }) => declaresNoWrites(args.bytes, args.start(1), args.end(1)),
    summary: 'Run a Lua script atomically',
    run: runnerOf('eval'),
  },
  {
    ...EVAL_TEXT,
    name: 'eval_ro',
    since: '7.0.0',
    summary: 'Run a read-only Lua script',
    run: runnerOf('eval_ro'),
  },
  {
    ...EVALSHA,
    name: 'evalsha',
    mayWrite: true,
    writesNothing: ({ server, args }) => server.scripts.findAt(args, 1)?.writesNothing === true,
    summary: 'Run a cached Lua script atomically, by its SHA-1 digest',
    run: runnerOf('evalsha'),
  },
  {
    ...EVALSHA,
    name: 'evalsha_ro',
    since: '7.0.0',
    summary: 'Run a cached read-only Lua script, by its SHA-1 digest',
    run: runnerOf('evalsha_ro'),
  },
  {
    ...FCALL,
    name: 'fcall',
    mayWrite: true,
    writesNothing: ({ server, args, client }) =>
      !client.transaction.isOpen && server.scripts.functions.findAt(args, 1)?.writesNothing === true,
    summary: 'Run a function of a loaded library atomically',
    run: runnerOf('fcall'),
  },
  {
    ...FCALL,
    name: 'fcall_ro',
    summary: 'Run a read-only function of a loaded library',
    run: runnerOf('fcall_ro'),
  },
  {
    ...EVAL,
    name: 'script',
    complexity: 'O(N) for N scripts, or the length of the script',
    summary: 'Load, check for and flush scripts on all nodes',
    subcommands: SCRIPT_SERVED,
    usesScriptStore: true,
    prepare: (server, args, done) =>
      !isWord(args, 1, 'exists') || findScripts(server, args, 2, args.count - 1, done),
  },
];
