/**
 * The commands of a Sentinel listener (docs/design/clients.md#sentinel). Its clients may have no user, so nothing here
 * may reach data, users or other clients.
 *
 * With `auth=off`, any AUTH is accepted unchecked, so that the listener can't be used to guess passwords.
 */
import { Outcome, writeArray, writeBulkText } from '../../../../shard/protocol/index.js';
import { helpSubcommand, type CommandContext, type NodeCommand } from '../command-context.js';
import { SERVICE_NAME } from '../discovery/sentinel.js';
import { CLIENT_COMMAND } from './client-command.js';
import { SENTINEL_COMMAND } from './sentinel-command.js';
import { runSentinelInfo } from './server/info-command.js';

const OWN_CONNECTION = ['id', 'getname', 'setname', 'setinfo', 'info', 'reply', 'no-evict'];

function runRole(c: CommandContext): void {
  const w = c.beginReply();
  writeArray(w, 2);
  writeBulkText(w, 'sentinel');
  writeArray(w, 1);
  writeBulkText(w, SERVICE_NAME);
  c.endReply(Outcome.ok);
}

/** The commands that are the same as on the other listeners. */
export const SHARED_WITH_SENTINEL: readonly string[] = [
  'auth',
  'command',
  'hello',
  'ping',
  'psubscribe',
  'punsubscribe',
  'subscribe',
  'unsubscribe',
];

export const SENTINEL_LISTENER_COMMANDS: readonly NodeCommand[] = [
  SENTINEL_COMMAND,
  { name: 'info', run: runSentinelInfo },
  { name: 'role', run: runRole },
  {
    name: 'publish',
    run: (c) => c.replyError('ERR Only HELLO messages are accepted by Sentinel instances.'),
  },
  {
    name: 'client',
    subcommands: [
      ...(CLIENT_COMMAND.subcommands ?? []).filter(({ name }) => OWN_CONNECTION.includes(name)),
      // rueidis turns tracking on for every connection, and gives up if that fails.
      { name: 'tracking', run: (c) => c.replyOk() },
      helpSubcommand('client', [
        'ID | INFO | GETNAME | SETNAME <name> | SETINFO (LIB-NAME|LIB-VER) <value> | REPLY (ON|OFF|SKIP)',
        '    Describe or change this connection.',
        'TRACKING (ON|OFF) | NO-EVICT (ON|OFF)',
        '    Accepted, but without effect, because a Sentinel has no keys.',
      ]),
    ],
  },
];
