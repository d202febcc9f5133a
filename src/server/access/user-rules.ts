/**
 * Parses the arguments of `ACL SETUSER`, which can express every change to a user. These are Redis' own arguments, plus
 * our extensions for roles, subjects and quotas.
 */
import { parseByteSize } from '../../foundation/base/units/index.js';
import { isChannelRule, isCommandRule, isKeyRule } from '../../shard/kv/acl/index.js';
import { ACTIONS } from './actions.js';
import { blankUser, rulesOfRole, type User, type UserTable } from './user-table.js';

// Rules that allow commands, keys and channels, in Redis ACL syntax. They are stored only in these forms:
//
//   +get  -config|set  +@read    commands and categories; the last matching rule wins
//   +select|0                    a command without subcommands, only with this first argument
//   ~a:*  %R~a:*  %W~a:*         keys with read and write access, read-only access, write-only access
//   &news:*                      channels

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
  ...Object.values(ACTIONS).map(({ name }) => name),
]);

export const UNMATCHED_PARENTHESIS = 'Unmatched parenthesis in acl selector';

/** An invalid rule. The message uses Redis' wording where Redis has an equivalent error. */
export class RuleError extends Error {
  override readonly name = 'RuleError';
}

/** Whether Redis has such a command, `command|subcommand` or `@category`. */
export type IsRedisName = (name: string) => boolean;

/** Returns the rules after applying one `ACL SETUSER` argument, `word`. Throws `RuleError`. */
export function withRule(
  rules: readonly string[],
  word: string,
  isRedisName: IsRedisName,
): readonly string[] {
  const keyword = word.toLowerCase();
  if (keyword === 'resetkeys') return rules.filter((rule) => !isKeyRule(rule));
  if (keyword === 'resetchannels') return rules.filter((rule) => !isChannelRule(rule));
  // Valkey lists `alldbs` for every user. It changes nothing here, because every Quorate user can use all databases.
  if (keyword === 'alldbs') return rules;
  if (keyword === 'resetdbs' || keyword.startsWith('db='))
    throw new RuleError('Restricting a user to some databases is not supported');
  const added = storedForm(ALIASES.get(keyword) ?? word, isRedisName);
  if (!isCommandRule(added)) return withPattern(rules, added);
  const kept = rules.filter((rule) => !isReplacedBy(rule, added));
  return added === '-@all' ? kept : appended(kept, added);
}

/** Adds a key or channel rule. */
function withPattern(rules: readonly string[], added: string): readonly string[] {
  const [all, kind, items, isSameKind] = isKeyRule(added)
    ? ['~*', 'keys', 'patterns', isKeyRule]
    : ['&*', 'channels', 'channels', isChannelRule];
  if (added === all)
    return appended(
      rules.filter((rule) => !isSameKind(rule)),
      all,
    );
  if (rules.includes(all)) {
    throw new RuleError(
      `Adding a pattern after the * pattern (or the 'all${kind}' flag) is not valid and does not have any effect. ` +
        `Try 'reset${kind}' to start with an empty list of ${items}`,
    );
  }
  if (rules.includes(added)) return rules;
  // Two different rules for one key pattern add up to read and write access.
  const withBoth = (rule: string): string => rule.replace(/^%[RW]/, '');
  const merged = withBoth(added);
  const at = rules.findIndex((rule) => withBoth(rule) === merged);
  if (at < 0) return appended(rules, added);
  return merged === all ? withPattern(rules, all) : rules.with(at, merged);
}

function appended(rules: readonly string[], added: string): readonly string[] {
  if (rules.length >= RULES_MAX) throw new RuleError(`There can be at most ${RULES_MAX} rules`);
  return [...rules, added];
}

function storedForm(word: string, isRedisName: IsRedisName): string {
  if (word.length > RULE_LENGTH_MAX)
    throw new RuleError(`A rule can have at most ${RULE_LENGTH_MAX} characters`);
  // Bytes that weren't valid UTF-8 have been decoded as U+FFFD.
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
  const [, command = '', firstArgument = ''] = /^\+([^@].*)\|(.*)$/.exec(word.toLowerCase()) ?? [];
  // Every command that has subcommands has HELP.
  if (isRedisName(command) && !isRedisName(`${command}|help`)) {
    if (command.includes('|')) throw new RuleError('Allowing first-arg of a subcommand is not supported');
    if (firstArgument === '' || /[^!-~]/.test(word)) throw new RuleError('Syntax error');
    return word.toLowerCase();
  }
  throw new RuleError('Unknown command or category name in ACL');
}

function isReplacedBy(rule: string, added: string): boolean {
  const name = added.slice(1);
  return isCommandRule(rule) && (name === '@all' || name === rule.slice(1) || rule.startsWith(`${name}|`, 1));
}

// The other arguments: flags, passwords, selectors, roles, subjects and quotas.

/** The maximum number of passwords, subjects, selectors or roles per user. */
export const LIST_LENGTH_MAX = 16;
const QUOTAS: ReadonlyMap<string, 'connectionsMax' | 'requestsPerSecondMax' | 'bytesPerSecondMax'> = new Map([
  ['connections', 'connectionsMax'],
  ['requests', 'requestsPerSecondMax'],
  ['bytes', 'bytesPerSecondMax'],
]);
const KEYWORDS = new Map<string, Partial<User>>([
  ['on', { isEnabled: true }],
  ['off', { isEnabled: false }],
  ['nopass', { acceptsAnyPassword: true, passwordHashes: [] }],
  ['resetpass', { acceptsAnyPassword: false, passwordHashes: [] }],
  ['clearselectors', { selectors: [] }],
  ['resetroles', { roles: [] }],
  ['resetsubjects', { subjects: [] }],
  // These two change nothing, because RESTORE payloads are always checked.
  ['sanitize-payload', {}],
  ['skip-sanitize-payload', {}],
]);

export interface RuleContext {
  readonly table: UserTable;
  readonly isRedisName: IsRedisName;
  /** Maps each password argument (see `isPasswordWord`) to the hash to store. Malformed ones have no entry. */
  readonly hashes: ReadonlyMap<string, string>;
}

/** `>password` and `#sha256` add a password, `<password` and `!sha256` remove one. */
export function isPasswordWord(word: string): boolean {
  return /^[><#!]/.test(word);
}

/**
 * An `ACL SETUSER` argument as shown in the audit trail. An argument that isn't a rule is redacted, because it may be a
 * password without its `>`.
 */
export function auditedRule(word: string): string {
  const isRule =
    /^([-+~%&(]|(db|role|subject|connections|requests|bytes)=|((reset|all|no)(keys|channels|commands|dbs)?\)?|\))$)/i.test(
      word,
    );
  return isRule || isPasswordWord(word) || KEYWORDS.has(word.toLowerCase()) ? hideSecret(word) : '(redacted)';
}

/** Redacts any password in the word, for use in error messages. */
export function hideSecret(word: string): string {
  return word.replace(/(^|[ (])([><#!]).*/s, '$1$2(redacted)');
}

/** Joins the words of each selector into one. A selector can arrive as several words, such as `(+get` and `~a:*)`. */
export function joinSelectors(words: readonly string[]): string[] {
  const joined: string[] = [];
  for (const word of words) {
    const last = joined.at(-1) ?? '';
    if (last.startsWith('(') && !last.endsWith(')')) joined[joined.length - 1] = `${last} ${word}`;
    else joined.push(word);
  }
  return joined;
}

/** Returns the user after applying one `ACL SETUSER` argument, `word`. Throws `RuleError`. */
export function withUserRule(user: User, word: string, context: RuleContext): User {
  if (word.toLowerCase() === 'reset') return { ...blankUser(user.name), salt: user.salt, cost: user.cost };
  return { ...user, ...(KEYWORDS.get(word.toLowerCase()) ?? changeBy(user, word, context)) };
}

function changeBy(user: User, word: string, context: RuleContext): Partial<User> {
  const { table, isRedisName, hashes } = context;
  if (isPasswordWord(word)) return changePasswords(user, word, hashes.get(word));
  if (word.startsWith('('))
    return { selectors: including(user.selectors, selectorOf(word, isRedisName), 'selectors') };
  const [, name = '', value = ''] = /^([a-z]+)=(.{1,256})$/.exec(word) ?? [];
  if (name === 'role') {
    if (rulesOfRole(table, value) === undefined) throw new RuleError('There is no such role');
    return { roles: including(user.roles, value, 'roles') };
  }
  if (name === 'subject') {
    if (!value.includes('=')) throw new RuleError('Expected a certificate subject, such as CN=alice');
    const owner = table.users.find((other) => other.name !== user.name && other.subjects.includes(value));
    if (owner !== undefined) throw new RuleError(`User ${owner.name} already has this subject`);
    return { subjects: including(user.subjects, value, 'certificate subjects') };
  }
  const quota = QUOTAS.get(name);
  if (quota === undefined) return { rules: withRule(user.rules, word, isRedisName) };
  const amount = parseByteSize(value);
  if (amount === null) throw new RuleError('Expected a whole number, or 0 for no limit');
  return { [quota]: amount };
}

function changePasswords({ passwordHashes }: User, word: string, hash: string | undefined): Partial<User> {
  if (hash === undefined) {
    throw new RuleError(
      'The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters',
    );
  }
  if (/^[>#]/.test(word))
    return { acceptsAnyPassword: false, passwordHashes: including(passwordHashes, hash, 'passwords') };
  if (passwordHashes.includes(hash))
    return { passwordHashes: passwordHashes.filter((other) => other !== hash) };
  throw new RuleError('The password you are trying to remove from the user does not exist');
}

function selectorOf(text: string, isRedisName: IsRedisName): string {
  if (!text.endsWith(')')) throw new RuleError(UNMATCHED_PARENTHESIS);
  const words = text.slice(1, -1).match(/\S+/g) ?? [];
  return words.reduce<readonly string[]>((rules, word) => withRule(rules, word, isRedisName), []).join(' ');
}

function including(list: readonly string[], item: string, what: string): readonly string[] {
  if (list.includes(item)) return list;
  if (list.length >= LIST_LENGTH_MAX)
    throw new RuleError(`A user can have at most ${LIST_LENGTH_MAX} ${what}`);
  return [...list, item];
}

/** The rules that define this user, in the order that Redis uses. Password hashes are redacted. */
export function describeUser(user: User): string[] {
  return [
    user.isEnabled ? 'on' : 'off',
    ...(user.acceptsAnyPassword ? ['nopass'] : user.passwordHashes.map(() => '#(redacted)')),
    ...describeRules(user.rules),
    ...user.selectors.map((selector) => `(${describeRules(selector.split(' ')).join(' ')})`),
    ...user.roles.map((role) => `role=${role}`),
    ...user.subjects.map((subject) => `subject=${subject}`),
    ...[...QUOTAS].flatMap(([name, quota]) => (user[quota] === 0 ? [] : [`${name}=${user[quota]}`])),
  ];
}

function describeRules(rules: readonly string[]): string[] {
  return [
    ...rules.filter(isKeyRule),
    ...(rules.includes('&*') ? [] : ['resetchannels']),
    ...rules.filter(isChannelRule),
    ...(rules.includes('+@all') ? [] : ['-@all']),
    ...rules.filter(isCommandRule),
  ];
}
