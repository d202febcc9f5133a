/** The other one. */
export const depth = 200;
