/**
 * A client may send a pipeline and disconnect without reading the replies. Redis runs the commands that it has read, and so
 * does a shard, so those that wait only for their turn must run too.
 *
 * Nobody would get a pop's elements, so a pop is dropped or undone, and the later writes still run.
 *
 * Invariant: if any other request of a closed connection is dropped or fails, all later ones are dropped.
 */
import { Tag } from '../../../shard/protocol/index.js';
import { Mark, type PendingTable } from '../pending/pending-table.js';
import type { GatewayClient } from '../request.js';
import type { ResultStreams } from '../streams/result-streams.js';

export interface LeftRequestsDeps {
  readonly table: PendingTable;
  readonly streams: Pick<ResultStreams, 'discard'>;
  /** Forgets one request. */
  readonly drop: (pendingIndex: number) => void;
  readonly lacksLeader: (pendingIndex: number) => boolean;
}

/** Drops the requests of a client that is gone, except those that have to run. */
export function leave(deps: LeftRequestsDeps, client: GatewayClient): void {
  const { table, drop } = deps;
  const { queue } = client;
  const lastKept = lastKeptOf(deps, client);
  const standIn = lastKept === 0 ? client : standInFor(deps, client);
  for (let pendingIndex = queue.newestIndex; pendingIndex >= 0;) {
    const older = table.olderOf(pendingIndex);
    if (table.sequenceOf(pendingIndex) > lastKept || table.has(pendingIndex, Mark.pop)) drop(pendingIndex);
    else table.setClient(pendingIndex, standIn);
    pendingIndex = older;
  }
}

/** Returns the sequence of the last write that still runs, or 0. A resumable connection's client resends its writes itself. */
function lastKeptOf({ table, lacksLeader }: LeftRequestsDeps, { queue }: GatewayClient): number {
  if (queue.session !== null || !queue.held.some(({ isInOrder }) => isInOrder)) return 0;
  const writes: number[] = [];
  let firstDropped = Infinity;
  for (let at = queue.newestIndex; at >= 0; at = table.olderOf(at)) {
    // A request without a leader could run much later, after its client's retry.
    if (lacksLeader(at)) firstDropped = Math.min(firstDropped, table.sequenceOf(at));
    else if (table.isWrite(at)) writes.push(table.sequenceOf(at));
  }
  return writes.reduce((last, sequence) => (sequence < firstDropped ? Math.max(last, sequence) : last), 0);
}

/** Takes the client's place, and discards the results. */
function standInFor({ streams, drop }: LeftRequestsDeps, client: GatewayClient): GatewayClient {
  const { queue, mayCrossShards, linkOwner } = client;
  return {
    queue,
    mayCrossShards,
    linkOwner,
    keepsOrder: true,
    scriptOf: (digest) => client.scriptOf?.(digest),
    onResult(_token, bytes, start) {
      streams.discard(bytes, start);
      if (bytes[start] === Tag.failed) while (queue.newestIndex >= 0) drop(queue.newestIndex);
    },
  };
}
