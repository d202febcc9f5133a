/** What is asked and answered at the door to the change feeds of a server process (feed-door.ts): JSON, a line each way, a connection for each. */
import type net from 'node:net';

import type { FeedReply } from '../../src/group/index.js';
import type { FeedPosition } from '../../src/kv/index.js';

export type FeedRequest =
  | { readonly group: number; readonly from: FeedPosition; readonly bytesMax: number }
  /** The whole state, and where in the feed it stands. */
  | { readonly group: number; readonly from: null };

/** Bytes are in base64. */
export interface ToldItem {
  readonly hash: number;
  readonly version: number;
  readonly expiryMs: number;
  readonly key: string;
  readonly type: number;
  /** For a large collection, the record counts of its trees, as chaos/clients/feed-copy.ts shows them. */
  readonly value: string;
}

export type FeedResponse =
  | {
      readonly kind: 'events';
      readonly reply: FeedReply;
      readonly events: string;
      readonly items: readonly ToldItem[];
    }
  | { readonly kind: 'state'; readonly position: FeedPosition; readonly chunks: readonly string[] }
  /** No replica of the shard is here, or it has nothing to tell at the moment. */
  | { readonly kind: 'elsewhere' };

/** The socket of a node, beside its data folder. */
export function doorOf(dataFolder: string): string {
  return `${dataFolder}.feed`;
}

/** The one line that comes over a connection. */
export function onLine(socket: net.Socket, take: (line: string) => void): void {
  const parts: string[] = [];
  socket.setEncoding('utf8');
  socket.on('data', (part) => {
    parts.push(String(part));
    if (String(part).endsWith('\n')) take(parts.join(''));
  });
}
