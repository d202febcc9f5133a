/** Breaks the rule: a drawer for everything. */
export const anything = 1;
