/**
 * The disk of the cold tier for a node with `--storage memory`. Such a node refuses to set a rule with `max-disk`, but it must
 * apply the same log as the other replicas if the cluster has one all the same.
 */
import { copyBytes, toHex } from '../../base/index.js';
import type { ColdDisk } from '../../ports/index.js';

export function createMemoryColdDisk(): ColdDisk {
  /** By the key in hexadecimal digits, which sort as the bytes do. */
  const records = new Map<string, Uint8Array>();
  return {
    get: (key) => records.get(toHex(key)) ?? null,
    write(writes, done) {
      for (const { key, value } of writes) {
        if (value === null) records.delete(toHex(key));
        else records.set(toHex(key), copyBytes(value));
      }
      setImmediate(done, null);
    },
    clear(gte, lt, done) {
      const [first, end] = [toHex(gte), toHex(lt)];
      for (const key of records.keys()) if (key >= first && key < end) records.delete(key);
      setImmediate(done, null);
    },
    close: (done) => void setImmediate(done, null),
  };
}
