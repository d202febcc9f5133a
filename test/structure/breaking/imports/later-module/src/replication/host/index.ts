/** The later module. */
export const turn = 1;
