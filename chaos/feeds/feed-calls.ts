/**
 * The protocol of a server's change feed socket (feed-socket.ts). Each connection carries one JSON request line and one
 * JSON response line.
 */
import type net from 'node:net';

import type { FeedReply } from '../../src/replication/shard-replica/index.js';
import type { FeedPosition } from '../../src/shard/kv/index.js';

export type FeedRequest =
  | { readonly group: number; readonly from: FeedPosition; readonly bytesMax: number }
  /** Requests the full state and its position in the feed. */
  | { readonly group: number; readonly from: null };

/** An item in a response. Its key and value are Base64-encoded. */
export interface FeedItem {
  readonly hash: number;
  readonly version: number;
  readonly expiryMs: number;
  readonly key: string;
  readonly type: number;
  /**
   * The item's value. For a large collection, it is the record counts of the collection's trees, in the format of
   * chaos/clients/feed-copy.ts.
   */
  readonly value: string;
}

export type FeedResponse =
  | {
      readonly kind: 'events';
      readonly reply: FeedReply;
      readonly events: string;
      readonly items: readonly FeedItem[];
    }
  | { readonly kind: 'state'; readonly position: FeedPosition; readonly chunks: readonly string[] }
  /** The node has no replica of the shard, or the replica can't serve the request right now. */
  | { readonly kind: 'elsewhere' };

/** The path of a node's socket, next to its data directory. */
export function feedSocketPath(dataDirectory: string): string {
  return `${dataDirectory}.feed`;
}

/** Calls `take` with the single line that a connection carries. */
export function onLine(socket: net.Socket, take: (line: string) => void): void {
  const parts: string[] = [];
  socket.setEncoding('utf8');
  socket.on('data', (part) => {
    parts.push(String(part));
    if (String(part).endsWith('\n')) take(parts.join(''));
  });
}
