/** Commands about the connection itself: PING, ECHO, HELLO, AUTH, SELECT, RESET, QUIT. */
import { DEFAULT_USER, TOKEN_PREFIX } from '../../../access/index.js';
import type { ByteWriter } from '../../../../foundation/base/index.js';
import { checkDatabase, int32At, NO_SELECT_IN_CLUSTER, REDIS_VERSION } from '../../../../shard/kv/index.js';
import {
  isWord,
  Outcome,
  parseInteger,
  quoted,
  SYNTAX_ERROR,
  textOf,
  writeArray,
  writeBulk,
  writeBulkText,
  writeError,
  writeInt,
  writeMap,
  writeSimple,
  wrongArityText,
  type Arguments,
} from '../../../../shard/protocol/index.js';
import type { CommandContext, NodeCommand } from '../command-context.js';
import { listedLeaderOf } from './cluster-commands.js';
import { NAME_BYTES_MAX } from '../limits.js';

const NO_PASSWORD =
  'ERR AUTH <password> called without any password configured for the default user. ' +
  'Are you sure your configuration is correct?';
const HELLO_NEEDS_LOGIN =
  'NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option ' +
  'can be used to authenticate the client and select the RESP protocol version at the same time';
const BAD_NAME = 'ERR Client names cannot contain spaces, newlines or special characters.';

function runPing(c: CommandContext): void {
  if (c.args.count > 2) return c.replyError(wrongArityText('ping'));
  if (c.client.isSubscriber) return runPingOfSubscriber(c);
  if (c.args.count === 2) return runEcho(c);
  writeSimple(c.beginReply(), 'PONG');
  c.endReply(Outcome.ok);
}

/** Replies to PING in the form of a Pub/Sub message, which is the only form that a RESP2 subscriber expects. */
function runPingOfSubscriber(c: CommandContext): void {
  const { args } = c;
  const w = c.beginReply();
  writeArray(w, 2);
  writeBulkText(w, 'pong');
  if (args.count === 2) writeBulk(w, args.bytes, args.start(1), args.end(1));
  else writeBulkText(w, '');
  c.endReply(Outcome.ok);
}

function runEcho(c: CommandContext): void {
  writeBulk(c.beginReply(), c.args.bytes, c.args.start(1), c.args.end(1));
  c.endReply(Outcome.ok);
}

function runHello(c: CommandContext): void {
  const { args } = c;
  let version = c.client.version;
  let name: string | null = null;
  let userAt = 0;
  if (args.count > 1) {
    const asked = parseInteger(args.bytes, args.start(1), args.end(1));
    if (Number.isNaN(asked)) {
      return c.replyError('ERR Protocol version is not an integer or out of range');
    }
    if (asked !== 2 && asked !== 3) return c.replyError('NOPROTO unsupported protocol version');
    version = asked;
  }
  for (let i = 2; i < args.count; i++) {
    const more = args.count - 1 - i;
    if (isWord(args, i, 'auth') && more >= 2) {
      userAt = i + 1;
      i += 2;
      continue;
    }
    if (!isWord(args, i, 'setname') || more < 1) {
      return c.replyErrorBytes(`ERR Syntax error in HELLO option '${quoted(args, i)}'`);
    }
    if (!isPrintable(args, ++i)) return c.replyError(BAD_NAME);
    name = textOf(args, i, Infinity);
  }
  const accept = (): void => {
    if (name !== null) c.client.name = name;
    c.client.version = version;
  };
  if (userAt > 0) return logIn(c, textOf(args, userAt), userAt + 1, (w) => writeHello(w, c), accept);
  if (c.client.user === null && !c.login.isOff) return c.replyError(HELLO_NEEDS_LOGIN);
  accept();
  writeHello(c.beginReply(), c);
  c.endReply(Outcome.ok);
}

function writeHello(w: ByteWriter, c: CommandContext): void {
  const { version } = c.client;
  const hasRole = c.routing.mode !== 'sentinel';
  writeMap(w, version, hasRole ? 7 : 6);
  writeBulkText(w, 'server');
  writeBulkText(w, 'redis');
  writeBulkText(w, 'version');
  writeBulkText(w, REDIS_VERSION);
  writeBulkText(w, 'proto');
  writeInt(w, version);
  writeBulkText(w, 'id');
  writeInt(w, c.id);
  writeBulkText(w, 'mode');
  writeBulkText(w, c.routing.redisMode);
  if (hasRole) {
    writeBulkText(w, 'role');
    writeBulkText(w, listedLeaderOf(c) === null ? 'master' : 'replica');
  }
  writeBulkText(w, 'modules');
  writeArray(w, 0);
}

/** Sets the connection's name to argument `index`, and replies. */
export function replySetName(c: CommandContext, index: number): void {
  if (!isPrintable(c.args, index)) return c.replyError(BAD_NAME);
  c.client.name = textOf(c.args, index, Infinity);
  c.replyOk();
}

/** Whether the argument is short, printable ASCII without spaces. CLIENT LIST separates its fields with spaces. */
export function isPrintable(args: Arguments, index: number): boolean {
  if (args.end(index) - args.start(index) > NAME_BYTES_MAX) return false;
  for (let i = args.start(index); i < args.end(index); i++) {
    const character = args.bytes[i] as number;
    if (character < 33 || character > 126) return false;
  }
  return true;
}

function runAuth(c: CommandContext): void {
  if (c.args.count > 3) return c.replyError(SYNTAX_ERROR);
  const { args } = c;
  const hasUser = args.count === 3;
  const isNeedless = !hasUser && c.server.access.isOpen && !textOf(args, 1).startsWith(TOKEN_PREFIX);
  if (isNeedless && !c.login.isOff) return c.replyError(NO_PASSWORD);
  logIn(c, hasUser ? textOf(args, 1) : DEFAULT_USER, args.count - 1, (w) => writeSimple(w, 'OK'));
}

/** Logs in with the password or token in argument `secretAt`, and replies. Later commands wait for the result. */
function logIn(
  c: CommandContext,
  user: string,
  secretAt: number,
  writeSuccess: (w: ByteWriter) => void,
  onSuccess?: () => void,
): void {
  const secret = c.args.bytes.subarray(c.args.start(secretAt), c.args.end(secretAt));
  const reply = c.replyOnceDone();
  c.login.logIn({ user, secret }, (error) => {
    if (error === '') onSuccess?.();
    reply((w) => {
      if (error === '') writeSuccess(w);
      else writeError(w, error);
      return error === '' ? Outcome.ok : Outcome.error;
    });
  });
}

function runSelect(c: CommandContext): void {
  const database = int32At(c.args, 1);
  if (database !== 0 && c.routing.mode === 'moved') return c.replyError(NO_SELECT_IN_CLUSTER);
  c.client.database = checkDatabase(database);
  c.replyOk();
}

/** Resets the connection's state. Earlier commands still get their replies. */
function runReset(c: CommandContext): void {
  c.forgetMessages();
  c.client.reset();
  c.login.reset();
  writeSimple(c.beginReply(), 'RESET');
  c.endReply(Outcome.ok);
}

function runQuit(c: CommandContext): void {
  c.replyOk();
  c.quit();
}

const LOCAL = {
  group: 'connection',
  since: '1.0.0',
} as const;

export const CONNECTION_COMMANDS: readonly NodeCommand[] = [
  {
    ...LOCAL,
    name: 'ping',
    runsWhenSubscribed: true,
    summary: 'Check that the server is responding',
    run: runPing,
  },
  { ...LOCAL, name: 'echo', summary: 'Return the given string', run: runEcho },
  {
    ...LOCAL,
    name: 'hello',
    since: '6.0.0',
    summary: 'Select the protocol version, and optionally authenticate',
    run: runHello,
  },
  {
    ...LOCAL,
    name: 'auth',
    summary: 'Authenticate with a password or a token',
    run: runAuth,
  },
  {
    ...LOCAL,
    name: 'select',
    selectsDatabase: true,
    summary: 'Select a database',
    run: runSelect,
  },
  {
    ...LOCAL,
    name: 'reset',
    runsWhenSubscribed: true,
    runsInTransaction: true,
    since: '6.2.0',
    summary: 'Reset the connection to its initial state',
    run: runReset,
  },
  {
    ...LOCAL,
    name: 'quit',
    runsWhenSubscribed: true,
    runsInTransaction: true,
    summary: 'Close the connection',
    run: runQuit,
  },
];
