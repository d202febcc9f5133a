/**
 * A configuration is a point in the search for a linearization of one key's history (check-linearizability.ts). It
 * consists of the key's state, the pending operations that aren't placed in the order yet, and the operations with
 * unknown outcomes that were used. Configuration A covers B if every continuation that can be explained from B can also
 * be explained from A. A frontier is a set of configurations, none of which covers another.
 */
import type { KeyState } from './check-key-model.js';
import { usesNoMore, type Used } from './linearization-unknowns.js';

export interface Configuration {
  readonly state: KeyState;
  /** The indexes of operations with a known outcome that were called but aren't placed yet. */
  readonly open: readonly number[];
  readonly used: Used;
  /**
   * Set if the last step placed an unknown operation that no other operation has needed yet. `kind` is that operation's
   * kind (linearization-unknowns.ts), and `from` is the configuration before the step.
   */
  readonly via: { readonly from: Configuration; readonly kind: number } | null;
  /** Whether a configuration that was found later covers this one. */
  isCovered: boolean;
}

/**
 * Whether state `a` can explain everything that state `b` can. The search must already have normalized their times up
 * to `nowNs`.
 */
export function coversState(a: KeyState, b: KeyState, nowNs: number): boolean {
  if (a.floor > b.floor) return false;
  // A value that may already have expired covers a missing key.
  if (b.value === null) return a.value === null || a.earliestNs <= nowNs;
  if (a.value !== b.value || a.earliestNs > b.earliestNs || a.latestNs < b.latestNs) return false;
  // PERSIST replies differently for values with and without a TTL, so neither covers the other.
  if ((a.earliestNs === Infinity) !== (b.earliestNs === Infinity)) return false;
  return a.version === b.version || (a.version === null && a.floor < (b.version as number));
}

/**
 * Configurations with the same pending operations, grouped by value. A configuration nearly always has the same value
 * as the configurations that it covers.
 */
type ByValue = Map<string | null, Configuration[]>;

export class Frontier {
  private readonly byOpen = new Map<string, ByValue>();

  constructor(private readonly nowNs: number) {}

  /** Returns false if another configuration covers the new one. */
  add(added: Configuration): boolean {
    const key = added.open.join(' ');
    const { value } = added.state;
    let known = this.byOpen.get(key);
    if (known === undefined) this.byOpen.set(key, (known = new Map()));
    // A missing key is also covered by any value that may have expired.
    if (value === null) {
      for (const others of known.values()) if (this.isCovered(added, others)) return false;
    } else {
      if (this.isCovered(added, known.get(value))) return false;
      this.dropCovered(added, known.get(null));
    }
    const alike = known.get(value);
    this.dropCovered(added, alike);
    if (alike === undefined) known.set(value, [added]);
    else alike.push(added);
    return true;
  }

  all(): Configuration[] {
    return [...this.byOpen.values()].flatMap((known) => [...known.values()].flat());
  }

  private isCovered(added: Configuration, others: readonly Configuration[] = []): boolean {
    for (const other of others) if (this.covers(other, added)) return true;
    return false;
  }

  private dropCovered(added: Configuration, others: Configuration[] = []): void {
    let kept = 0;
    for (const other of others) {
      if (this.covers(added, other)) other.isCovered = true;
      else others[kept++] = other;
    }
    others.length = kept;
  }

  private covers(a: Configuration, b: Configuration): boolean {
    return coversState(a.state, b.state, this.nowNs) && usesNoMore(a.used, b.used);
  }
}
