/**
 * Computes the next user table from the current one and an administrator's request. A request is applied atomically,
 * and never leaves the cluster without a user who can manage users.
 */
import { encodeUtf8, QuorateError } from '../../foundation/base/index.js';
import type { Clock, Entropy, PasswordHasher, UsersRequest } from '../../foundation/ports/index.js';
import { ACTIONS } from './actions.js';
import { ADMIN_DETAILS_LENGTH_MAX } from './audit-trail.js';
import {
  ADMIN_USER,
  blankUser,
  BUILT_IN_ROLES,
  DEFAULT_USER,
  permissionsOf,
  TOKEN_PREFIX,
  usersOf,
  type User,
  type UserTable,
} from './user-table.js';
import {
  hideSecret,
  isPasswordWord,
  joinSelectors,
  LIST_LENGTH_MAX,
  RuleError,
  withRule,
  withUserRule,
  type IsRedisName,
} from './user-rules.js';

const NAME = /^[\w.@+-]{1,64}$/;
const SALT_BYTES = 16;
const TOKEN_BYTES = 32;
/**
 * The maximum total length of one change's rules, in characters. The change must fit into a line of the audit trail.
 */
const RULES_LENGTH_MAX = ADMIN_DETAILS_LENGTH_MAX / 2;
const TOKEN_LIFETIME_MS_MAX = 3650 * 86_400_000;

/** A modifying request of the `users` control call. */
export interface UserChange extends Partial<UsersRequest> {
  readonly action: Exclude<UsersRequest['action'], 'list'>;
  readonly name: string;
}

export interface ChangeDeps {
  /** Dates new tokens and drops expired ones, so it must tell the cluster's time. */
  readonly clock: Clock;
  readonly entropy: Entropy;
  readonly passwords: PasswordHasher;
  readonly isRedisName: IsRedisName;
}

export interface ChangedTable {
  readonly table: UserTable;
  /** The newly created token, or empty. */
  readonly token: string;
}

type Done = (outcome: ChangedTable | QuorateError) => void;

/** Builds the initial table of a cluster that is created with a password for the user `admin`. */
export function firstTable(password: string, deps: ChangeDeps, done: Done): void {
  const closed = { users: [blankUser(DEFAULT_USER)], roles: [] };
  changeTable(
    closed,
    { action: 'addUser', name: ADMIN_USER, rules: ['on', `>${password}`, 'role=admin'] },
    deps,
    done,
  );
}

/**
 * Passes the changed table or an error to `done`, possibly synchronously. If a single rule is invalid, the error's
 * details have the fields `rule` and `problem`.
 */
export function changeTable(table: UserTable, change: UserChange, deps: ChangeDeps, done: Done): void {
  const known = usersOf(table).find(({ name }) => name === change.name) ?? blankUser(change.name);
  const user = { ...known, salt: known.salt || deps.entropy.bytes(SALT_BYTES).toHex() };
  const words = change.rules ?? [];
  const passwordWords = words.filter(isPasswordWord);
  if (words.join(' ').length > RULES_LENGTH_MAX || passwordWords.length > LIST_LENGTH_MAX) {
    return done(
      invalid(
        `the rules in one request can have at most ${RULES_LENGTH_MAX} characters and ${LIST_LENGTH_MAX} passwords`,
      ),
    );
  }
  hashPasswords(passwordWords, user, deps.passwords, (hashes) => {
    const token =
      change.action === 'createToken' ? TOKEN_PREFIX + deps.entropy.bytes(TOKEN_BYTES).toHex() : '';
    let next: UserTable;
    try {
      next = apply(table, change, { user, hashes, token }, deps);
    } catch (error) {
      if (!QuorateError.is(error)) throw error;
      return done(error);
    }
    if (hasAdministrator(next)) return done({ table: next, token });
    done(
      rejected(
        'this would leave no user who can log in and manage users; first add a user with the admin role',
      ),
    );
  });
}

function hashPasswords(
  [word, ...others]: readonly string[],
  user: User,
  passwords: PasswordHasher,
  done: (hashes: Map<string, string>) => void,
): void {
  if (word === undefined) return done(new Map());
  hashPasswords(others, user, passwords, (hashes) => {
    const digest = /^[><]/.test(word) ? passwords.sha256(encodeUtf8(word.slice(1))) : word.slice(1);
    if (!/^[0-9a-f]{64}$/.test(digest)) return done(hashes);
    passwords.scrypt(digest, user.salt, user.cost, (hash) => done(hashes.set(word, hash)));
  });
}

/** The random values and hashes that are computed before a change is applied. */
interface Prepared {
  readonly user: User;
  readonly hashes: ReadonlyMap<string, string>;
  readonly token: string;
}

function apply(table: UserTable, change: UserChange, prepared: Prepared, deps: ChangeDeps): UserTable {
  const { action, name, rules: words = [] } = change;
  const { user, hashes } = prepared;
  const { isRedisName } = deps;
  checkName(name);
  if (action === 'removeRole') return withRole(table, name, null);
  if (action === 'setRole') {
    const rules = applyWords<readonly string[]>([], words, (list, word) => withRule(list, word, isRedisName));
    return withRole(table, name, rules);
  }
  const exists = usersOf(table).some((other) => other.name === name);
  if (exists && action === 'addUser') throw rejected(`user ${name} already exists`);
  if (!exists && action !== 'addUser' && action !== 'setUser') throw invalid(`there is no user ${name}`);
  const others = without(table.users, name);
  if (action === 'removeUser') {
    if (name === DEFAULT_USER) throw rejected("The 'default' user cannot be removed");
    return { ...table, users: others };
  }
  const context = { table, hashes, isRedisName };
  const next =
    action === 'createToken' || action === 'revokeToken'
      ? { ...user, tokens: tokensAfter(change, prepared, deps) }
      : applyWords(user, joinSelectors(words), (now, word) => withUserRule(now, word, context));
  return { ...table, users: [...others, next] };
}

function applyWords<T>(first: T, words: readonly string[], next: (value: T, word: string) => T): T {
  return words.reduce((value, word) => {
    try {
      return next(value, word);
    } catch (error) {
      if (!(error instanceof RuleError)) throw error;
      const details = { rule: hideSecret(word).slice(0, 128), problem: error.message };
      throw new QuorateError('INVALID_ARGUMENT', `rule '${details.rule}': ${details.problem}`, details);
    }
  }, first);
}

/** Passing null as `rules` removes the role. */
function withRole(table: UserTable, name: string, rules: readonly string[] | null): UserTable {
  if (BUILT_IN_ROLES.has(name)) throw rejected(`role ${name} is built in and can't be changed`);
  const others = without(table.roles, name);
  if (rules !== null) return { ...table, roles: [...others, { name, rules }] };
  if (others.length === table.roles.length) throw invalid(`there is no role ${name}`);
  const holders = table.users.filter(({ roles }) => roles.includes(name)).map((user) => user.name);
  if (holders.length > 0) throw rejected(`these users still have the role ${name}: ${holders.join(', ')}`);
  return { ...table, roles: others };
}

function tokensAfter(change: UserChange, { user, token }: Prepared, deps: ChangeDeps): User['tokens'] {
  const { tokenName: name = '', lifetimeMs = 0 } = change;
  checkName(name);
  if (change.action === 'revokeToken') {
    if (user.tokens.some((known) => known.name === name)) return without(user.tokens, name);
    throw invalid(`user ${user.name} has no token named ${name}`);
  }
  const nowMs = Math.floor(deps.clock.wallMs());
  const valid = user.tokens.filter(({ expiresMs }) => expiresMs > nowMs);
  if (valid.some((known) => known.name === name))
    throw rejected(`user ${user.name} already has a token named ${name}`);
  if (lifetimeMs < 1000 || lifetimeMs > TOKEN_LIFETIME_MS_MAX) {
    throw invalid("a token's lifetime must be between 1 second and 3650 days");
  }
  return [...valid, { name, hash: deps.passwords.sha256(encodeUtf8(token)), expiresMs: nowMs + lifetimeMs }];
}

/** Whether some user can log in and manage users. Logging in with a token doesn't count, because tokens expire. */
function hasAdministrator(table: UserTable): boolean {
  return usersOf(table).some((user) => {
    const canLogIn = user.acceptsAnyPassword || user.passwordHashes.length + user.subjects.length > 0;
    return user.isEnabled && canLogIn && permissionsOf(table, user).allows(ACTIONS.changeAccess);
  });
}

function checkName(name: string): void {
  if (!NAME.test(name)) throw invalid('a name must have 1 to 64 characters: letters, digits and . _ - + @');
}

function without<T extends { readonly name: string }>(list: readonly T[], name: string): T[] {
  return list.filter((item) => item.name !== name);
}

const invalid = (message: string): QuorateError => new QuorateError('INVALID_ARGUMENT', message);
const rejected = (message: string): QuorateError => new QuorateError('REJECTED', message);
