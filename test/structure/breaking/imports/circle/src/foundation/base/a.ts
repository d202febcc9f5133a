/** Breaks the rule: half of a circle, which is one by types alone. */
import type { B } from './b.js';

export interface A {
  readonly b: B | null;
}
