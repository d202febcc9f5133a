/** The form of a value in JSON: the part of OpenAPI 3.0's schemas that the HTTP API needs. */
export interface JsonSchema {
  /** Absent: any value. */
  readonly type?: 'integer' | 'number' | 'boolean' | 'string' | 'array' | 'object';
  /** `byte`: bytes in Base64. `binary`: bytes as they are, percent-encoded where they stand in a URL. */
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

/** A request may leave out fields that are zero. A response has them all. */
export type SchemaUse = 'request' | 'response';
