/**
 * Keeps grpc-js from answering a call that its client has already reset. The library answers an unknown method or a wrong
 * content type without looking at the stream. Node.js then throws where nothing can catch it, which would end the node.
 */
import type { ServerHttp2Stream } from 'node:http2';
import type { Server } from '@grpc/grpc-js';
import { assert } from '../../base/index.js';

type StreamHandler = (interceptors: unknown, stream: ServerHttp2Stream, headers: unknown) => void;

/** To be called before the server gets its connection injector. Channelz must be off. */
export function ignoreClosedStreams(server: Server): void {
  // The method is private. The version of the library is pinned, and a test fails if the name changes.
  const inside = server as unknown as { _streamHandler?: StreamHandler };
  const handle = inside._streamHandler?.bind(server);
  assert(handle !== undefined, 'a gRPC server without its handler of streams');
  inside._streamHandler = (interceptors, stream, headers) => {
    if (stream.destroyed || stream.closed) stream.on('error', () => undefined).destroy();
    else handle(interceptors, stream, headers);
  };
}
