/**
 * The front end's command table. It lists the commands in shard/kv/commands/registry.ts, and adds a handler to each
 * command that this node runs itself. Data commands need no entry here.
 */
import { COMMANDS } from '../../../../shard/kv/index.js';
import type { RespRouting } from '../../../../foundation/settings/index.js';
import { CommandSpec, type ListenerCommands, type NodeCommand } from '../command-context.js';
import { CLIENT_COMMAND } from './client-command.js';
import { CLUSTER_COMMANDS, DISABLED_CLUSTER_COMMANDS } from './cluster-commands.js';
import { CONNECTION_COMMANDS } from './connection-commands.js';
import { FUNCTION_COMMAND } from './function-command.js';
import { KEYSPACE_COMMANDS, SCAN_COMMAND } from './keyspace-commands.js';
import { PUBSUB_COMMANDS } from './pubsub-commands.js';
import { SCRIPT_COMMANDS } from './script-commands.js';
import { SENTINEL_COMMAND } from './sentinel-command.js';
import { SENTINEL_LISTENER_COMMANDS, SHARED_WITH_SENTINEL } from './sentinel-listener.js';
import { ACL_COMMAND } from './server/acl-command.js';
import { COMMAND_COMMAND } from './server/command-command.js';
import { CONFIG_COMMAND } from './server/config-command.js';
import { INFO_COMMAND } from './server/info-command.js';
import { LATENCY_COMMAND } from './server/latency-command.js';
import { MEMORY_COMMAND, OBJECT_COMMAND } from './server/memory-command.js';
import { SERVER_COMMANDS } from './server/server-commands.js';
import { SLOWLOG_COMMAND } from './server/slowlog-command.js';
import { TRANSACTION_COMMANDS } from './transaction-commands.js';
import { SESSION_COMMAND } from './session-command.js';

const NODE_COMMANDS: readonly NodeCommand[] = [
  SCAN_COMMAND,
  ...KEYSPACE_COMMANDS,
  ...CONNECTION_COMMANDS,
  ...TRANSACTION_COMMANDS,
  ...SCRIPT_COMMANDS,
  FUNCTION_COMMAND,
  ...PUBSUB_COMMANDS,
  CLIENT_COMMAND,
  SESSION_COMMAND,
  INFO_COMMAND,
  CONFIG_COMMAND,
  SLOWLOG_COMMAND,
  LATENCY_COMMAND,
  MEMORY_COMMAND,
  OBJECT_COMMAND,
  { name: 'xgroup', group: 'stream', since: '5.0.0', summary: 'Manage the consumer groups of a stream' },
  { name: 'xinfo', group: 'stream', since: '5.0.0', summary: 'Describe a stream and its consumer groups' },
  ...SERVER_COMMANDS,
  ...CLUSTER_COMMANDS,
  SENTINEL_COMMAND,
  ACL_COMMAND,
  COMMAND_COMMAND,
];

/** The commands of all listeners. */
export const COMMAND_TABLE: readonly CommandSpec[] = COMMANDS.map(
  (command) =>
    new CommandSpec(
      command,
      NODE_COMMANDS.find(({ name }) => name === command.name),
    ),
);

/** `own` replaces a command's functions. The other commands are in the table if `isShared` says so. */
function tableWith(own: readonly NodeCommand[], isShared: (name: string) => boolean): ListenerCommands {
  return COMMAND_TABLE.map((spec) => {
    const node = own.find(({ name }) => name === spec.name);
    if (node === undefined) return isShared(spec.name) ? spec : undefined;
    return new CommandSpec(spec.command, node, spec.docs);
  });
}

export const LISTENER_COMMANDS: Readonly<Record<RespRouting, ListenerCommands>> = {
  forward: tableWith(DISABLED_CLUSTER_COMMANDS, (name) => name !== 'sentinel'),
  moved: tableWith([], (name) => name !== 'sentinel'),
  sentinel: tableWith(SENTINEL_LISTENER_COMMANDS, (name) => SHARED_WITH_SENTINEL.includes(name)),
};
