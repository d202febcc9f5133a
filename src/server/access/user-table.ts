/** A cluster's users and roles. proto/quorate/stored/v1/users.proto defines how they are stored. */
import { USER, type User, type UserTable } from './generated/users.js';
import { Permissions } from '../../shard/kv/acl/index.js';

export { USER_TABLE, type User, type UserTable } from './generated/users.js';

/** The user for clients that don't log in. */
export const DEFAULT_USER = 'default';
/** The first user of a cluster that is created with `auth.adminPasswordFile`. */
export const ADMIN_USER = 'admin';
/** Every token starts with this prefix, so that it can be distinguished from a password and detected if it leaks. */
export const TOKEN_PREFIX = 'qrt_';
/** The base-2 logarithm of scrypt's N. This cost uses 32 MiB. */
const PASSWORD_COST = 15;

export const NO_USERS: UserTable = { users: [], roles: [] };

/** A disabled user with no permissions. */
export function blankUser(name: string): User {
  return { ...USER.create(), name, cost: PASSWORD_COST };
}

/** The initial definition of the user `default`. */
export const OPEN_DEFAULT_USER: User = {
  ...blankUser(DEFAULT_USER),
  isEnabled: true,
  acceptsAnyPassword: true,
  rules: ['~*', '&*', '+@all'],
};

/** All users, sorted by name. Includes `default` even if it isn't stored. */
export function usersOf({ users }: UserTable): readonly User[] {
  const all = users.some(({ name }) => name === DEFAULT_USER) ? users : [OPEN_DEFAULT_USER, ...users];
  return all.toSorted((a, b) => (a.name < b.name ? -1 : 1));
}

export function rulesOfRole({ roles }: UserTable, role: string): readonly string[] | undefined {
  return BUILT_IN_ROLES.get(role) ?? roles.find(({ name }) => name === role)?.rules;
}

/** The rules of the user's selectors and roles. */
export function otherGrantsOf(table: UserTable, { selectors, roles }: User): (readonly string[])[] {
  return [
    ...selectors.map((text) => text.split(' ')),
    ...roles.map((role) => rulesOfRole(table, role) ?? []),
  ];
}

export function permissionsOf(table: UserTable, user: User): Permissions {
  return new Permissions([user.rules, ...otherGrantsOf(table, user)]);
}

// The built-in roles, which every cluster has.

/** Commands that client libraries send on their own, regardless of what the application does. */
const CONNECTION = '+@connection +info +time +cluster +acl|whoami';
const READ =
  '+@read +@transaction +eval_ro +evalsha_ro +script|load +script|exists +fcall_ro +function|list +function|dump +function|stats +@pubsub -publish -spublish';
const MONITOR =
  `${CONNECTION} -@admin +quorate|status +quorate|metrics +quorate|events +config|get +client|list +dbsize ` +
  '+role +lastsave +memory +latency -latency|reset +slowlog|len';
const OPERATE =
  '+quorate|manage +quorate|upgrade +config +client +latency +slowlog|reset +save +bgsave +bgrewriteaof';

/**
 * The commands that a typical application needs. The user's key patterns determine which keys it can read and write.
 * It can't change function libraries, because their code runs with the permissions of other users.
 */
export const DATA_COMMANDS =
  `${CONNECTION} +@read +@write +@transaction +@scripting +@pubsub -@admin -flushall -flushdb -swapdb -script|flush -function|load -function|restore -function|delete -function|flush`.split(
    ' ',
  );

/** Each role's rules, by role name. */
export const BUILT_IN_ROLES: ReadonlyMap<string, readonly string[]> = new Map([
  ['admin', ['~*', '&*', '+@all']],
  ['operator', `${MONITOR} ${OPERATE}`.split(' ')],
  ['writer', ['~*', '&*', ...DATA_COMMANDS, '+function|load', '+function|restore', '+function|delete']],
  ['reader', `%R~* &* ${CONNECTION} ${READ} -@admin`.split(' ')],
  ['monitor', MONITOR.split(' ')],
]);
