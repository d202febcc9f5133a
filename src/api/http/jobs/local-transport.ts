/** The SDK's connections for a job inside a node. Every address leads to this node, which serves every key, with the caller's login. */
import { EMPTY_BYTES } from '../../../base/index.js';
import type { ClientStream, ClientStreamHandler, ClientTransport } from '../../../ports/index.js';
import { CacheStream, type Caller, type StreamMethod } from '../node-calls.js';

/** It needs no flow control: a job waits for the answer to each batch. */
export function localTransport(caller: Caller): ClientTransport {
  const streams = new Set<CacheStream>();
  const open = (method: StreamMethod, handler: ClientStreamHandler): ClientStream => {
    caller.deps.timers.soon(() => void (streams.has(stream) && handler.onOpen()));
    const stream = new CacheStream(caller, method, method === 'watchShardMap' ? EMPTY_BYTES : null, {
      onMessage(bytes) {
        handler.onMessage(bytes);
        return true;
      },
      onEnd(failure) {
        streams.delete(stream);
        handler.onEnd(failure ?? { code: 'UNAVAILABLE', message: 'the node has ended the stream' });
      },
    });
    streams.add(stream);
    return {
      write(bytes) {
        stream.send(bytes);
        return true;
      },
      close() {
        streams.delete(stream);
        stream.close();
      },
    };
  };
  return {
    openPipeline: (_address, handler) => open('pipeline', handler),
    openWatch: (_address, handler) => open('watch', handler),
    watchShardMap: (_address, handler) => open('watchShardMap', handler),
    close() {
      for (const stream of streams) stream.close();
      streams.clear();
    },
  };
}
