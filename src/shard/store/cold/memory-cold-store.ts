/** A `ColdStore` in memory, for a state machine that has no disk. */
import { copyBytes } from '../../../foundation/base/index.js';
import type { ColdSpace, ColdStore } from '../../../foundation/ports/index.js';

export const MEMORY_COLD_STORE: ColdStore = {
  createSpace(): ColdSpace {
    const records = new Map<number, Uint8Array>();
    return {
      get: (id) => records.get(id) ?? reportCorruption('a record is missing'),
      put: (id, bytes) => void records.set(id, copyBytes(bytes)),
      delete: (id) => void records.delete(id),
      drop: () => records.clear(),
      reportCorruption,
    };
  },
  mustWait: () => false,
};

function reportCorruption(what: string): never {
  throw new Error(`cold tier: ${what}`);
}
