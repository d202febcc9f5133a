/** A breadth-first search of all states of a small model, which finds a shortest path to a violation. */

export type Emit<State> = (step: string, next: State) => void;

export interface Search<State> {
  readonly initial: State;
  /** Returns the same key for equivalent states. */
  keyOf(state: State): string;
  /** Called once for each state. Emits the state's successors, and returns its violation or null. */
  visit(state: State, emit: Emit<State>): string | null;
}

export interface SearchResult {
  readonly states: number;
  readonly violation: { readonly what: string; readonly steps: readonly string[] } | null;
}

interface Path {
  readonly step: string;
  readonly before: Path | null;
}

export function searchStates<State>(search: Search<State>): SearchResult {
  const seen = new Set([search.keyOf(search.initial)]);
  for (let level: [State, Path | null][] = [[search.initial, null]]; level.length > 0;) {
    const nextLevel: typeof level = [];
    for (const [state, path] of level) {
      const what = search.visit(state, (step, next) => {
        const { size } = seen;
        if (seen.add(search.keyOf(next)).size > size) nextLevel.push([next, { step, before: path }]);
      });
      if (what === null) continue;
      const steps: string[] = [];
      for (let at = path; at !== null; at = at.before) steps.unshift(at.step);
      return { states: seen.size, violation: { what, steps } };
    }
    level = nextLevel;
  }
  return { states: seen.size, violation: null };
}
