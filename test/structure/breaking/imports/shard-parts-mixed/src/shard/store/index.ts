/** A module that the proxy may not import. */
export const items = 1;
