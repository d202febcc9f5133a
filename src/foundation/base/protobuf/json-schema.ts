/** The JSON form of protobuf messages in the HTTP API. */
import { LIST_ITEMS_MAX } from './wire-reader.js';

/** The part of OpenAPI 3.0's schemas that the HTTP API needs. */
export interface JsonSchema {
  /** If absent, any value is allowed. */
  readonly type?: 'integer' | 'number' | 'boolean' | 'string' | 'array' | 'object';
  /** `byte` means Base64. `binary` means raw bytes, which are percent-encoded in a URL. */
  readonly format?: 'byte' | 'binary' | 'int64';
  readonly description?: string;
  readonly nullable?: boolean;
  readonly minimum?: number;
  readonly maximum?: number;
  readonly enum?: readonly string[];
  readonly items?: JsonSchema;
  readonly maxItems?: number;
  readonly properties?: Readonly<Record<string, JsonSchema>>;
  readonly required?: readonly string[];
}

/** A request may omit fields that are zero, but a response includes them. */
export type SchemaUse = 'request' | 'response';

export const SCALAR_SCHEMAS = {
  uint32: { type: 'integer', format: 'int64', minimum: 0, maximum: 0xffffffff },
  uint64: { type: 'integer', format: 'int64', minimum: 0, maximum: Number.MAX_SAFE_INTEGER },
  bool: { type: 'boolean' },
  string: { type: 'string' },
  bytes: { type: 'string', format: 'byte' },
} as const;

export function listSchema(items: JsonSchema): JsonSchema {
  return { type: 'array', items, maxItems: LIST_ITEMS_MAX };
}

/**
 * Builds an object's schema. A request must have the properties in `required`. A response has every property that isn't
 * in `optional`.
 */
export function objectSchema(
  use: SchemaUse,
  properties: Readonly<Record<string, JsonSchema>>,
  required: readonly string[],
  optional: readonly string[],
): JsonSchema {
  const present = Object.keys(properties).filter((name) => !optional.includes(name));
  return { type: 'object', properties, required: use === 'request' ? required : present };
}
