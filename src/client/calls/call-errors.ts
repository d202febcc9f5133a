/** Gives a call's error the name of its operation and the stack of its caller, at no cost to calls that succeed. */
import { QuorateError } from '../../foundation/base/index.js';
import type { AbortSource } from './waits.js';

type Abortable = { readonly signal?: AbortSource | null | undefined } | undefined;

/** The errors that the application's functions have thrown, which reach its callers unchanged. */
const thrownByApplication = new WeakSet<QuorateError>();

/** Runs a function that the application has passed to a call. */
export function runCallback<T>(run: () => T | Promise<T>): Promise<T> {
  let result: Promise<T>;
  try {
    result = Promise.resolve(run());
  } catch (error) {
    result = Promise.reject(error);
  }
  result.catch((error: unknown) => QuorateError.is(error) && thrownByApplication.add(error));
  return result;
}

/** Makes the error of one of a call's steps the call's own. The application's errors and abort reasons stay as they are. */
export function failed(operation: string, error: unknown, options: Abortable): Promise<never> {
  if (!QuorateError.is(error) || error === options?.signal?.reason || thrownByApplication.has(error))
    throw error;
  return rejectInCaller(operation, error);
}

/** Settles like `steps`, with their error as `failed` returns it. */
export function asOperation<T>(operation: string, options: Abortable, steps: Promise<T>): Promise<T> {
  return steps.catch((error: unknown) => failed(operation, error, options));
}

/**
 * Returns a promise that rejects with a copy of `error`, which other calls may share. Resolve the call's promise with it.
 *
 * A failure is noticed in a socket's or a timer's callback, whose stack says nothing about the caller. But V8 adds the
 * async functions that wait for a promise to the stack of an error that is created on that promise's behalf.
 */
export async function rejectInCaller(operation: string, error: QuorateError): Promise<never> {
  await untilAdopted();
  const { code, message, details } = error;
  const copy = new QuorateError(
    code,
    `${operation}: ${message}`,
    details,
    'cause' in error ? { cause: error.cause } : {},
  );
  // Reading the stack formats it, with the operation in its first line. The message itself may be a reply from Redis.
  throw Object.assign(copy, error, { stack: copy.stack, message, operation });
}

/** Names the operation in an error that belongs to one call, such as an invalid argument or a `BatchError`. */
export function withOperation(operation: string, error: unknown): unknown {
  return QuorateError.is(error) && error.operation === undefined
    ? Object.assign(error, { operation })
    : error;
}

/** Resolves after the promises that are waiting for `rejectInCaller` have been rejected. */
export async function afterRejections(): Promise<void> {
  await untilAdopted();
  await untilAdopted();
}

/** A promise that is resolved with another one starts to wait for it one microtask later. */
function untilAdopted(): Promise<void> {
  return Promise.resolve().then();
}
