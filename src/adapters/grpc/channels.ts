/** Code shared by the gRPC clients: the `authorization` header, and explanations of connection failures. */
import { InterceptingCall, type ClientOptions, type Interceptor } from '@grpc/grpc-js';
import { CLIENT_NAME_HEADER } from '../../foundation/cache-codec/index.js';
import type { LoginOptions } from '../../foundation/ports/index.js';

/** The value of the `authorization` header, or a function that returns it for each call. */
export type Authorization = string | (() => string);

/** Returns options that add the `authorization` and client name headers to every call. An empty value isn't sent. */
export function withAuthorization(
  options: ClientOptions,
  authorization: Authorization,
  clientName = '',
): ClientOptions {
  const addHeader: Interceptor = (callOptions, nextCall) =>
    new InterceptingCall(nextCall(callOptions), {
      start(metadata, listener, next) {
        const value = typeof authorization === 'string' ? authorization : authorization();
        if (value !== '') metadata.set('authorization', value);
        if (clientName !== '') metadata.set(CLIENT_NAME_HEADER, clientName);
        next(metadata, listener);
      },
    });
  return authorization === '' && clientName === '' ? options : { ...options, interceptors: [addHeader] };
}

/** The value of the `authorization` header. Empty if there is neither a password nor a token. */
export function authorizationOf({ user = '', password, token }: LoginOptions): string {
  const secret = token ?? password;
  return secret === undefined ? '' : `Basic ${Buffer.from(`${user}:${secret}`).toString('base64')}`;
}

/** A node closes these connections without a word. */
const MAY_REJECT = 'it may be stopping, have too many connections or not allow this address';

const REASONS: readonly (readonly [RegExp, string])[] = [
  [/ECONNREFUSED/, 'connection refused (nothing is listening there)'],
  [/EHOSTUNREACH|ENETUNREACH/, 'no route to host'],
  [/ETIMEDOUT/, 'connection timed out'],
  [/certificate has expired/, 'its certificate has expired'],
  [/self-signed certificate|unable to (get|verify)/, "its certificate isn't signed by a trusted CA"],
  [/wrong version number|packet length too long/, "it doesn't use TLS"],
  [
    /before secure TLS connection/,
    `it closed the connection during the TLS handshake: ${MAY_REJECT}, or it may not use TLS`,
  ],
];

const OTHER_HOST = /altnames: (.+?)\.? Resolution note:/;
const CLOSED = /Protocol error|Failed to connect|ECONNRESET|EPIPE/;

const UNRESOLVED = /^Name resolution failed|waiting for name resolution/;

/**
 * Turns a grpc-js connection error into a short explanation. `isEncrypted` is whether the client uses TLS, and
 * `dnsProblem` is from `NameResolver.problemOf`.
 */
export function connectionFailureText(details: string, isEncrypted: boolean, dnsProblem: string): string {
  if (UNRESOLVED.test(details)) return dnsProblem || "DNS hasn't answered yet";
  return reasonText(details, isEncrypted) + (dnsProblem && `; ${dnsProblem}`);
}

function reasonText(details: string, isEncrypted: boolean): string {
  if (details.startsWith('Deadline exceeded')) return 'timed out while connecting';
  const known = REASONS.find(([pattern]) => pattern.test(details));
  if (known !== undefined) return known[1];
  const otherHost = OTHER_HOST.exec(details)?.[1];
  if (otherHost !== undefined) return `its certificate is for another host: ${otherHost}`;
  if (CLOSED.test(details)) {
    const or = isEncrypted ? 'it rejected this client for not having a valid certificate' : 'it requires TLS';
    return `it closed the connection: ${MAY_REJECT}, or this isn't a Quorate node's gRPC port, or ${or}`;
  }
  return /Last error: (?:Error: )?(.+?)\.? Resolution note:/.exec(details)?.[1] ?? details;
}
