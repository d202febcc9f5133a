/**
 * Lists and changes the cluster's users, from any node. A change reads the user table from the meta group and writes a
 * new version, and retries if another change got there first. Each node runs one change at a time.
 */
import {
  BUILT_IN_ROLES,
  changeTable,
  describeUser,
  NO_USERS,
  USER_TABLE,
  usersOf,
  type UserChange,
  type UserTable,
} from '../../access/index.js';
import { QuorateError } from '../../../foundation/base/index.js';
import { MalformedMessage } from '../../../foundation/base/protobuf/index.js';
import { isRedisName } from '../../../shard/kv/index.js';
import { encodeMetaState, USER_TABLE_BYTES_MAX, type MetaState } from '../../../cluster/meta/index.js';
import type {
  ControlFailure,
  ControlMethods,
  NodePorts,
  UsersRequest,
  UsersResponse,
} from '../../../foundation/ports/index.js';
import type { ClusterView, MetaClient, Replied } from '../../../cluster/membership/index.js';

const WAITING_MAX = 256;
const ATTEMPTS_MAX = 16;

export interface UserAdministrationDeps extends Pick<NodePorts, 'clock' | 'entropy' | 'passwords'> {
  readonly view: ClusterView;
  readonly meta: MetaClient;
}

/** `token` is the newly created token, or empty. */
type Done = (error: QuorateError | null, token: string) => void;

export class UserAdministration {
  /** Queued changes. The first is in progress. */
  private readonly changes: (() => void)[] = [];

  constructor(private readonly deps: UserAdministrationDeps) {}

  /** Handles the `users` control call. */
  handle(request: UsersRequest, reply: Replied<'users'>): void {
    const { action } = request;
    const done: Done = (error, token) => {
      if (error === null) reply(null, { ...describeTable(tableOf(this.deps.view.state)), token });
      else reply({ code: error.code, message: error.message }, null);
    };
    if (action === 'list') this.read(done, () => done(null, ''));
    else this.change({ ...request, action }, done);
  }

  /** The change is in effect on this node by the time `done` is called. */
  change(change: UserChange, done: Done): void {
    const { changes } = this;
    if (changes.length >= WAITING_MAX)
      return done(new QuorateError('OVERLOADED', 'too many user changes are queued; try again later'), '');
    const begin = (): void =>
      this.attempt(change, ATTEMPTS_MAX, (error, token) => {
        changes.shift();
        changes[0]?.();
        done(error, token);
      });
    if (changes.push(begin) === 1) begin();
  }

  private attempt(change: UserChange, attemptsLeft: number, done: Done): void {
    const { meta, view } = this.deps;
    this.read(done, (state) => {
      changeTable(tableOf(state), change, { ...this.deps, isRedisName }, (changed) => {
        if (QuorateError.is(changed)) return done(changed, '');
        const table = USER_TABLE.encode(changed.table);
        if (table.length > USER_TABLE_BYTES_MAX) {
          const message = `users, roles and tokens are limited to ${USER_TABLE_BYTES_MAX} bytes in total; remove some first`;
          return done(new QuorateError('REJECTED', message), '');
        }
        meta.storeUsers({ version: state.users?.version ?? 0, table }, (failure, stored) => {
          if (failure?.code === 'STALE_MAP' && attemptsLeft > 1)
            return this.attempt(change, attemptsLeft - 1, done);
          if (stored === null) return done(errorOf(failure), '');
          view.update(stored.state);
          done(null, changed.token);
        });
      });
    });
  }

  private read(failed: Done, then: (state: MetaState) => void): void {
    this.deps.meta.read((failure, result) => {
      if (result === null) return failed(errorOf(failure), '');
      this.deps.view.update(result.state);
      then(result.state);
    });
  }
}

function errorOf(failure: ControlFailure | null): QuorateError {
  return new QuorateError(failure?.code ?? 'INTERNAL', failure?.message ?? "the meta group didn't respond");
}

export function tableOf({ users }: Pick<MetaState, 'users'>): UserTable {
  return users === undefined ? NO_USERS : USER_TABLE.decode(users.table);
}

/** Whether bytes from another node are a valid user table for `tableOf`. */
export function isUserTable(bytes: Uint8Array): boolean {
  try {
    return USER_TABLE.decode(bytes).users.every(({ cost }) => cost >= 1 && cost <= 20);
  } catch (error) {
    if (error instanceof MalformedMessage) return false;
    throw error;
  }
}

/** Handles `storeUsers` calls, with which a node writes a changed user table to the meta group. */
export function handleStoreUsers(
  meta: MetaClient,
  request: ControlMethods['storeUsers']['request'],
  reply: Replied<'storeUsers'>,
): void {
  if (!isUserTable(request.table))
    return reply({ code: 'INVALID_ARGUMENT', message: 'malformed user table' }, null);
  meta.storeUsers(request, (failure, outcome) =>
    reply(failure, outcome && { state: encodeMetaState(outcome.state) }),
  );
}

function describeTable(table: UserTable): Omit<UsersResponse, 'token'> {
  return {
    users: usersOf(table).map((user) => ({
      name: user.name,
      rules: describeUser(user),
      tokens: user.tokens.map(({ name, expiresMs }) => ({ name, expiresMs })),
    })),
    roles: [
      ...[...BUILT_IN_ROLES].map(([name, rules]) => ({ name, rules, isBuiltIn: true })),
      ...table.roles.map((role) => ({ ...role, isBuiltIn: false })),
    ],
  };
}
