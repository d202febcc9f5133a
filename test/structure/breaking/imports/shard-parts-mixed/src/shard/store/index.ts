/** A lower level. */
export const items = 1;
