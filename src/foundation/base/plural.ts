/**
 * Formats counts for messages. The CLI uses the copy in operations/text.ts, which loads without the rest of
 * foundation/base/.
 */

/** Formats an amount with its noun, such as `1 shard` or `3 shards`. */
export function count(amount: number, one: string, many = `${one}s`): string {
  return `${amount} ${amount === 1 ? one : many}`;
}

/** Lists ids after a singular or plural noun: `node 2`, `nodes 2, 3`. */
export function numbered(noun: string, ids: readonly number[]): string {
  return `${noun}${ids.length === 1 ? '' : 's'} ${ids.join(', ')}`;
}
