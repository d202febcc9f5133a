/** An evenly spread sample of the keys that a copy has written. Reading it back shows whether the cluster has kept them. */
import type { BulkClient, KeyState } from '../../client/index.js';
import { keyIdOf, keyOfId } from './tally.js';

const KEYS_MAX = 10_000;
/** A key that expires this soon may be gone for that reason, since the nodes' clocks differ. */
const EXPIRY_MARGIN_MS = 10_000;

export class KeySample {
  private readonly written = new Map<string, { readonly expiresAtMs: number }>();
  private stride = 1;
  private seen = 0;

  /** Call this before the keys are sent: until the write is acknowledged, their state is unknown. */
  forget(states: readonly KeyState[]): void {
    for (const state of states) this.written.delete(keyIdOf(state) ?? '');
  }

  /** Call this for each acknowledged write, in order. */
  add(state: KeyState): void {
    const id = keyIdOf(state);
    if (id === null) return;
    this.written.delete(id);
    if (state.value === null || this.seen++ % this.stride !== 0) return;
    this.written.set(id, { expiresAtMs: state.expiresAtMs });
    if (this.written.size <= KEYS_MAX) return;
    this.stride *= 2;
    for (const [i, dropped] of [...this.written.keys()].entries())
      if (i % 2 === 1) this.written.delete(dropped);
  }

  /** Writes may continue meanwhile. */
  async check(bulk: Pick<BulkClient, 'absentOf' | 'clusterMs'>): Promise<{ checked: number; lost: number }> {
    const before = new Map(this.written);
    const keys = [...before.keys()].map(keyOfId);
    let lost = 0;
    for (const database of new Set(keys.map((key) => key.database))) {
      const names = keys.filter((key) => key.database === database).map(({ key }) => key);
      for (const key of await bulk.absentOf(database, names)) {
        const id = keyIdOf({ database, key }) ?? '';
        const entry = this.written.get(id);
        if (entry === undefined || entry !== before.get(id)) continue;
        if (entry.expiresAtMs === 0 || entry.expiresAtMs > bulk.clusterMs + EXPIRY_MARGIN_MS) lost++;
      }
    }
    return { checked: before.size, lost };
  }
}
