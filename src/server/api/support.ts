/** What this build supports, for `quorate assess`. It is derived from the tables that the front ends use. */
import { CAPACITY_LIMITS, REQUEST_LIMITS } from './limit-table.js';
import { COMMAND_TABLE } from './resp/commands/command-table.js';

export const SUPPORT = {
  isServed: (name: string): boolean =>
    COMMAND_TABLE.some((spec) => spec.name === name || spec.subcommands.some((each) => each.name === name)),
  limits: [...REQUEST_LIMITS, ...CAPACITY_LIMITS],
};
