/** Computation that has the same result and cost on every replica: the work budget, math and number formatting. */
export * from './float-format.js';
export * from './hash-set.js';
export * from './portable-math.js';
export * from './work-budget.js';
