/** Checks that library code pauses, and that pauses change nothing. */
import { expect } from 'vitest';
import { runLua } from './run-lua.js';

const STEPS = 1_000_000;

/** The script must spend its steps in library functions. It may exceed the budget. */
export function expectPausable(source: string): void {
  const whole = runLua(source, { steps: STEPS, sliceSteps: STEPS });
  const sliced = runLua(source, { steps: STEPS, sliceSteps: 1000 });
  expect(whole.isOk || whole.exceeded === 'steps').toBe(true);
  expect({ ...sliced, pauses: 0 }).toEqual({ ...whole, pauses: 0 });
  expect(sliced.pauses).toBeGreaterThan(sliced.steps / 20_000);
}
