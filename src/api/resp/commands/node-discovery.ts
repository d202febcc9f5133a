/** SESSION NODES and SESSION HEALTH, with which a client finds a healthy node. Both reply immediately. */
import { Outcome, writeArray, writeBulkText } from '../../../protocol/index.js';
import type { CommandContext } from '../command-context.js';

export function runNodes(c: CommandContext): void {
  if (c.client.user === null) return c.replyError('NOAUTH Authentication required.');
  const { health, directory } = c.server;
  const nodes = health.ranking();
  const w = c.beginReply();
  writeArray(w, nodes.length);
  for (const { id } of nodes) writeBulkText(w, directory.map().node(id)?.addresses.resp ?? '');
  c.endReply(Outcome.ok);
}

export function runHealth(c: CommandContext): void {
  const problem = c.server.health.problem();
  if (problem === '') c.replyOk();
  else c.replyError(`TRYAGAIN ${problem}`);
}
