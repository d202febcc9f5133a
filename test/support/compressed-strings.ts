/** Makes strings that compress like pages, and requests as a gateway would send them. */
import { ByteWriter, type Prng } from '../../src/foundation/base/index.js';
import { compress, COMPRESS_ALL } from '../../src/foundation/base/compression/index.js';
import {
  compressRequest,
  findCallsToCompress,
} from '../../src/server/gateway/compression/compress-request.js';

/** Text that LZ4 shrinks about three times. */
export function pageOf(prng: Prng, length: number): Uint8Array {
  const page = Buffer.alloc(length);
  for (let at = 0; at < length;)
    at += page.write(
      `<li class="item"><a href="/products/${prng.below(1e9)}">${prng.below(1e6)}</a></li>\n`,
      at,
      'latin1',
    );
  return new Uint8Array(page);
}

export function randomBytesOf(prng: Prng, length: number): Uint8Array {
  return new Uint8Array(length).map(() => prng.below(256));
}

function finish(steps: Generator<number, boolean>): boolean {
  for (;;) {
    const { done, value } = steps.next();
    if (done === true) return value;
  }
}

/** Null if the string stays plain. */
export function compressedOf(plain: Uint8Array, bytesMin?: number): Uint8Array | null {
  const w = new ByteWriter();
  return finish(compress(w, plain, bytesMin)) ? w.take() : null;
}

export function withCompression(request: Uint8Array, bytesMin = COMPRESS_ALL): Uint8Array {
  const w = new ByteWriter();
  const calls = findCallsToCompress(request, { bytesMin, allows: () => true });
  return finish(compressRequest(w, request, calls, bytesMin)) ? w.take() : request;
}
