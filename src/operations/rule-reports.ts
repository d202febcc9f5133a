/** Reads the usage of rules by key prefix from the statuses of nodes. */
import type { StatusResponse } from '../ports/index.js';
import { describeRule, sumOfReports, type PrefixRule, type RuleReport } from '../settings/rules/index.js';
import { parseStatus } from './node-status.js';

/** The reports of all nodes that answered. Older builds send none. */
export function ruleReportsOf(statuses: readonly (StatusResponse | null)[]): RuleReport[] {
  return statuses.flatMap((status) =>
    status === null ? [] : ((parseStatus(status) as { rules?: RuleReport[] }).rules ?? []),
  );
}

/** The usage of a rule in the whole cluster. Nodes that still have other options for its prefix don't count. */
export function usageOf(rule: PrefixRule, reports: readonly RuleReport[]): RuleReport {
  const isSame = (other: PrefixRule): boolean =>
    other.pattern === rule.pattern && describeRule(other) === describeRule(rule);
  return sumOfReports(rule, reports.filter(isSame));
}

/** The rule as the words after `quorate rules set`. */
export function ruleArguments(rule: PrefixRule): string {
  return `'${rule.pattern}' ${describeRule(rule).replace(/(\S+)=/g, '--$1 ')}`;
}
