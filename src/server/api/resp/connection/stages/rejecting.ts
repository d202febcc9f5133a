/** The stages that may give a command an error. */
import { validateCommand } from '../../../../../shard/kv/index.js';
import { isWord, type Arguments } from '../../../../../shard/protocol/index.js';
import { ShardAccess } from '../../command-context.js';
import { unknownErrorOf } from '../../dispatch.js';
import type { ConnectionContext } from '../connection-context.js';
import type { Call, Stop } from './stage.js';

/** The error for a MONITOR client that accesses keys. It says "Replica" because Redis treats such a client like one. */
const IS_MONITOR: Stop = { kind: 'invalid', text: "ERR Replica can't interact with the keyspace" };

/** Stops a command that the listener doesn't have. */
export function rejectUnknown(context: ConnectionContext): Stop {
  if (!isHttp(context.args)) return { kind: 'invalid', text: unknownErrorOf(context) };
  context.quit();
  return 'handled';
}

/**
 * Whether the command is an HTTP request line or header, which means that a website is making a browser send commands
 * here. Redis also closes such connections.
 */
function isHttp(args: Arguments): boolean {
  return isWord(args, 0, 'post') || isWord(args, 0, 'host:');
}

export function checkMonitor({ context, spec }: Call): Stop | null {
  if (!context.client.isMonitor) return null;
  return spec.access === ShardAccess.none || spec.node?.runsCommands ? null : IS_MONITOR;
}

/** Checks the arity, the connection's state, the size and the user's permissions. */
export function checkCommand(call: Call): Stop | null {
  const error = validateCommand(call.command, call.context.args, call);
  if (error === null) return null;
  return {
    kind: error.check === 'size' || error.check === 'permission' ? 'denied' : 'invalid',
    text: error.text,
  };
}

/** Sends a Redis Cluster client to the node that leads the command's slot. */
export function checkSlot({ context, command }: Call): Stop | null {
  if (context.routing.mode !== 'moved') return null;
  const { routing, client, args, keyspace } = context;
  const anyReplica = client.readOnly && command.flags.includes('readonly');
  const redirect = routing.redirectOf(command, args, client.database, anyReplica);
  if (redirect === null) return null;
  if (redirect.startsWith('MOVED')) keyspace.onRedirect();
  return { kind: 'invalid', text: redirect };
}

/** Charges the command to its user, and begins its audit record. */
export function chargeQuota(call: Call): Stop | null {
  const { context, command } = call;
  call.isChecked = context.login.isNeededFor(command);
  const excess = call.isChecked ? context.login.admit(command, context.args, context.nowMs) : null;
  return excess === null ? null : { kind: 'denied', text: excess };
}
