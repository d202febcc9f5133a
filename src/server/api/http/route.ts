/** A route of the HTTP API. Its zod schemas both validate requests and generate the OpenAPI document. */
import * as z from 'zod';

import type { HeldBytes } from '../../../foundation/base/index.js';
import type { JsonSchema } from '../../../foundation/base/protobuf/index.js';
import type { HttpRequest, HttpResponse, Span } from '../../../foundation/ports/index.js';
import { fromBase64 } from './bytes-text.js';
import type { ApiSession, HttpApiDeps } from './deps.js';

/** The content types of bodies that aren't JSON. */
export const FILE_TYPES = {
  bytes: 'application/octet-stream',
  events: 'text/event-stream',
  gzip: 'application/gzip',
} as const;

export interface Route {
  readonly method: 'GET' | 'PUT' | 'POST' | 'PATCH' | 'DELETE';
  /** The path's third segment may be `{key}`, which matches the whole rest of the path. */
  readonly path: string;
  /** The OpenAPI operation ID, which generated clients use as the method name. */
  readonly id: string;
  readonly tag: 'Keys' | 'Cluster' | 'Administration' | 'Data';
  readonly summary: string;
  readonly description?: string;
  /** An object with a property for each parameter. */
  readonly query?: z.ZodObject;
  /** Descriptions of the request headers, by name. */
  readonly headers?: Readonly<Record<string, string>>;
  /** The request body's schema. `bytes` means that the body is a key's value, with any content type. */
  readonly body?: z.ZodType | 'bytes';
  readonly responses: Readonly<Record<number, ResponseDescription>>;
  /** Resolves to null if the route responded with a stream. Rejects with a `QuorateError`. */
  serve(call: RouteCall): Promise<HttpResponse | null>;
}

export interface ResponseDescription {
  readonly description: string;
  /** Absent if the response has no body. Messages from proto/ provide their own `JsonSchema`. */
  readonly body?: z.ZodType | JsonSchema | keyof typeof FILE_TYPES;
  readonly headers?: Readonly<Record<string, string>>;
}

/** One request to a route. `query` and `body` have been checked against the route's schemas. */
export interface RouteCall<Query = unknown, Body = unknown> {
  readonly deps: HttpApiDeps;
  readonly request: HttpRequest;
  readonly session: ApiSession;
  /** Null if the request is not traced. */
  readonly span: Span | null;
  readonly key: Uint8Array;
  readonly query: Query;
  readonly body: Body;
  /** Keeps the body and a value that was read, until the listener has the response. */
  readonly held: HeldBytes;
  /** Resolves in a later event loop turn. A route awaits it between the steps of long-running work. */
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

// Helpers for building schemas. Building a zod schema takes time, so the route files call these inside functions that
// run on the first request, not when the module loads.
export const text = (description: string) => z.string().describe(description);
export const flag = (description: string) => z.boolean().describe(description);
export const figure = (description: string) => z.number().describe(description);
export const oneOf = <const Word extends string>(description: string, words: readonly Word[]) =>
  z.enum(words).describe(description);
export const list = <Item extends z.ZodType>(description: string, item: Item) =>
  z.array(item).describe(description);
/** Raw bytes, which are percent-encoded in a query. */
export const binary = (description: string) => z.instanceof(Uint8Array).meta({ type: 'string', description });

export function integer(description?: string, minimum = 0, maximum = Number.MAX_SAFE_INTEGER) {
  return z
    .int({ error: `expected a whole number from ${minimum} to ${maximum}` })
    .min(minimum, { abort: true })
    .max(maximum, { abort: true })
    .meta({ format: 'int64', description });
}

/** The schema of a Base64 string, which is parsed into bytes. */
export function base64(description?: string) {
  return z
    .string()
    .transform(fromBase64)
    .pipe(z.instanceof(Uint8Array, { error: 'expected Base64' }))
    .meta({ format: 'byte', description });
}

type Shape = Record<string, z.ZodType>;

/** Unknown fields are rejected. Otherwise a misspelled `dryRun` would make the request run for real. */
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
  return `unknown field ${name.slice(0, 100)}; allowed fields: ${Object.keys(shape).join(', ') || 'none'}`;
}
