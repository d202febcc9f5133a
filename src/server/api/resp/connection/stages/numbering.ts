/** The stages of a resumable connection (resumable.ts), whose commands are numbered and may have run on another node. */
import type { CommandSpec } from '../../command-context.js';
import { REPLY_DROPPED_TEXT, type Resumable } from '../../resumable.js';
import type { ConnectionContext } from '../connection-context.js';
import type { Call, Stop } from './stage.js';

/**
 * Numbers the command, and lets it go on if it has yet to run. A command with a stored reply skips all other stages, because
 * their errors would tell the client that it didn't run. `spec` is undefined if the command is unknown or too large.
 */
export function numberCommand(context: ConnectionContext, spec: CommandSpec | undefined): Stop | null {
  const { resumable } = context.client;
  if (resumable === null) return null;
  if (resumable.isDiscarding) return 'handled';
  if (!resumable.beginCommand()) return requestResend(context, resumable);
  if (resumable.storedReply === undefined) return null;
  if (spec === undefined) context.replyError(REPLY_DROPPED_TEXT);
  else if (context.wait.lasts('earlierReads')) return 'earlierReads';
  else if (spec.node?.runsCommands) replayTransaction(context);
  else replayCommand(context, resumable, spec);
  return 'handled';
}

function replayCommand(
  { responder, results }: ConnectionContext,
  resumable: Resumable,
  spec: CommandSpec,
): void {
  const sequence = responder.reserveReply(1, 0);
  responder.replies.runOnce(sequence);
  results.replay(resumable, sequence, spec.shape);
}

/** The transaction is built again, because its reply is made from the stored results and the queued commands. */
function replayTransaction(context: ConnectionContext): void {
  const { transaction } = context.client;
  if (transaction.isOpen && !transaction.isFailed) {
    transaction.unwatch();
    transaction.beginRunning();
    context.runTransaction();
  } else {
    transaction.end();
    context.replyError(REPLY_DROPPED_TEXT);
  }
}

/** A command that may write or block needs a session that the client could resume. */
export function checkSession({ context, spec, isQueued, mayBlock }: Call): Stop | null {
  const { client } = context;
  const { resumable } = client;
  if (resumable === null || isQueued) return null;
  const mayWrite = spec.node?.runsCommands ? client.transaction.mayWrite : spec.isWrite;
  if (!mayWrite && !mayBlock) return null;
  if (resumable.admits(mayWrite, mayBlock, client.userName, context.nowMs)) return null;
  return requestResend(context, resumable);
}

function requestResend(context: ConnectionContext, resumable: Resumable): Stop {
  context.responder.requestResend(resumable);
  return 'handled';
}
