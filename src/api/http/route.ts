/** A route of the HTTP API. Its zod schemas both validate requests and generate the OpenAPI document. */
import * as z from 'zod';

import type { JsonSchema } from '../../base/protobuf/index.js';
import type { HttpRequest, HttpResponse, Span } from '../../ports/index.js';
import { fromBase64 } from './bytes-text.js';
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
  readonly query?: z.ZodObject;
  /** The descriptions of the request's headers, by their names. */
  readonly headers?: Readonly<Record<string, string>>;
  /** `bytes`: a value of a key, whatever its content type. `file`: the route reads it, piece by piece. */
  readonly body?: z.ZodType | 'bytes' | 'file';
  readonly responses: Readonly<Record<number, ResponseDescription>>;
  /** Resolves to null if it has answered with a stream. Rejects with a `QuorateError`. */
  serve(call: RouteCall): Promise<HttpResponse | null>;
}

export interface ResponseDescription {
  readonly description: string;
  /** Absent: the response has no body. Messages of proto/ bring their own `JsonSchema`. */
  readonly body?: z.ZodType | JsonSchema | Exclude<keyof typeof FILE_TYPES, 'file'>;
  readonly headers?: Readonly<Record<string, string>>;
}

/** `query` and `body` have been checked against the route's schemas. */
export interface RouteCall<Query = unknown, Body = unknown> {
  readonly deps: HttpApiDeps;
  readonly request: HttpRequest;
  readonly session: ApiSession;
  /** Null if the request is not traced. */
  readonly span: Span | null;
  readonly key: Uint8Array;
  readonly query: Query;
  readonly body: Body;
  /** Resolves in a later turn of the event loop. A route waits for it between the steps of long work. */
  readonly nextTurn: () => Promise<void>;
}

/** Infers the types of `query` and `body` from the route's schemas. */
export function defineRoute<Query extends z.ZodObject, Body extends z.ZodType>(
  route: Omit<Route, 'query' | 'body' | 'serve'> & {
    readonly query?: Query;
    readonly body?: Body | 'bytes';
    readonly serve: (call: RouteCall<z.output<Query>, z.output<Body>>) => Promise<HttpResponse | null>;
  },
): Route {
  return route as Route;
}

// Building a zod schema takes time, so routes and their schemas are functions that run at the first request.
export const text = (description: string) => z.string().describe(description);
export const flag = (description: string) => z.boolean().describe(description);
export const figure = (description: string) => z.number().describe(description);
export const oneOf = <const Word extends string>(description: string, words: readonly Word[]) =>
  z.enum(words).describe(description);
export const list = <Item extends z.ZodType>(description: string, item: Item) =>
  z.array(item).describe(description);
/** Bytes as they are, percent-encoded in a query. */
export const binary = (description: string) => z.instanceof(Uint8Array).meta({ type: 'string', description });

export function integer(description?: string, minimum = 0, maximum = Number.MAX_SAFE_INTEGER) {
  return z
    .int({ error: `expected a whole number from ${minimum} to ${maximum}` })
    .min(minimum, { abort: true })
    .max(maximum, { abort: true })
    .meta({ format: 'int64', description });
}

/** Parses to bytes. */
export function base64(description?: string) {
  return z
    .string()
    .transform(fromBase64)
    .pipe(z.instanceof(Uint8Array, { error: 'expected Base64' }))
    .meta({ format: 'byte', description });
}

type Shape = Record<string, z.ZodType>;

/** An unknown field is refused: with a misspelled `dryRun`, the request would be carried out. */
export function object<Required extends Shape, Optional extends Shape = Record<never, never>>(
  required: Required,
  optional = {} as Optional,
) {
  const others = Object.fromEntries(
    Object.entries(optional).map(([name, schema]) => [name, schema.optional()]),
  );
  const shape = { ...required, ...(others as { [Name in keyof Optional]: z.ZodOptional<Optional[Name]> }) };
  return z.strictObject(shape, {
    error: (issue) =>
      issue.code === 'unrecognized_keys' ? unknownField(issue.keys[0] ?? '', shape) : undefined,
  });
}

export function unknownField(name: string, shape: object): string {
  return `${name.slice(0, 100)} is unknown; known: ${Object.keys(shape).join(', ') || 'none'}`;
}
