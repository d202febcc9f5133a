/**
 * Sends requests to the HTTP API and handles the login. Credentials are kept only in memory, never in cookies or
 * storage.
 */
import type { ControlMethod, ControlMethods } from '../../src/foundation/ports/index.js';
import { Cell } from './cell.js';

/** The JSON form of a control call's message, in which bytes are Base64 strings. */
type Json<T> = T extends Uint8Array ? string : T extends number | string | boolean ? T : { readonly [K in keyof T]: Json<T[K]> };
export type ResponseOf<M extends ControlMethod> = Json<ControlMethods[M]['response']>;

export interface Failure {
  readonly code: string;
  readonly message: string;
}

export class ApiError extends Error {
  constructor(
    readonly code: string,
    message: string,
  ) {
    super(message);
  }
}

/** A save was rejected because the value changed after it was read. The user may then choose to overwrite it. */
export class Conflict extends Error {
  constructor() {
    super('another client has changed this value since you opened it, so nothing was saved');
  }
}

export type Session =
  | { readonly state: 'checking' }
  | { readonly state: 'out'; readonly problem: string }
  | { readonly state: 'in'; readonly user: string; readonly permissions: readonly string[]; readonly node: number };

export const session = new Cell<Session>({ state: 'checking' });
let authorization = '';

/** `header` is the value of the `Authorization` header. Pass an empty string to try without credentials. */
export async function logIn(header: string): Promise<void> {
  authorization = header;
  try {
    session.value = { state: 'in', ...(await get<{ user: string; permissions: string[]; node: number }>('whoami')) };
  } catch (error) {
    const isExpected = header === '' && error instanceof ApiError && error.code === 'UNAUTHENTICATED';
    logOut(isExpected ? '' : messageOf(error));
  }
}

export function logOut(problem = ''): void {
  authorization = '';
  session.value = { state: 'out', problem };
}

export function may(permission: string): boolean {
  return session.value.state === 'in' && session.value.permissions.includes(permission);
}

/** `path` is relative to /v1/. Rejects with an `ApiError` if the request fails. */
export async function send(path: string, init: Omit<RequestInit, 'headers'> & { headers?: Record<string, string> } = {}): Promise<Response> {
  const headers = { ...init.headers, ...(authorization !== '' && { authorization }) };
  const response = await fetch(`v1/${path}`, { ...init, headers }).catch(() => {
    const doubt = init.method === undefined ? '' : '; the request may have taken effect';
    throw new ApiError('UNAVAILABLE', `the node is not responding${doubt}`);
  });
  if (response.ok) return response;
  const { error = { code: 'UNAVAILABLE', message: `the request failed with HTTP status ${response.status}` } } = (await response
    .json()
    .catch(() => ({}))) as { error?: Failure };
  if (response.status === 401 && session.value.state === 'in') logOut(error.message);
  throw new ApiError(error.code, error.message);
}

export async function get<T>(path: string): Promise<T> {
  return (await (await send(path)).json()) as T;
}

export function sendJson(method: 'POST' | 'PATCH', path: string, body: object): Promise<Response> {
  return send(path, { method, headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) });
}

/** Sends an administrative request. `path` is relative to /v1/admin/. */
export async function administer<M extends ControlMethod>(path: string, body: object): Promise<ResponseOf<M>> {
  return (await (await sendJson('POST', `admin/${path}`, body)).json()) as ResponseOf<M>;
}

export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
