/**
 * What the SDK needs from the internals of grpc-js (docs/design/clients.md#grpc-js). The library is pinned and bundled, and
 * `test/integration/clients/grpc-allocations.test.ts` fails if an assumption made here no longer holds.
 */
import type { ClientHttp2Stream } from 'node:http2';

/** Gets each chunk of a response stream, and returns the messages that it completes, with their prefixes. */
export interface ResponseDecoder {
  write(data: Buffer): Buffer[];
}

/** A call is a chain of layers, the last of which has the HTTP/2 stream. */
interface Layer {
  readonly call?: Layer;
  readonly nextCall?: Layer;
  readonly child?: Layer | null;
  readonly underlyingCalls?: readonly { readonly call: Layer }[];
  readonly http2Stream?: ClientHttp2Stream;
  decoder?: ResponseDecoder;
}

/** Bun and Deno have their own `http2`, which may report a write while it still reads the bytes. */
const IS_NODE = !('bun' in process.versions || 'deno' in process.versions);

/**
 * Replaces the decoder of a call that has its response headers, and returns its stream. Returns null and changes nothing if
 * the call has ended, or has already received data.
 */
export function takeOverCall(call: object, decoder: ResponseDecoder): ClientHttp2Stream | null {
  let layer: Layer | null | undefined = IS_NODE ? call : null;
  while (layer && layer.http2Stream === undefined)
    layer = layer.call ?? layer.nextCall ?? layer.child ?? layer.underlyingCalls?.at(-1)?.call;
  if (layer?.http2Stream === undefined || layer.http2Stream.readableDidRead) return null;
  layer.decoder = decoder;
  return layer.http2Stream;
}
