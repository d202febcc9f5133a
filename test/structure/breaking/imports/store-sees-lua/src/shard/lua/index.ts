/** Another module of the same directory. */
export const depth = 200;
