/**
 * Validates a request's JSON body and query against a schema. All functions throw an `INVALID_ARGUMENT` error that
 * names the field.
 */
import * as z from 'zod';

import { decodeExactUtf8, QuorateError } from '../../../foundation/base/index.js';
import { fromPercentEncoding } from './bytes-text.js';
import { unknownField } from './route.js';

/**
 * The limit on the number of commas, arrays and objects in a body. It is several times what the largest batch needs.
 * Without a limit, parsing millions of empty lists would block the node for a second.
 */
const JSON_PARTS_MAX = 100_000;
/**
 * Stops validation at the first issue, because collecting all issues of a large, invalid body would block the node. The
 * option is internal to zod, so a test checks that it still works.
 */
const FIRST_ISSUE_ONLY: z.core.ParseContextInternal<z.core.$ZodIssue> = { abortEarly: true };
/** In valid UTF-8, only an escape can produce a lone surrogate. */
const SURROGATE_ESCAPE = /\\ud[89a-f]/i;
const [QUOTE, BACKSLASH, COMMA, BRACKET, BRACE] = [0x22, 0x5c, 0x2c, 0x5b, 0x7b];

export function invalidArgument(message: string): QuorateError {
  return new QuorateError('INVALID_ARGUMENT', message);
}

/** Parses and validates a JSON body. An empty body counts as an empty object. */
export function readJson(schema: z.ZodType, bytes: Uint8Array): object {
  checkParts(bytes);
  return validate(schema, parse(bytes));
}

/** Like `readJson`, but each pass over the body has its own turn of the event loop. */
export async function readLargeJson(
  schema: z.ZodType,
  bytes: Uint8Array,
  nextTurn: () => Promise<void>,
): Promise<object> {
  await nextTurn();
  checkParts(bytes);
  await nextTurn();
  const parsed = parse(bytes);
  await nextTurn();
  const value = validate(schema, parsed);
  await nextTurn();
  return value;
}

function checkParts(bytes: Uint8Array): void {
  if (countParts(bytes) > JSON_PARTS_MAX)
    throw invalidArgument(`the body has more than ${JSON_PARTS_MAX} values`);
}

function parse(bytes: Uint8Array): unknown {
  if (bytes.length === 0) return {};
  const text = decodeExactUtf8(bytes) ?? '';
  let body: unknown;
  try {
    body = JSON.parse(text);
  } catch {
    throw invalidArgument('the body is not JSON');
  }
  if (SURROGATE_ESCAPE.test(text) && hasLoneSurrogate(body))
    throw invalidArgument('a string in the body has an unpaired surrogate; send binary data as Base64');
  return body;
}

function hasLoneSurrogate(body: unknown): boolean {
  const parts = [body];
  for (const part of parts) {
    if (typeof part === 'string' && !part.isWellFormed()) return true;
    if (typeof part === 'object' && part !== null) for (const inner of Object.values(part)) parts.push(inner);
  }
  return false;
}

/** Counts the commas, arrays and objects outside of strings. */
function countParts(json: Uint8Array): number {
  let parts = 0;
  let isInString = false;
  for (let at = 0; at < json.length; at++) {
    const byte = json[at];
    if (byte === QUOTE) isInString = !isInString;
    else if (byte === BACKSLASH) at++;
    else if (!isInString && (byte === COMMA || byte === BRACKET || byte === BRACE)) parts++;
  }
  return parts;
}

/** Parses and validates a query string. A parameter whose schema is a list may be repeated. */
export function readQuery(schema: z.ZodObject, query: string): object {
  const values = new Map<string, unknown>();
  for (const pair of query.split('&').filter((pair) => pair !== '')) {
    const [name = '', ...rest] = pair.split('=');
    if (!Object.hasOwn(schema.shape, name)) throw invalidArgument(unknownField(name, schema.shape));
    const declared = schema.shape[name] as z.ZodType;
    const field = declared instanceof z.ZodOptional ? declared.unwrap() : declared;
    const bytes = fromPercentEncoding(rest.join('=').replaceAll('+', ' '));
    if (bytes === null) throw invalidArgument(`${name}: expected two hexadecimal digits after %`);
    const before = values.get(name) as unknown[] | undefined;
    if (field instanceof z.ZodArray) values.set(name, [...(before ?? []), parameterOf(field.element, bytes)]);
    else if (before === undefined) values.set(name, parameterOf(field, bytes));
    else throw invalidArgument(`${name}: must not be repeated`);
  }
  return validate(schema, Object.fromEntries(values));
}

/**
 * Converts a parameter to its JSON equivalent. Text that can't be converted is left as is, and fails validation later.
 */
function parameterOf(field: z.core.$ZodType, bytes: Uint8Array): unknown {
  const text = field instanceof z.ZodCustom ? null : decodeExactUtf8(bytes);
  if (text === null) return bytes;
  if (field instanceof z.ZodBoolean && (text === 'true' || text === 'false')) return text === 'true';
  return field instanceof z.ZodNumber && /^-?\d+(\.\d+)?$/.test(text) ? Number(text) : text;
}

function validate(schema: z.ZodType, value: unknown): object {
  const result = schema.safeParse(value, FIRST_ISSUE_ONLY);
  if (result.success) return result.data as object;
  const { path: where = [], message = '' } = result.error.issues[0] ?? {};
  throw invalidArgument(
    `${z.core.toDotPath(where) || 'the body'}: ${message.replace(/^Invalid input: /, '')}`,
  );
}
