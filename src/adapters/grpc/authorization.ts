/** Lets a gRPC client log in: each of its calls gets the header `authorization`. */
import { InterceptingCall, type ClientOptions, type Interceptor } from '@grpc/grpc-js';
import type { LoginOptions } from '../../ports/index.js';

/** `authorization`: empty for a client that doesn't log in. */
export function withAuthorization(options: ClientOptions, authorization: string): ClientOptions {
  const addHeader: Interceptor = (callOptions, nextCall) =>
    new InterceptingCall(nextCall(callOptions), {
      start(metadata, listener, next) {
        metadata.set('authorization', authorization);
        next(metadata, listener);
      },
    });
  return authorization === '' ? options : { ...options, interceptors: [addHeader] };
}

/** The value of the header `authorization`; empty without a password and a token. */
export function authorizationOf({ user = '', password, token }: LoginOptions): string {
  const secret = token ?? password;
  return secret === undefined ? '' : `Basic ${Buffer.from(`${user}:${secret}`).toString('base64')}`;
}
