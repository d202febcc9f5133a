/**
 * Commands as scripts, for clients under faults. The history treats them like the plain ones: whatever a script does on the way must never be
 * seen, and a script that fails must have changed nothing.
 */
/** A value that no reader may ever get. */
const HALF_DONE = "redis.call('SET', KEYS[1], 'half done')";

const PUT = `${HALF_DONE} return redis.call(unpack(ARGV))`;
const INCREMENT = `
local sum = tonumber(redis.call('GET', KEYS[1]) or 0) + 1
${HALF_DONE}
redis.call('SET', KEYS[1], string.format('%d', sum))
return sum`;
const PLAIN = 'return redis.call(unpack(ARGV))';
/** Tells the value in its error, after it has written another one. */
const FAILING_GET = `
local value = redis.call('GET', KEYS[1])
${HALF_DONE}
error({err = value and 'HELD ' .. value or 'EMPTY now'})`;

/** The command `words` of one key as a script: `op` is what the history calls it. */
export function asScript<T extends string | number>(op: string, words: readonly T[]): (T | string)[] {
  return ['EVAL', scriptOf(op), '1', words[1] as T, ...words];
}

function scriptOf(op: string): string {
  if (op === 'get') return FAILING_GET;
  if (op === 'incr') return INCREMENT;
  return op === 'put' ? PUT : PLAIN;
}

/** The value that the error of such a read tells; undefined for another error. */
export function valueInError(text: string): string | null | undefined {
  if (text.startsWith('EMPTY ')) return null;
  return /^HELD (.*) script: /su.exec(text)?.[1];
}
