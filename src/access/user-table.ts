/** The users and roles of a cluster, and their bytes in its state: a message of protobuf (docs/formats.md). */
import {
  BOOL,
  LIST_OF_STRING,
  listOf,
  message,
  ROUNDED32,
  ROUNDED64,
  STRING,
  type MessageOf,
} from '../base/protobuf/index.js';
import { Permissions } from '../kv/acl/index.js';

/** The user of clients that don't log in. */
export const DEFAULT_USER = 'default';
/** Every token begins with this, so that it can be told from a password, and found where it has leaked. */
export const TOKEN_PREFIX = 'qrt_';
/** scrypt's N is two to the power of this, which takes 32 MiB. */
const PASSWORD_COST = 15;

const TOKEN = message({
  name: [1, STRING],
  /** SHA-256. A token is too long to be guessed, and needs no slow hash. */
  hash: [2, STRING],
  expiresMs: [3, ROUNDED64],
});

const USER = message({
  name: [1, STRING],
  isEnabled: [2, BOOL],
  acceptsAnyPassword: [3, BOOL],
  /** All passwords of a user have the same salt and cost, so that a login needs one scrypt. */
  salt: [4, STRING],
  cost: [5, ROUNDED32],
  passwordHashes: [6, LIST_OF_STRING],
  tokens: [7, listOf(TOKEN)],
  /** Subjects of certificates that log in as this user, such as `CN=alice`. */
  subjects: [8, LIST_OF_STRING],
  rules: [9, LIST_OF_STRING],
  /** Further lists of rules, each with blanks between them. */
  selectors: [10, LIST_OF_STRING],
  roles: [11, LIST_OF_STRING],
  /** Quotas at each node; 0: none. */
  connectionsMax: [12, ROUNDED64],
  requestsPerSecondMax: [13, ROUNDED64],
  bytesPerSecondMax: [14, ROUNDED64],
});
export interface User extends MessageOf<typeof USER> {}

const ROLE = message({ name: [1, STRING], rules: [2, LIST_OF_STRING] });

export const USER_TABLE = message({ users: [1, listOf<User>(USER)], roles: [2, listOf(ROLE)] });
export interface UserTable extends MessageOf<typeof USER_TABLE> {}

export const NO_USERS: UserTable = { users: [], roles: [] };

/** A user who is disabled and may do nothing. */
export function blankUser(name: string): User {
  return {
    name,
    isEnabled: false,
    acceptsAnyPassword: false,
    salt: '',
    cost: PASSWORD_COST,
    passwordHashes: [],
    tokens: [],
    subjects: [],
    rules: [],
    selectors: [],
    roles: [],
    connectionsMax: 0,
    requestsPerSecondMax: 0,
    bytesPerSecondMax: 0,
  };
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
