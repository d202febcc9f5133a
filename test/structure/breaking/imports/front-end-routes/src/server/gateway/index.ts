/** The whole gateway. */
export const dispatcher = 1;
