/**
 * Rules that allow commands, keys and channels, in the language of Redis' ACL. A list of them is stored in these forms alone:
 *
 *   +get  -config|set  +@read    commands and categories; the last rule that fits a command decides
 *   ~a:*  %R~a:*  %W~a:*         keys that may be read and written, only read, only written
 *   &news:*                      channels
 */
import { isChannelRule, isCommandRule, isKeyRule } from '../kv/acl/index.js';
import { ACTS } from './acts.js';

const RULE_LENGTH_MAX = 256;
const RULES_MAX = 256;
const ALIASES: ReadonlyMap<string, string> = new Map([
  ['allkeys', '~*'],
  ['allchannels', '&*'],
  ['allcommands', '+@all'],
  ['nocommands', '-@all'],
]);
const OWN_NAMES: ReadonlySet<string> = new Set([
  '@all',
  'quorate',
  ...Object.values(ACTS).map(({ name }) => name),
]);

/** A rule can't be applied. The message has Redis' words where Redis has some. */
export class RuleError extends Error {
  override readonly name = 'RuleError';
}

/** Whether Redis has such a command, `command|subcommand` or `@category`. */
export type IsRedisName = (name: string) => boolean;

/** The rules after one more word. Throws `RuleError`. */
export function withRule(
  rules: readonly string[],
  word: string,
  isRedisName: IsRedisName,
): readonly string[] {
  const keyword = word.toLowerCase();
  if (keyword === 'resetkeys') return rules.filter((rule) => !isKeyRule(rule));
  if (keyword === 'resetchannels') return rules.filter((rule) => !isChannelRule(rule));
  // Valkey lists this for every user. All users may use all databases here.
  if (keyword === 'alldbs') return rules;
  if (keyword === 'resetdbs' || keyword.startsWith('db='))
    throw new RuleError('Restricting a user to some databases is not supported');
  const added = storedForm(ALIASES.get(keyword) ?? word, isRedisName);
  const kept = rules.filter((rule) => !isReplacedBy(rule, added));
  if (kept.length >= RULES_MAX) throw new RuleError(`There can be at most ${RULES_MAX} rules`);
  return added === '-@all' ? kept : [...kept, added];
}

function storedForm(word: string, isRedisName: IsRedisName): string {
  if (word.length > RULE_LENGTH_MAX) throw new RuleError(`A rule has at most ${RULE_LENGTH_MAX} characters`);
  // The replacement character stands for bytes that were no UTF-8.
  if (/[\s\p{Cc}\uFFFD]/u.test(word)) throw new RuleError('Syntax error');
  if (isChannelRule(word)) return word;
  if (isKeyRule(word)) {
    const at = word.indexOf('~');
    const uses = word.slice(0, at).toUpperCase();
    const isBoth = uses.includes('R') === uses.includes('W');
    return (isBoth ? '' : uses.slice(0, 2)) + word.slice(at);
  }
  if (!isCommandRule(word)) throw new RuleError('Syntax error');
  const name = word.slice(1).toLowerCase();
  if (OWN_NAMES.has(name) || isRedisName(name)) return word.toLowerCase();
  throw new RuleError('Unknown command or category name in ACL');
}

function isReplacedBy(rule: string, added: string): boolean {
  if (!isCommandRule(rule) || !isCommandRule(added)) return rule === added;
  return added.slice(1) === '@all' || added.slice(1) === rule.slice(1);
}
