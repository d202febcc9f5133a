/**
 * Confines a run's clients to one key prefix. The history records keys without the prefix. A stored key hashes to the
 * same slot as its key in the history, so that the report's slot ranges are correct.
 */
import type { CacheClient } from '../../src/client/index.js';
import type { RespConnection } from '../clients/workers.js';

/** The positions of the keys in each command. A script also receives its key as an argument. */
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
  /** `prefix` must not contain braces. */
  constructor(readonly prefix: string) {}

  stored(key: string): string {
    return key.includes('{') ? this.prefix + key : `${this.prefix}{${key}}`;
  }

  /** The stored prefix of all keys that start with `start` and have no hash tag. */
  storedStart(start: string): string {
    return `${this.prefix}{${start}`;
  }

  /** The reverse of `stored`, for keys without a hash tag. */
  plain(stored: string): string {
    return stored.slice(this.prefix.length + 1, -1);
  }

  /**
   * Wraps a client so that it adds the prefix to keys. The wrapper only has the methods that the chaos clients use, so
   * that no other method can reach a key outside the prefix.
   */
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

  /** The returned connection throws for a command whose key positions are unknown. */
  confineResp(connection: RespConnection): RespConnection {
    return {
      call: (...words) => {
        const places = KEY_PLACES[String(words[0])];
        if (places === undefined)
          throw new Error(
            `${words[0]} can't be sent to a running cluster, because its key positions are unknown`,
          );
        return connection.call(
          ...words.map((word, i) => (places.includes(i) ? this.stored(String(word)) : word)),
        );
      },
      close: () => connection.close(),
    };
  }
}
