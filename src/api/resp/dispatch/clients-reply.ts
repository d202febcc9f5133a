/** Runs a subcommand of CLIENT on the nodes that the listener covers, and replies when all of them have answered. */
import type { ByteWriter } from '../../../base/index.js';
import { LISTING_BYTES_MAX } from '../limits.js';
import { Outcome, writeError } from '../../../kv/index.js';
import { ClientsAction, ClientsStatus, type ClientsRequest, type ClientsResult } from '../cluster-clients.js';
import type { CommandContext } from '../command-context.js';

/** `write` writes the reply, unless a node has failed. It returns an outcome if that isn't `ok`. */
export function replyForClients(
  c: CommandContext,
  request: ClientsRequest,
  write: (w: ByteWriter, result: ClientsResult) => Outcome | void,
): void {
  const finish = (w: ByteWriter, result: ClientsResult): Outcome => {
    const error = errorOf(request.action, result.status);
    if (error === '') return write(w, result) ?? Outcome.ok;
    writeError(w, error);
    return Outcome.error;
  };
  let isDone = false;
  let reply: ReturnType<CommandContext['replyOnceDone']> | null = null;
  c.server.clusterClients.run(request, c.routing.scope, c.id, (result) => {
    isDone = true;
    if (reply === null) c.endReply(finish(c.beginReply(), result));
    else reply((w) => finish(w, result));
  });
  if (!isDone) reply = c.replyOnceDone();
}

function errorOf(action: number, status: number): string {
  if (status === ClientsStatus.ok) return '';
  if (action !== ClientsAction.list)
    return 'OUTCOMEUNKNOWN a node did not confirm the command, so its clients may be unaffected';
  if (status === ClientsStatus.tooLarge)
    return `ERR the list of clients takes more than ${LISTING_BYTES_MAX} bytes; use TYPE or ID`;
  // A node that doesn't answer is left out, like one that is down.
  return status === ClientsStatus.overloaded ? 'TRYAGAIN too many lists of clients are being made' : '';
}
