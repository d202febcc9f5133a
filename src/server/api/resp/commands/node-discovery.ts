/** SESSION NODES, HEALTH and CLUSTER, with which a client finds a healthy node. They reply immediately. */
import { encodeUtf8, hashBytes } from '../../../../foundation/base/index.js';
import { Outcome, writeArray, writeBulkText, writeInt } from '../../../../shard/protocol/index.js';
import type { CommandContext } from '../command-context.js';

export function runNodes(c: CommandContext): void {
  if (c.client.user === null) return c.replyError('NOAUTH Authentication required.');
  const { health, directory } = c.server;
  const nodes = health.ranking();
  const w = c.beginReply();
  writeArray(w, nodes.length);
  for (const { id } of nodes) {
    writeArray(w, 2);
    writeBulkText(w, directory.map().node(id)?.addresses.resp ?? '');
    writeBulkText(w, directory.zoneOf(id));
  }
  c.endReply(Outcome.ok);
}

export function runHealth(c: CommandContext): void {
  const { health } = c.server;
  const problem = health.problem();
  if (problem === '') c.replyOk();
  else c.replyError(`${health.isWorseThanOthers() ? 'TRYAGAIN' : 'CLUSTERDOWN'} ${problem}`);
}

/** It needs no login, so it reveals only a hash of the ID. */
export function runCluster(c: CommandContext): void {
  const id = c.server.directory.clusterId();
  writeInt(c.beginReply(), id === '' ? 0 : 1 + (hashBytes(encodeUtf8(id)) >>> 0));
  c.endReply(Outcome.ok);
}
