/**
 * The stages that start work which a command needs, and wait for it. Each sets the command's `Resume` when its work is
 * done, so that the command passes the stage next time.
 *
 * The callbacks are created in functions of their own. In a stage, they would allocate a context for every command.
 */
import { BUFFERS, EMPTY_BYTES, isLarge, must } from '../../../../../foundation/base/index.js';
import { ShardAccess, type NodeCommand } from '../../command-context.js';
import { ENCODING_SLACK_BYTES } from '../../limits.js';
import { Resume } from '../command-wait.js';
import type { ConnectionContext } from '../connection-context.js';
import type { Call, Stop } from './stage.js';

/** Makes sure that the function libraries are current, if the command or its transaction uses them. */
export function prepareFunctions({ context, command }: Call, node: NodeCommand): Stop | null {
  const { server, wait } = context;
  const { transaction, resumable } = context.client;
  if (!(node.runsCommands ? transaction.usesFunctions : node.usesFunctions)) return null;
  const { lease } = server.scripts.functions;
  if (wait.resume < Resume.afterLease && lease.mustWait()) return waitForLease(context);
  // A change gets a definite error here. If it were resent, its outcome would be unknown.
  if (!lease.isLost || resumable === null || command.isWrite || transaction.changesFunctions) return null;
  if (!server.health.isWorseThanOthers()) return null;
  // Another node may have the libraries, so a resumable client is made to move, once it has its earlier replies.
  if (context.replies.count > 0) return 'allReplies';
  context.source.interrupt();
  return 'handled';
}

function waitForLease({ server, wait }: ConnectionContext): Stop {
  server.scripts.functions.lease.wait(() => wait.resumeAt(Resume.afterLease));
  return 'callback';
}

/** Calls the command's own `NodeCommand.prepare`. */
export function prepareCommand({ context }: Call, { prepare }: NodeCommand): Stop | null {
  if (prepare === undefined || context.wait.resume >= Resume.afterPrepare) return null;
  return startPreparing(context, prepare);
}

function startPreparing(
  context: ConnectionContext,
  prepare: NonNullable<NodeCommand['prepare']>,
): Stop | null {
  const done = (mustRepeat?: boolean): void =>
    context.wait.resumeAt(mustRepeat === true ? Resume.atStart : Resume.afterPrepare);
  return prepare(context.server, context.args, done, context) ? null : 'callback';
}

/** Provides mapped memory for copying a large command, or a large transaction's commands. */
export function prepareBuffer(call: Call): Stop | null {
  // Most commands end here, and this function is small enough to be inlined.
  const mayNeedBuffer =
    call.isQueued || call.spec.node !== undefined || isLarge(call.context.args.argumentBytes);
  return mayNeedBuffer ? provideBuffer(call) : null;
}

function provideBuffer(call: Call): Stop | null {
  const bytes = bufferBytesOf(call);
  if (!isLarge(bytes)) return null;
  const { server, client, wait } = call.context;
  if (wait.resume !== Resume.afterBuffer) return waitForBuffer(call, bytes);
  const buffer = must(wait.buffer, 'the buffer of a large command');
  if (call.isQueued) client.transaction.commands.useBuffer(buffer.bytes);
  // EXEC takes its buffer from `wait` when it builds the transaction.
  else if (!call.spec.node?.runsCommands) {
    BUFFERS.give(server.scratch.buffer);
    server.scratch.buffer = buffer.bytes;
  }
  return null;
}

function bufferBytesOf({ context: { args, client, server }, spec, isQueued }: Call): number {
  const { transaction } = client;
  if (isQueued) return transaction.capacityFor(args, server.limits.commandBytesMax);
  if (spec.node?.runsCommands) return transaction.encodedCapacity + transaction.scratchCapacity;
  const isCopied = isLarge(args.argumentBytes) && spec.access !== ShardAccess.none;
  return isCopied ? args.argumentBytes + ENCODING_SLACK_BYTES : 0;
}

function waitForBuffer({ context, isQueued }: Call, bytes: number): Stop {
  const { server, client, responder, wait } = context;
  const buffer = server.largeBuffers.prepare(
    bytes,
    { isWanted: () => !responder.isClosed, onReady: (): void => wait.resumeWithBuffer(buffer) },
    isQueued ? client.transaction.commands.view() : EMPTY_BYTES,
  );
  wait.awaitedBufferBytes = bytes;
  return 'callback';
}
