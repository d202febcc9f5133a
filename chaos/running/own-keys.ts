/**
 * Keeps the clients of a run below one key prefix. The history has the keys without it. A stored key has the slot of the history's
 * key, so that the report's slot ranges are right.
 */
import type { CacheClient } from '../../src/client/index.js';
import type { RespConnection } from '../clients/workers.js';

/** Which words of a command are keys. A script gets its key once more among its arguments. */
const KEY_PLACES: Readonly<Record<string, readonly number[]>> = {
  GET: [1],
  SET: [1],
  DEL: [1],
  INCR: [1],
  EVAL: [3, 5],
  MULTI: [],
  EXEC: [],
};
const KEY_METHODS = ['getEntry', 'set', 'setIfAbsent', 'compareAndSet', 'delete', 'increment'] as const;

export class OwnKeys {
  /** `prefix` has no braces. */
  constructor(readonly prefix: string) {}

  stored(key: string): string {
    return key.includes('{') ? this.prefix + key : `${this.prefix}{${key}}`;
  }

  /** What stored keys begin with whose keys have no hash tag, and begin with `start`. */
  storedStart(start: string): string {
    return `${this.prefix}{${start}`;
  }

  /** The reverse of `stored`, for keys without a hash tag. */
  plain(stored: string): string {
    return stored.slice(this.prefix.length + 1, -1);
  }

  /** The result has only the methods that the clients call, so no other can reach a foreign key. */
  confineSdk(sdk: CacheClient): CacheClient {
    const methods = KEY_METHODS.map((name) => [
      name,
      (key: string, ...rest: unknown[]): unknown =>
        Reflect.apply(sdk[name], sdk, [this.stored(key), ...rest]),
    ]);
    const watch = (options: { readonly prefix: string }): unknown =>
      sdk.watch({ ...options, prefix: this.storedStart(options.prefix) });
    return { ...Object.fromEntries(methods), watch } as CacheClient;
  }

  /** The result throws for a command whose keys are not known. */
  confineResp(connection: RespConnection): RespConnection {
    return {
      call: (...words) => {
        const places = KEY_PLACES[String(words[0])];
        if (places === undefined) throw new Error(`${words[0]} is not sent to a running cluster`);
        return connection.call(
          ...words.map((word, i) => (places.includes(i) ? this.stored(String(word)) : word)),
        );
      },
      close: () => connection.close(),
    };
  }
}
