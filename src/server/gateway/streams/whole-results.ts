/**
 * Fetches the complete results that were too long for one frame, such as a write's long reply. Their commands stay
 * pending meanwhile, so a failure is handled like any lost response. One result is fetched from each node at a time,
 * which bounds the memory of incomplete results.
 */
import type { NodeId } from '../../../foundation/base/index.js';
import { giveResult, takeResultBytes, type StreamHandle } from '../../../shard/protocol/index.js';
import type { ResultStream, ResultStreams } from './result-streams.js';

export interface ResultReceiver {
  /** Called after each slice from the node, including the slices of earlier results. Returns false to cancel. */
  onProgress(): boolean;
  /** `result` is null if it couldn't be fetched. It is valid only during the call. */
  onFetched(result: Uint8Array | null): void;
}

interface Fetch {
  readonly stream: ResultStream;
  readonly wholeBytes: number;
  readonly receiver: ResultReceiver;
  result: Uint8Array | null;
}

export class WholeResults {
  /** For each node, the results in the order in which they are fetched. */
  private readonly queues = new Map<NodeId, Fetch[]>();

  constructor(private readonly streams: ResultStreams) {}

  fetch(handle: StreamHandle, receiver: ResultReceiver): void {
    const { node, wholeBytes } = handle;
    const stream = this.streams.openHandle(handle, () => this.advance(node));
    const queue = this.queues.get(node) ?? [];
    this.queues.set(node, queue);
    if (queue.push({ stream, wholeBytes, receiver, result: null }) === 1) stream.fill();
  }

  private advance(node: NodeId): void {
    const queue = this.queues.get(node) ?? [];
    const [first] = queue;
    if (first !== undefined) takeSlice(first);
    const ended = new Set(
      queue.filter((each) => each.stream.hasFailed || isComplete(each) || !each.receiver.onProgress()),
    );
    const rest = queue.filter((each) => !ended.has(each));
    if (rest.length === 0) this.queues.delete(node);
    else this.queues.set(node, rest);
    for (const { stream } of ended) stream.close();
    rest[0]?.stream.fill();
    for (const each of ended) {
      each.receiver.onFetched(isComplete(each) ? each.result : null);
      if (each.result !== null) giveResult(each.result);
    }
  }
}

function takeSlice(fetch: Fetch): void {
  const { reader, position } = fetch.stream;
  const at = position - reader.remaining;
  if (reader.remaining === 0) return;
  if (at < 0 || position > fetch.wholeBytes) fetch.stream.hasFailed = true;
  else (fetch.result ??= takeResultBytes(fetch.wholeBytes)).set(reader.view(reader.remaining), at);
}

function isComplete({ stream, wholeBytes }: Fetch): boolean {
  return stream.position === wholeBytes && !stream.hasFailed;
}
