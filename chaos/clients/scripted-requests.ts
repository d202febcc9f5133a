/**
 * Wraps commands in scripts for the chaos clients. The history treats them like plain commands: a script's intermediate
 * writes must never be visible, and a failed script must not change anything.
 */
/** Writes an intermediate value that no reader may ever see. */
const HALF_DONE = "redis.call('SET', KEYS[1], 'half done')";

const PUT = `${HALF_DONE} return redis.call(unpack(ARGV))`;
const INCREMENT = `
local sum = tonumber(redis.call('GET', KEYS[1]) or 0) + 1
${HALF_DONE}
redis.call('SET', KEYS[1], string.format('%d', sum))
return sum`;
const PLAIN = 'return redis.call(unpack(ARGV))';
/** Overwrites the value, and then fails with an error that contains the original value. */
const FAILING_GET = `
local value = redis.call('GET', KEYS[1])
${HALF_DONE}
error({err = value and 'HELD ' .. value or 'EMPTY now'})`;

/** Wraps the single-key command `words` in a script. `op` is the operation's name in the history. */
export function asScript<T extends string | number>(op: string, words: readonly T[]): (T | string)[] {
  return ['EVAL', scriptOf(op), '1', words[1] as T, ...words];
}

function scriptOf(op: string): string {
  if (op === 'get') return FAILING_GET;
  if (op === 'incr') return INCREMENT;
  return op === 'put' ? PUT : PLAIN;
}

/** Extracts the value from a `FAILING_GET` error. Returns undefined for any other error. */
export function valueInError(text: string): string | null | undefined {
  if (text.startsWith('EMPTY ')) return null;
  return /^HELD (.*) script: /su.exec(text)?.[1];
}
