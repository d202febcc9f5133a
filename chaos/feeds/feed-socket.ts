/**
 * A local socket through which the harness reads change feeds exactly as in-process readers would, because the product
 * doesn't expose the raw feeds. It runs inside the servers of a chaos run with the `feed` workload, and feed-build.ts
 * adds it to the build.
 */
import { rmSync } from 'node:fs';
import net from 'node:net';

import { ByteWriter } from '../../src/foundation/base/index.js';
import { EventKind, FeedEvents } from '../../src/shard/kv/index.js';
import { Item } from '../../src/shard/store/index.js';
import type { FeedReader } from '../../src/replication/shard-replica/index.js';
import type { Node } from '../../src/server/node/index.js';
import { feedSocketPath, onLine, type FeedRequest, type FeedResponse, type FeedItem } from './feed-calls.js';

const CHUNK_BYTES = 65_536;
const ELSEWHERE: FeedResponse = { kind: 'elsewhere' };

export function openFeedSocket(node: Pick<Node, 'feed'>, dataDirectory: string): void {
  const file = feedSocketPath(dataDirectory);
  rmSync(file, { force: true }); // left over from a killed process
  const server = net.createServer((socket) => {
    socket.on('error', () => undefined); // the harness disconnected
    onLine(socket, (line) => {
      socket.end(`${JSON.stringify(reply(node, JSON.parse(line) as FeedRequest))}\n`);
    });
  });
  server.listen(file);
}

function reply(node: Pick<Node, 'feed'>, request: FeedRequest): FeedResponse {
  const reader = node.feed(request.group)?.open(() => undefined) ?? null;
  if (reader === null) return ELSEWHERE;
  try {
    return request.from === null ? takeState(reader) : read(reader, request);
  } finally {
    reader.close();
  }
}

function takeState(reader: FeedReader): FeedResponse {
  const taken = reader.takeState();
  if (taken === null) return ELSEWHERE;
  const chunks: string[] = [];
  for (let chunk = taken.state.next(CHUNK_BYTES); chunk !== null; chunk = taken.state.next(CHUNK_BYTES))
    chunks.push(base64(chunk, 0, chunk.length));
  taken.state.release();
  return { kind: 'state', position: taken.position, chunks };
}

function read(reader: FeedReader, { from, bytesMax }: FeedRequest & { readonly from: object }): FeedResponse {
  const out = new ByteWriter(4096);
  const reply = reader.read(from, bytesMax, out);
  const items: FeedItem[] = [];
  const events = new FeedEvents().reset(out.buffer, 0, out.length);
  const item = new Item();
  while (events.next()) {
    const { kind, hash, version } = events;
    if (kind !== EventKind.set && kind !== EventKind.expiry) continue;
    if (!reader.itemOf(hash, version, item)) continue;
    const key = base64(item.keyBytes, item.keyStart, item.keyEnd);
    const counts = item.forest?.trees.map(({ count }) => count).join();
    const value =
      counts === undefined ? base64(item.valueBytes, item.valueStart, item.valueEnd) : btoa(counts);
    items.push({ hash, version, expiryMs: item.expiryMs, key, type: item.type, value });
  }
  return { kind: 'events', reply, events: base64(out.buffer, 0, out.length), items };
}

function base64(bytes: Uint8Array, start: number, end: number): string {
  return Buffer.from(bytes.subarray(start, end)).toString('base64');
}
