/** Checks the JSON and the query of a request against a schema. All functions throw `INVALID_ARGUMENT`, and name the field. */
import { QuorateError } from '../../base/index.js';
import type { JsonSchema } from '../../base/protobuf/index.js';
import { fromBase64, fromPercentEncoding, textOf } from './bytes-text.js';

/** Several times what the largest batch has. Parsing millions of empty lists would stop the node for a second. */
const JSON_PARTS_MAX = 100_000;
const [QUOTE, BACKSLASH, COMMA, BRACKET, BRACE] = [0x22, 0x5c, 0x2c, 0x5b, 0x7b];

export function invalidArgument(message: string): QuorateError {
  return new QuorateError('INVALID_ARGUMENT', message);
}

/** An empty body counts as an empty object. */
export function readJson(schema: JsonSchema, bytes: Uint8Array): object {
  checkParts(bytes);
  return readValue(schema, parse(bytes), '') as object;
}

/** Like `readJson`, but each pass over the body has its own turn of the event loop. */
export async function readLargeJson(
  schema: JsonSchema,
  bytes: Uint8Array,
  nextTurn: () => Promise<void>,
): Promise<object> {
  await nextTurn();
  checkParts(bytes);
  await nextTurn();
  const parsed = parse(bytes);
  await nextTurn();
  const value = readValue(schema, parsed, '') as object;
  await nextTurn();
  return value;
}

function checkParts(bytes: Uint8Array): void {
  if (countParts(bytes) > JSON_PARTS_MAX)
    throw invalidArgument(`the body has more than ${JSON_PARTS_MAX} values`);
}

function parse(bytes: Uint8Array): unknown {
  try {
    return bytes.length === 0 ? {} : JSON.parse(textOf(bytes) ?? '');
  } catch {
    throw invalidArgument('the body is not JSON');
  }
}

/** Counts the commas, lists and objects outside of strings. */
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

/** A parameter whose schema is a list may come several times. */
export function readQuery(schema: JsonSchema, query: string): object {
  const values = new Map<string, unknown>();
  for (const pair of query.split('&').filter((pair) => pair !== '')) {
    const [name = '', ...rest] = pair.split('=');
    const field = propertyOf(schema, name, '');
    const bytes = fromPercentEncoding(rest.join('=').replaceAll('+', ' '));
    if (bytes === null) throw invalidArgument(`${name}: expected two hexadecimal digits after %`);
    const before = values.get(name) as unknown[] | undefined;
    if (field.items !== undefined) values.set(name, [...(before ?? []), parameterOf(field.items, bytes)]);
    else if (before === undefined) values.set(name, parameterOf(field, bytes));
    else throw invalidArgument(`${name}: expected it only once`);
  }
  return readValue(schema, Object.fromEntries(values), '') as object;
}

/** What the parameter would be in JSON. Text that doesn't fit stays text, and is refused later. */
function parameterOf({ type, format }: JsonSchema, bytes: Uint8Array): unknown {
  if (format === 'binary') return bytes;
  const text = textOf(bytes);
  if (text === null) return bytes;
  if (type === 'boolean' && (text === 'true' || text === 'false')) return text === 'true';
  return (type === 'integer' || type === 'number') && /^-?\d+(\.\d+)?$/.test(text) ? Number(text) : text;
}

/** Returns the value, with bytes in the place of Base64. */
function readValue(schema: JsonSchema, value: unknown, name: string): unknown {
  const expected = (what: string): QuorateError => invalidArgument(`${name || 'the body'}: expected ${what}`);
  if ((value === null && schema.nullable === true) || schema.format === 'binary') return value;
  switch (schema.type) {
    case 'boolean':
    case 'number':
      if (typeof value !== schema.type) throw expected(`a ${schema.type}`);
      return value;
    case 'integer': {
      const { minimum = 0, maximum = Number.MAX_SAFE_INTEGER } = schema;
      if (typeof value !== 'number' || !Number.isInteger(value) || value < minimum || value > maximum)
        throw expected(`a whole number from ${minimum} to ${maximum}`);
      return value;
    }
    case 'string': {
      if (typeof value !== 'string') throw expected('a string');
      if (schema.enum?.includes(value) === false) throw expected(`one of ${schema.enum.join(', ')}`);
      const read = schema.format === 'byte' ? fromBase64(value) : value;
      if (read === null) throw expected('Base64');
      return read;
    }
    case 'array':
      if (!Array.isArray(value)) throw expected('a list');
      if (value.length > (schema.maxItems ?? Infinity)) throw expected(`at most ${schema.maxItems} items`);
      return value.map((item, i) => readValue(schema.items ?? {}, item, `${name}[${i}]`));
    case 'object': {
      if (typeof value !== 'object' || value === null || Array.isArray(value)) throw expected('an object');
      const prefix = name === '' ? '' : `${name}.`;
      const missing = schema.required?.find((field) => !Object.hasOwn(value, field));
      if (missing !== undefined) throw invalidArgument(`${prefix}${missing} is missing`);
      return Object.fromEntries(
        Object.entries(value).map(([field, inner]) => [
          field,
          readValue(propertyOf(schema, field, prefix), inner, prefix + field),
        ]),
      );
    }
    default:
      throw invalidArgument(`${name} can't be given over HTTP`);
  }
}

/** An unknown name is refused: with a misspelt `dryRun` the request would be carried out. */
function propertyOf({ properties = {} }: JsonSchema, name: string, prefix: string): JsonSchema {
  if (Object.hasOwn(properties, name)) return properties[name] as JsonSchema;
  const known = Object.keys(properties).join(', ') || 'none';
  throw invalidArgument(`${prefix}${name.slice(0, 100)} is unknown; known: ${known}`);
}
