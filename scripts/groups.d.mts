/** The types of groups.mjs, for its tests. */
export const GROUPS: Record<
  string,
  Record<string, { about: string; steps: (string | string[])[]; hasHelp?: true }>
>;
