/** Generates the OpenAPI document from the route definitions. */
import * as z from 'zod';

import type { JsonSchema } from '../../../foundation/base/protobuf/index.js';
import { failureSchema } from './responses.js';
import { FILE_TYPES, type ResponseDescription, type Route } from './route.js';
import { replySchema } from './routes/call-route.js';

const DESCRIPTION =
  'Read and write keys, and administer a Quorate cluster. Any node serves the whole cluster. If the cluster has users, each request ' +
  'needs an Authorization header and the same permissions as the equivalent gRPC call. Unknown fields and parameters are rejected. ' +
  'Later releases may add fields to responses. Every response has a Quorate-Correlation-Id header, which identifies the request in the logs of all nodes.';

const KEY_PARAMETER = {
  name: 'key',
  in: 'path',
  required: true,
  description: 'The key, percent-encoded.',
  schema: { type: 'string' },
};

export function openApiDocument(routes: readonly Route[]): object {
  const paths: Record<string, Record<string, object>> = {};
  for (const route of routes) (paths[route.path] ??= {})[route.method.toLowerCase()] = operationOf(route);
  const failure = { 'application/json': { schema: { $ref: '#/components/schemas/Failure' } } };
  return {
    openapi: '3.0.3',
    info: { title: 'Quorate HTTP API', version: '1', description: DESCRIPTION },
    servers: [{ url: '/' }],
    security: [{ token: [] }, { password: [] }, {}],
    tags: [...new Set(routes.map(({ tag }) => tag))].map((name) => ({ name })),
    paths,
    components: {
      securitySchemes: {
        token: { type: 'http', scheme: 'bearer' },
        password: { type: 'http', scheme: 'basic' },
      },
      schemas: { Failure: published(failureSchema()), Reply: published(replySchema()) },
      responses: { Failure: { description: 'The request failed.', content: failure } },
    },
  };
}

function operationOf({
  id,
  tag,
  summary,
  description,
  path,
  query,
  headers = {},
  body,
  responses,
}: Route): object {
  const { properties = {}, required = [] } = query === undefined ? {} : published(query);
  const parameters = [
    ...(path.endsWith('{key}') ? [KEY_PARAMETER] : []),
    ...Object.entries(properties).map(([name, { description, ...schema }]) => ({
      name,
      in: 'query',
      required: required.includes(name),
      description,
      schema,
    })),
    ...Object.entries(headers).map(([name, description]) => ({
      name,
      in: 'header',
      description,
      schema: { type: 'string' },
    })),
  ];
  return {
    operationId: id,
    tags: [tag],
    summary,
    description,
    parameters,
    requestBody: body && { required: true, content: contentOf(body) },
    responses: {
      ...Object.fromEntries(
        Object.entries(responses).map(([status, response]) => [status, responseOf(response)]),
      ),
      default: { $ref: '#/components/responses/Failure' },
    },
  };
}

function responseOf({ description, body, headers = {} }: ResponseDescription): object {
  const described = Object.entries(headers).map(([name, description]) => [
    name,
    { description, schema: { type: 'string' } },
  ]);
  return { description, headers: Object.fromEntries(described) as object, content: body && contentOf(body) };
}

function contentOf(body: z.ZodType | JsonSchema | keyof typeof FILE_TYPES): object {
  if (typeof body !== 'string') return { 'application/json': { schema: published(body) } };
  return {
    [FILE_TYPES[body]]: { schema: { type: 'string', ...(body !== 'events' && { format: 'binary' }) } },
  };
}

function published(schema: z.ZodType | JsonSchema): JsonSchema {
  const json =
    schema instanceof z.ZodType
      ? z.toJSONSchema(schema, { target: 'openapi-3.0', io: 'input', unrepresentable: 'any' })
      : schema;
  // Drop `additionalProperties: false`, because responses may get more fields later. Drop an empty `required`, because
  // OpenAPI 3.0 forbids it.
  const isDropped = (name: string, value: unknown): boolean =>
    (name === 'additionalProperties' && value === false) ||
    (name === 'required' && Array.isArray(value) && value.length === 0);
  return JSON.parse(
    JSON.stringify(json, (name, value: unknown) => (isDropped(name, value) ? undefined : value)),
  ) as JsonSchema;
}
