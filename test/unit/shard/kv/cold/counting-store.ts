/** An in-memory cold store that counts its records and reads. */
import { MEMORY_COLD_STORE } from '../../../../../src/shard/store/cold/memory-cold-store.js';
import type { ColdSpace, ColdStore } from '../../../../../src/foundation/ports/index.js';

export class CountingStore implements ColdStore {
  reads = 0;
  readBytes = 0;
  private readonly spaces: Set<number>[] = [];

  get recordCount(): number {
    return this.spaces.reduce((sum, ids) => sum + ids.size, 0);
  }

  createSpace(): ColdSpace {
    const space = MEMORY_COLD_STORE.createSpace();
    const ids = new Set<number>();
    this.spaces.push(ids);
    return {
      ...space,
      get: (id) => {
        const bytes = space.get(id);
        this.reads++;
        this.readBytes += bytes.length;
        return bytes;
      },
      put: (id, bytes) => {
        ids.add(id);
        space.put(id, bytes);
      },
      delete: (id) => {
        ids.delete(id);
        space.delete(id);
      },
      drop: () => {
        ids.clear();
        space.drop();
      },
    };
  }

  mustWait(): boolean {
    return false;
  }
}
