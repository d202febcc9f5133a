/** Breaks the rule: a drawer for everything, in words that the field has other words for. */
export const masterRegion = 1;
export const slave_node = 2;
/** The heir gets it. */
export const readManner = 3;
