/** Breaks the rule by its name. */
export const queue = 1;
