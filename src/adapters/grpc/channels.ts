/** What the gRPC clients share: the `authorization` header, and explanations of connection failures. */
import { InterceptingCall, type ClientOptions, type Interceptor } from '@grpc/grpc-js';
import { CLIENT_NAME_HEADER } from '../../codec/cache/index.js';
import type { LoginOptions } from '../../ports/index.js';

/** `authorization`: empty for a client that doesn't log in. */
export function withAuthorization(
  options: ClientOptions,
  authorization: string,
  clientName = '',
): ClientOptions {
  const addHeader: Interceptor = (callOptions, nextCall) =>
    new InterceptingCall(nextCall(callOptions), {
      start(metadata, listener, next) {
        if (authorization !== '') metadata.set('authorization', authorization);
        if (clientName !== '') metadata.set(CLIENT_NAME_HEADER, clientName);
        next(metadata, listener);
      },
    });
  return authorization === '' && clientName === '' ? options : { ...options, interceptors: [addHeader] };
}

/** The value of the header `authorization`; empty without a password and a token. */
export function authorizationOf({ user = '', password, token }: LoginOptions): string {
  const secret = token ?? password;
  return secret === undefined ? '' : `Basic ${Buffer.from(`${user}:${secret}`).toString('base64')}`;
}

const REASONS: readonly (readonly [RegExp, string])[] = [
  [/ECONNREFUSED/, 'connection refused, no process listens there'],
  [/Name resolution failed|ENOTFOUND|EAI_AGAIN/, 'its name is not found'],
  [/EHOSTUNREACH|ENETUNREACH/, 'no route leads there'],
  [/ETIMEDOUT/, 'no answer'],
  [/certificate has expired/, 'its certificate has expired'],
  [/self-signed certificate|unable to (get|verify)/, 'its certificate is not from a CA that is trusted here'],
  [/before secure TLS connection|wrong version number/, 'it does not speak TLS'],
];

const OTHER_HOST = /altnames: (.+?)\.? Resolution note:/;
const CLOSED = /Protocol error|Failed to connect|ECONNRESET|EPIPE/;

/** `isEncrypted`: the client speaks TLS. */
export function connectionFailureText(details: string, isEncrypted: boolean): string {
  if (details.startsWith('Deadline exceeded')) return 'there was no connection in time';
  const known = REASONS.find(([pattern]) => pattern.test(details));
  if (known !== undefined) return known[1];
  const otherHost = OTHER_HOST.exec(details)?.[1];
  if (otherHost !== undefined) return `its certificate is for another host: ${otherHost}`;
  if (CLOSED.test(details)) {
    const or = isEncrypted ? 'refuses this client, as it has no valid certificate' : 'speaks TLS only';
    return `what listens there is not the gRPC port of a Quorate node, or ${or}`;
  }
  return /Last error: (?:Error: )?(.+?)\.? Resolution note:/.exec(details)?.[1] ?? details;
}
