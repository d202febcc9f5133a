/**
 * The cluster settings and prefix rules that a node's flags, environment or settings file can declare. They apply only to
 * a cluster that the node helps to create (docs/design/storage.md#in-memory-storage).
 */
import {
  clusterSettingText,
  isClusterSettingName,
  readClusterSetting,
  type SettingsState,
} from './cluster-settings.js';
import { flagOf } from './names.js';
import {
  describeRule,
  NO_DISK_FOR_RULE,
  readRule,
  RULE_SETTING,
  RULES_MAX,
  type PrefixRule,
  type RuleOrProblem,
} from './rules/index.js';
import type { NodeSettings } from './schema.js';
import { settingOf } from './values.js';

export const DECLARED_NAMES = ['eviction.policy', 'leader.zones', 'reads'] as const;
export type DeclaredName = (typeof DECLARED_NAMES)[number];

export interface DeclaredSetting {
  /** A `DeclaredName`, or the name of a rule's setting. */
  readonly name: string;
  /** In its stored form. */
  readonly value: string;
}

export interface DeclaredRules {
  /** Sorted by name. */
  readonly settings: readonly DeclaredSetting[];
  readonly problems: readonly string[];
}

const DECLARED_RULE_FORM =
  'a pattern and its options, joined by commas without spaces, such as "rows:*,evict=lfu"';
/** What stands for the value of a rule that doesn't exist. */
const NO_RULE = 'none';

/** The cluster settings and rules that the node was started with, sorted by name. */
export function declaredSettings(settings: NodeSettings): DeclaredSetting[] {
  const named = DECLARED_NAMES.flatMap((name) => {
    const read = readClusterSetting(name, String(settingOf(settings, name)));
    return read.ok ? [{ name, value: read.value }] : [];
  });
  return [...named, ...readDeclaredRules(settings.rule, settings.storage).settings];
}

/**
 * Reads the values of `--rule`. A rule has no spaces, so that one pair of double quotes works in every shell, and a
 * variable can hold several rules.
 */
export function readDeclaredRules(texts: readonly string[], storage: NodeSettings['storage']): DeclaredRules {
  const rules = new Map<string, PrefixRule>();
  const problems: string[] = [];
  for (const text of texts) {
    const read = readDeclaredRule(text);
    if (!read.ok) problems.push(read.problem);
    else if (rules.has(read.rule.pattern))
      problems.push(`"${read.rule.pattern}" has two rules; put all of its options in one`);
    else if (read.rule.maxDiskBytes !== null && storage === 'memory') problems.push(NO_DISK_FOR_RULE);
    else rules.set(read.rule.pattern, read.rule);
  }
  if (rules.size > RULES_MAX) problems.push(`a cluster can have at most ${RULES_MAX} rules`);
  const settings = [...rules.values()]
    .map((rule) => ({ name: RULE_SETTING + rule.pattern, value: describeRule(rule) }))
    .sort((a, b) => (a.name < b.name ? -1 : 1));
  return { settings, problems };
}

/** A prefix may contain commas, but no `*`. */
function readDeclaredRule(text: string): RuleOrProblem {
  const [, pattern, options = ''] = /^([^*]*\*),([^*\s]+)$/.exec(text) ?? [];
  if (pattern === undefined) return { ok: false, problem: `expected ${DECLARED_RULE_FORM}; got "${text}"` };
  const words = options.split(',');
  const read = readRule(pattern, words.join(' '));
  const names = words.map((word) => word.split('=')[0]);
  const repeated = names.find((name, i) => names.indexOf(name) < i);
  if (!read.ok || repeated === undefined) return read;
  return { ok: false, problem: `"${text}" sets ${repeated} more than once` };
}

/** What `state` has for a setting or a rule that can be declared, in its stored form. */
export function declaredValueIn(state: SettingsState, name: string): string {
  if (isClusterSettingName(name)) return clusterSettingText(state, name);
  return state.settings.find((setting) => setting.name === name)?.value ?? NO_RULE;
}

/** Says what a cluster has instead of the declared setting, and how to change that. Null if they agree. */
export function declarationIgnoredBy(state: SettingsState, declared: DeclaredSetting): string | null {
  const { name } = declared;
  const kept = declaredValueIn(state, name);
  if (kept === declared.value) return null;
  const instead =
    patternOf(name) === null
      ? `keeps the value ${kept}`
      : kept === NO_RULE
        ? 'has no rule for that prefix'
        : `keeps its rule (${kept})`;
  return `${declaringFlagOf(name)} applies only to a new cluster, and this one ${instead}; run \`${changingCommandOf(declared)}\``;
}

/** The name of the first setting or rule in which two servers' declarations differ, or null. */
export function firstDifference(a: readonly DeclaredSetting[], b: readonly DeclaredSetting[]): string | null {
  const differs = ({ name }: DeclaredSetting): boolean =>
    declaredValueIn({ settings: a }, name) !== declaredValueIn({ settings: b }, name);
  return [...a, ...b].find(differs)?.name ?? null;
}

/** For messages, such as `--reads` or `--rule for rows:*`. */
export function declaringFlagOf(name: string): string {
  const pattern = patternOf(name);
  return pattern === null ? `--${flagOf(name)}` : `--rule for ${pattern}`;
}

/** The flag that declares the setting, and its argument. */
export function declaringWordsOf({ name, value }: DeclaredSetting): [flag: string, argument: string] {
  const pattern = patternOf(name);
  return pattern === null
    ? [`--${flagOf(name)}`, value]
    : ['--rule', `${pattern},${value.replaceAll(' ', ',')}`];
}

/** The command that gives an existing cluster the setting. */
export function changingCommandOf({ name, value }: DeclaredSetting): string {
  const pattern = patternOf(name);
  if (pattern === null) return `quorate config set ${name} ${value}`;
  const flags = value.split(' ').map((option) => `--${option.replace('=true', '').replace('=', ' ')}`);
  return `quorate rules set "${pattern}" ${flags.join(' ')}`;
}

function patternOf(name: string): string | null {
  return name.startsWith(RULE_SETTING) ? name.slice(RULE_SETTING.length) : null;
}
