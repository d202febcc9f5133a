/** The users and roles of a cluster. proto/quorate/stored/v1/users.proto defines how they are stored. */
import { USER, type User, type UserTable } from './generated/users.js';
import { Permissions } from '../kv/acl/index.js';

export { USER_TABLE, type User, type UserTable } from './generated/users.js';

/** The user of clients that don't log in. */
export const DEFAULT_USER = 'default';
/** Every token begins with this, so that it can be told from a password, and found where it has leaked. */
export const TOKEN_PREFIX = 'qrt_';
/** scrypt's N is two to the power of this, which takes 32 MiB. */
const PASSWORD_COST = 15;

export const NO_USERS: UserTable = { users: [], roles: [] };

/** A user who is disabled and may do nothing. */
export function blankUser(name: string): User {
  return { ...USER.create(), name, cost: PASSWORD_COST };
}

/** The user `default` until it is changed. */
export const OPEN_DEFAULT_USER: User = {
  ...blankUser(DEFAULT_USER),
  isEnabled: true,
  acceptsAnyPassword: true,
  rules: ['~*', '&*', '+@all'],
};

/** All users in the order of their names, with `default` even if it isn't stored. */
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

/** What client libraries send by themselves, whatever the program does. */
const CONNECTION = '+@connection +info +time +cluster +acl|whoami';
const READ =
  '+@read +@transaction +eval_ro +evalsha_ro +script|load +script|exists +@pubsub -publish -spublish';
const MONITOR =
  `${CONNECTION} -@admin +quorate|status +quorate|metrics +quorate|events +config|get +client|list +dbsize ` +
  '+role +lastsave +memory +latency -latency|reset +slowlog|len';
const OPERATE =
  '+quorate|manage +quorate|upgrade +config +client +latency +slowlog|reset +save +bgsave +bgrewriteaof';

/** The commands of a program that reads and writes. Its patterns of keys say where it may do which. */
export const DATA_COMMANDS =
  `${CONNECTION} +@read +@write +@transaction +@scripting +@pubsub -@admin -flushall -flushdb -swapdb -script|flush`.split(
    ' ',
  );

/** The rules of each role, by its name. */
export const BUILT_IN_ROLES: ReadonlyMap<string, readonly string[]> = new Map([
  ['admin', ['~*', '&*', '+@all']],
  ['operator', `${MONITOR} ${OPERATE}`.split(' ')],
  ['writer', ['~*', '&*', ...DATA_COMMANDS]],
  ['reader', `%R~* &* ${CONNECTION} ${READ} -@admin`.split(' ')],
  ['monitor', MONITOR.split(' ')],
]);
