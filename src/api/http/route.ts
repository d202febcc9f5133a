/** A route of the HTTP API. One description serves to check its requests and to write the OpenAPI document. */
import type { JsonSchema } from '../../base/protobuf/index.js';
import type { HttpRequest, HttpResponse, Span } from '../../ports/index.js';
import type { ApiSession, HttpApiDeps } from './deps.js';

/** The content types of bodies that are no JSON. */
export const FILE_TYPES = {
  bytes: 'application/octet-stream',
  file: 'application/octet-stream',
  events: 'text/event-stream',
  archive: 'application/x-tar',
  gzip: 'application/gzip',
  lines: 'application/x-ndjson',
} as const;

export interface Route {
  readonly method: 'GET' | 'PUT' | 'POST' | 'PATCH' | 'DELETE';
  /** It may end with `{key}`, which stands for all the rest of the path. */
  readonly path: string;
  /** The name that generated clients give to it. */
  readonly id: string;
  readonly tag: 'Keys' | 'Cluster' | 'Administration' | 'Data';
  readonly summary: string;
  readonly description?: string;
  /** An object with a property for each parameter. */
  readonly query?: JsonSchema;
  /** The descriptions of the request's headers, by their names. */
  readonly headers?: Readonly<Record<string, string>>;
  /** `bytes`: a value of a key, whatever its content type. `file`: the route reads it, piece by piece. */
  readonly body?: JsonSchema | 'bytes' | 'file';
  readonly responses: Readonly<Record<number, ResponseDescription>>;
  /** Resolves to null if it has answered with a stream. Rejects with a `QuorateError`. */
  serve(call: RouteCall): Promise<HttpResponse | null>;
}

export interface ResponseDescription {
  readonly description: string;
  /** Absent: the response has no body. */
  readonly body?: JsonSchema | Exclude<keyof typeof FILE_TYPES, 'file'>;
  readonly headers?: Readonly<Record<string, string>>;
}

/** `query` and `body` have been checked against the route's schemas. */
export interface RouteCall {
  readonly deps: HttpApiDeps;
  readonly request: HttpRequest;
  readonly session: ApiSession;
  /** Null if the request is not traced. */
  readonly span: Span | null;
  readonly key: Uint8Array;
  readonly query: object;
  readonly body: object;
  /** Resolves in a later turn of the event loop. A route waits for it between the steps of long work. */
  readonly nextTurn: () => Promise<void>;
}

export const text = (description: string): JsonSchema => ({ type: 'string', description });
export const flag = (description: string): JsonSchema => ({ type: 'boolean', description });
export const figure = (description: string): JsonSchema => ({ type: 'number', description });
export const base64 = (description: string): JsonSchema => ({ type: 'string', format: 'byte', description });
export const binary = (description: string): JsonSchema => ({
  type: 'string',
  format: 'binary',
  description,
});
export const nullable = (schema: JsonSchema): JsonSchema => ({ ...schema, nullable: true });

export function integer(description: string, minimum = 0, maximum = Number.MAX_SAFE_INTEGER): JsonSchema {
  return { type: 'integer', format: 'int64', description, minimum, maximum };
}

export function oneOf(description: string, words: readonly string[]): JsonSchema {
  return { type: 'string', description, enum: words };
}

export function list(description: string, items: JsonSchema): JsonSchema {
  return { type: 'array', description, items };
}

type Properties = Readonly<Record<string, JsonSchema>>;

export function object(required: Properties, optional: Properties = {}): JsonSchema {
  return { type: 'object', properties: { ...required, ...optional }, required: Object.keys(required) };
}
