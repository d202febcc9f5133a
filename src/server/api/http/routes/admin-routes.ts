/**
 * The admin routes, which are derived from the control calls in proto/. A call that is added there automatically gets a
 * route, with its schemas and permission. A call with an `action` gets one route per action. Read-only calls use GET.
 */
import * as z from 'zod';

import type { Action } from '../../../access/index.js';
import {
  MalformedMessage,
  type JsonMessageType,
  type JsonSchema,
} from '../../../../foundation/base/protobuf/index.js';
import {
  BACKUP_METHODS,
  CONTROL_CALLS,
  MANAGE_CALLS,
  type ControlMethod,
  type ControlMethods,
} from '../../../../foundation/ports/index.js';
import type { HttpApiDeps } from '../deps.js';
import { callControl, type Caller } from '../node-calls.js';
import { invalidArgument } from '../request-values.js';
import { jsonResponse } from '../responses.js';
import { base64, integer, object, type Route } from '../route.js';
import { ADMIN_SUMMARIES, FIELD_DESCRIPTIONS } from './admin-texts.js';

export const ADMIN_PATH = '/v1/admin/';

/** Calls that concern a single node. The `atNode` parameter selects the node. */
const PER_NODE_CALLS: readonly ControlMethod[] = ['status', 'traceKey', 'nodeLoad'];
const AT_NODE = 'The node to query. Default: the node that receives the request.';

type Fields = Record<string, unknown>;
type Request = ControlMethods[ControlMethod]['request'];

interface AdminCall {
  readonly method: ControlMethod;
  readonly action: string | undefined;
  readonly request: JsonMessageType<object>;
  readonly response: JsonMessageType<object>;
}

export interface AdminRoute extends Route {
  /** Makes the call with these validated fields, and resolves to its response in a form that is ready for JSON. */
  run(caller: Caller, fields: unknown): Promise<object>;
}

export function adminRoutes(deps: HttpApiDeps): AdminRoute[] {
  return allCalls().flatMap((call) => {
    const { method, action, request } = call;
    const right = deps.permissionFor(method, { ...request.create(), action } as Request);
    if (right === null) return [];
    // `traceClient` counts as a change, because each call starts or extends a trace.
    const route = routeOf(call, method === 'traceClient' ? { ...right, isChange: true } : right);
    if (method !== 'logLevel') return [route];
    // This call can read or change the log levels. A GET must not change anything, so add a POST route for changes.
    return [route, { ...routeOf(call, { ...right, isChange: true }), id: 'logLevelSet' }];
  });
}

function allCalls(): AdminCall[] {
  const plain = Object.entries(CONTROL_CALLS).flatMap(([method, messages]) => {
    // These are individual steps of `quorate backup` and `quorate restore`, which only the CLI runs.
    if (BACKUP_METHODS.includes(method as ControlMethod)) return [];
    const actions = messages.request.schema('request').properties?.['action']?.enum ?? [undefined];
    return actions.map((action) => ({ method: method as ControlMethod, action, ...messages }));
  });
  const plans = Object.entries(MANAGE_CALLS).map(([action, messages]) => ({
    method: 'manage' as const,
    action,
    ...messages,
  }));
  return [...plain, ...plans].sort((a, b) => (a.method === b.method ? 0 : a.method < b.method ? -1 : 1));
}

function routeOf(
  call: AdminCall,
  { action: required, isChange }: { readonly action: Action; readonly isChange: boolean },
): AdminRoute {
  const { method, action } = call;
  const words = action === undefined ? [method] : [method, action];
  const name = words
    .map((word) => word.replaceAll(/[A-Z]/g, (capital) => `-${capital.toLowerCase()}`))
    .join('/');
  const own = without(call.request.schema('request'), ['action', 'forwarded', 'assignedShards']);
  const described = Object.entries(own.properties ?? {}).map(([field, schema]) => {
    const description = FIELD_DESCRIPTIONS[`${method}.${field}`] ?? FIELD_DESCRIPTIONS[field];
    return [field, { ...schema, ...(description !== undefined && { description }) }] as const;
  });
  const properties = Object.fromEntries(described);
  const fields = zodObjectOf(
    { ...own, properties },
    PER_NODE_CALLS.includes(method) ? { atNode: integer(AT_NODE, 1, 0xffff_ffff) } : {},
  );
  const isGet =
    !isChange && described.every(([, { type, items }]) => type !== 'object' && items?.type !== 'object');
  const run = (caller: Caller, given: unknown): Promise<object> =>
    runCall(caller, call, given as Fields, isGet);
  return {
    method: isGet ? 'GET' : 'POST',
    path: ADMIN_PATH + name,
    id: name.replaceAll(/[-/](.)/g, (_, letter: string) => letter.toUpperCase()),
    tag: 'Administration',
    summary: ADMIN_SUMMARIES[name] ?? `The control call ${words.join(', ')}`,
    description: `Requires the permission +${required.name}. Omitted fields default to 0, false or empty.`,
    ...(isGet ? { query: fields } : { body: fields }),
    responses: { 200: { description: "The cluster's response.", body: responseSchemaOf(call.response) } },
    run,
    serve: async (routeCall) => jsonResponse(await run(routeCall, isGet ? routeCall.query : routeCall.body)),
  };
}

async function runCall(
  { deps, session }: Caller,
  call: AdminCall,
  { atNode = 0, ...fields }: Fields,
  isGet: boolean,
): Promise<object> {
  const { method, action } = call;
  const withAction = action === undefined ? {} : { action };
  let request: Request;
  try {
    // Encode and decode the request, so that the handler gets exactly what it would get over gRPC.
    request = {
      ...call.request.decode(call.request.encode({ ...fields, ...withAction })),
      ...withAction,
    } as Request;
  } catch (error) {
    throw error instanceof MalformedMessage ? invalidArgument(error.message) : error;
  }
  if (isGet && deps.permissionFor(method, request)?.isChange !== false)
    throw invalidArgument('a GET must not change anything');
  const response = await callControl(deps.timers, session.control(atNode as number), method, request);
  const shown = call.response.decode(call.response.encode(response)) as Fields;
  if (shown['state'] instanceof Uint8Array) delete shown['state'];
  if (typeof shown['json'] === 'string') shown['json'] = JSON.parse(shown['json'] || '{}');
  return shown;
}

/**
 * Returns the schema of a call's HTTP response. It omits the encoded cluster state, which is only for nodes, and
 * describes the `json` field as an object instead of a string.
 */
function responseSchemaOf(response: JsonMessageType<object>): JsonSchema {
  const whole = response.schema('response');
  const schema = without(whole, whole.properties?.['state']?.format === 'byte' ? ['state'] : []);
  if (schema.properties?.['json'] === undefined) return schema;
  return { ...schema, properties: { ...schema.properties, json: { type: 'object' } } };
}

function without({ properties = {}, required = [] }: JsonSchema, names: readonly string[]): JsonSchema {
  return {
    type: 'object',
    properties: Object.fromEntries(Object.entries(properties).filter(([name]) => !names.includes(name))),
    required: required.filter((name) => !names.includes(name)),
  };
}

/**
 * Converts a JSON Schema to a zod schema. Generated messages describe themselves in JSON Schema, so that the SDK
 * doesn't depend on zod.
 */
function zodOf(schema: JsonSchema): z.ZodType {
  const { type, format, description, enum: words, items = {}, maxItems = Infinity } = schema;
  if (type === 'integer') return integer(description, schema.minimum, schema.maximum);
  if (format === 'byte') return base64(description);
  let value: z.ZodType = words === undefined ? z.string() : z.enum(words);
  if (type === 'boolean') value = z.boolean();
  else if (type === 'array') value = z.array(zodOf(items)).max(maxItems);
  else if (type === 'object') value = zodObjectOf(schema);
  return (schema.nullable === true ? value.nullable() : value).meta({ description });
}

function zodObjectOf(
  { properties = {}, required = [] }: JsonSchema,
  more: Record<string, z.ZodType> = {},
): z.ZodObject {
  const fields = Object.entries(properties).map(([name, schema]) => [name, zodOf(schema)] as const);
  const those = (isRequired: boolean) =>
    Object.fromEntries(fields.filter(([name]) => required.includes(name) === isRequired));
  return object(those(true), { ...those(false), ...more });
}
