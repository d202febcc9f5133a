/** `warm`: loads the missing keys of a list, a few at a time. */
import { checkFunction, checkOptions, invalidArgument, readInteger } from '../arguments.js';
import { LOAD_OPTIONS, WAITS_FOR_REFRESH } from './namespace-options.js';
import type { Loader, Namespace, NamespaceKey, WarmOptions, WarmResult } from './namespace.js';

const CONCURRENCY_DEFAULT = 8;
const CONCURRENCY_MAX = 10_000;

export async function warm<T>(
  namespace: Pick<Namespace<T>, 'getOrLoad'>,
  keys: Iterable<NamespaceKey> | AsyncIterable<NamespaceKey>,
  loader: Loader<T, T | undefined>,
  options: WarmOptions = {},
): Promise<WarmResult> {
  if (typeof keys !== 'object' || keys === null || !(Symbol.iterator in keys || Symbol.asyncIterator in keys))
    throw invalidArgument('keys', keys, 'an array, an iterable or an async iterable');
  checkFunction('loader', loader);
  checkOptions(options, [...LOAD_OPTIONS, 'concurrency']);
  const { concurrency: given = CONCURRENCY_DEFAULT, ...loadOptions } = options;
  const concurrency = readInteger('concurrency', given, 1, CONCURRENCY_MAX);
  // Wait for refreshes too. Otherwise `getOrLoad` would return a stale value at once, and an unlimited number of
  // loaders would run in the background.
  const inForeground = { ...loadOptions, [WAITS_FOR_REFRESH]: true };

  const result = { loaded: 0, skipped: 0 };
  const running = new Set<Promise<void>>();
  const errors: unknown[] = [];
  let onFinished = (): void => undefined;
  const warmKey = async (key: NamespaceKey): Promise<void> => {
    let outcome: keyof WarmResult = 'skipped';
    const load: typeof loader = (context) => {
      outcome = 'loaded';
      return loader(context);
    };
    await namespace.getOrLoad(key, load, inForeground);
    result[outcome]++;
  };
  try {
    for await (const key of keys) {
      if (errors.length > 0) break;
      const task: Promise<void> = warmKey(key)
        .catch((error: unknown) => void errors.push(error))
        .then(() => {
          running.delete(task);
          onFinished();
        });
      running.add(task);
      if (running.size === concurrency) await new Promise<void>((resolve) => (onFinished = resolve));
    }
  } finally {
    await Promise.all(running);
  }
  if (errors.length > 0) throw errors[0];
  return result;
}
