/** Strings that LZ4 shrinks about four times. */
import type { Redis } from 'ioredis';

/** Each seed gives another ASCII string. */
export function compressibleText(seed: number, length: number): string {
  let [text, state] = ['', seed + 1];
  while (text.length < length) {
    state = (Math.imul(state, 1_103_515_245) + 12_345) >>> 0;
    text += `<li class=product><a href=/products/${state.toString(36)}>Add to cart</a></li>`;
  }
  return text.slice(0, length);
}

/** How a cluster stores such a string, which only its use of memory shows. */
export async function formOf(redis: Redis, key: string): Promise<'compressed' | 'plain'> {
  return Number(await redis.memory('USAGE', key)) < (await redis.strlen(key)) / 2 ? 'compressed' : 'plain';
}
