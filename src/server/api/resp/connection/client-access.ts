/**
 * One connection's login, and the permission and quota checks for its commands.
 *
 * A connection is closed when its login ends, and client libraries then reconnect and log in again. As in Redis, a
 * connection is also closed if it is subscribed to messages that its user may no longer receive.
 */
import {
  KeyUse,
  type Client,
  type Credentials,
  type Denial,
  type Login,
  type LoginRejection,
  type Permissions,
  type Principal,
} from '../../../access/index.js';
import { MatchBudget, type MonoMs, type QuorateError } from '../../../../foundation/base/index.js';
import { commandNamed, Verdict, type Command } from '../../../../shard/kv/index.js';
import { textOf, type Arguments } from '../../../../shard/protocol/index.js';
import { ACL_TOO_MUCH_WORK, keyDetailOf, noPermissionText, noteDeletion } from '../../command-checks.js';
import type { ClientState } from '../client-state.js';
import type { CommandServer, ConnectionLogin } from '../command-context.js';
import { describeClient } from '../commands/client-list.js';
import { ANONYMOUS_ARGUMENTS_MAX } from '../limits.js';
import type { RespParser } from './parser.js';
import { bytesOfName } from '../pubsub/subscriptions.js';
import { CommandAudit, isAdministrative } from './command-observer.js';

const NOT_LOGGED_IN = 'NOAUTH Authentication required.';
const TOO_MANY_ARGUMENTS = `ERR a client that isn't logged in may send at most ${ANONYMOUS_ARGUMENTS_MAX} arguments`;
const WRONG_PASSWORD = 'WRONGPASS invalid username-password pair or user is disabled.';
/**
 * Quotas never reject these commands, because later commands depend on them. After a rejected SELECT, for example,
 * pipelined commands would run in the wrong database.
 */
const EXEMPT_FROM_QUOTAS: ReadonlySet<string> = new Set(['multi', 'exec', 'discard', 'unwatch', 'select']);

export type ClientAccessDeps = Pick<CommandServer, 'access' | 'client' | 'clock' | 'node'>;

export interface AccessOwner {
  readonly id: number;
  readonly client: ClientState;
  /** Stops sending messages and reading commands, and closes the connection. */
  expel(): void;
  /** Like `expel`, but also drops the commands in progress. */
  interrupt(): void;
}

export class ClientAccess implements Client, ConnectionLogin {
  readonly protocol = 'resp';
  readonly audit: CommandAudit;
  private login: Login | null = null;
  /** The error for commands that are sent without a login. */
  private rejection = NOT_LOGGED_IN;
  /** The permissions that were in effect when commands were queued and subscriptions were made. */
  private permissionsText = '';
  /**
   * The user who is charged for the pending replies, if that user has a quota. The charge stays with that user even if
   * the client has since logged in as someone else.
   */
  private chargedUser: Principal | null = null;

  constructor(
    private readonly deps: ClientAccessDeps,
    private readonly owner: AccessOwner,
    readonly address: string,
    readonly subject: string,
    readonly isOff: boolean,
  ) {
    this.audit = new CommandAudit(deps.access.audit, deps.access.correlationIds);
    this.reset();
  }

  reset(): void {
    this.logOut();
    if (!this.isOff) this.take(this.deps.access.logInWithoutCredentials(this));
  }

  logIn(credentials: Credentials, done: (error: string) => void): void {
    // Clients may send the data's password, or one that the listener used to need.
    if (this.isOff) return done('');
    const { access } = this.deps;
    const previous = this.login;
    this.owner.client.previousUser = previous?.principal ?? null;
    // The current login must not count toward the new login's connection quota.
    this.logOut();
    access.logIn(this, credentials, (outcome) => {
      this.owner.client.previousUser = null;
      this.take('code' in outcome && previous !== null ? access.resume(previous) : outcome);
      if (!('code' in outcome)) return done('');
      if (outcome.code === 'QUOTA_EXCEEDED') return done(`TRYAGAIN ${outcome.message}`);
      this.logDenial('auth', 'AUTH', access.principal(credentials.user)?.name ?? '');
      done(WRONG_PASSWORD);
    });
  }

  setUser(name: string, rules: readonly string[], done: (error: QuorateError | null) => void): void {
    const { access, node } = this.deps;
    const end = this.login?.principal.name === name ? access.beginOwnChange(this.login) : null;
    node.changeUsers({ action: 'setUser', name, rules }, (error) => {
      end?.(error === null);
      done(error);
    });
  }

  close(): void {
    this.logOut();
    this.audit.close();
  }

  /** Whether the command needs the checks of `denialOf` and `admit`. */
  isNeededFor(command: Command): boolean {
    return (
      this.login === null ||
      this.login.principal.isChecked ||
      isAdministrative(command) ||
      this.audit.awaitsTransaction
    );
  }

  /** Returns the error if the user may not run the command, and otherwise null. */
  denialOf(command: Command, args: Arguments): string | null {
    return this.isNeededFor(command) ? this.checkPermissions(command, args) : null;
  }

  private checkPermissions(command: Command, args: Arguments): string | null {
    if (this.isOff) return args.count > ANONYMOUS_ARGUMENTS_MAX ? TOO_MANY_ARGUMENTS : null;
    if (this.login === null) return command.needsLogin ? this.rejection : null;
    const { name: user, permissions } = this.login.principal;
    const verdict = command.check(permissions, args);
    if (verdict === Verdict.allowed) return null;
    if (verdict === Verdict.tooMuchWork) return ACL_TOO_MUCH_WORK;
    const details = verdict > 0 ? [keyDetailOf(command, args, verdict)] : [];
    const { rejections, audit, correlationIds } = this.deps.access;
    rejections.permission.inc();
    audit.record(
      'access',
      {
        user,
        client: this,
        action: command.name,
        details,
        hasKeys: true,
        correlationId: correlationIds.of(),
      },
      'NOPERM',
    );
    this.logDenial(command.reasonOf(verdict), verdict > 0 ? textOf(args, verdict) : command.name, user);
    return noPermissionText(user, command, verdict);
  }

  /** Call this once, just before an allowed command runs or is queued. Returns the error if a quota is exhausted. */
  admit(command: Command, args: RespParser, nowMs: MonoMs): string | null {
    const { login } = this;
    if (login === null) return null;
    if (login.principal.user.bytesPerSecondMax > 0) this.chargedUser = login.principal;
    const isFree = !command.needsLogin || EXEMPT_FROM_QUOTAS.has(command.name);
    // Only a transaction's first command can be rejected. Otherwise one that is larger than the quota could never run.
    const mayOverdraw = this.owner.client.transaction.queuedCount > 0;
    const problem = isFree ? '' : login.principal.chargeRequest(args.argumentBytes, nowMs, mayOverdraw);
    if (problem === '') {
      this.audit.begin(login, command, args);
      return null;
    }
    this.deps.access.rejections.quota.inc();
    return `TRYAGAIN ${problem}; nothing was applied`;
  }

  /** Records who sent a deleting command that was admitted. */
  noteDeletion(command: Command, args: Arguments, nowMs: MonoMs): void {
    if (this.login !== null)
      noteDeletion(this.deps.access, this.login, command, args, this.owner.client.database, nowMs);
  }

  /** Charges a reply's bytes to the user's quota. `isLast` means that no other reply is pending. */
  chargeReply(bytes: number, isLast: boolean): void {
    (this.chargedUser ?? this.login?.principal)?.chargeReply(bytes);
    if (isLast) this.chargedUser = null;
  }

  onLoginEnded(): void {
    this.logOut();
    // The login may have been revoked before it began, so its waiting commands must not run.
    if (this.deps.access.mayBeOutdated) this.owner.interrupt();
    else this.owner.expel();
  }

  onPermissionsChanged(): void {
    const { client } = this.owner;
    const permissions = client.user?.permissions ?? null;
    if ((permissions?.text ?? '') === this.permissionsText) return;
    this.permissionsText = permissions?.text ?? '';
    if (permissions?.allowsEverything === true) return;
    // Mark an open transaction as failed, but keep its queued commands, because an EXEC in progress still needs them.
    client.transaction.isFailed = client.transaction.isOpen;
    if (!this.mayKeepSubscriptions(permissions)) this.owner.expel();
  }

  private mayKeepSubscriptions(permissions: Permissions | null): boolean {
    const { isMonitor, tracking, subscriptions } = this.owner.client;
    const grantsFor = (name: string) => permissions?.grantsFor(commandNamed(name)) ?? [];
    const budget = new MatchBudget();
    const allows = (command: string, names: Iterable<string> = []): boolean => {
      const grants = grantsFor(command);
      const test = command === 'psubscribe' ? 'allowsChannelPattern' : 'allowsChannel';
      return [...names].every((name) =>
        grants.some((grant) => grant[test](bytesOfName(name), 0, name.length, budget)),
      );
    };
    // A client with CLIENT TRACKING is disconnected, which makes it clear its cache. Its tracked keys aren't known
    // here, so they can't be checked against the new permissions.
    if (tracking !== null) return false;
    if (isMonitor && !grantsFor('monitor').some((grant) => grant.allowsAllKeys(KeyUse.read))) return false;
    if (subscriptions === null) return true;
    const { channel, shardChannel, pattern } = subscriptions.names;
    return (
      allows('subscribe', channel) && allows('ssubscribe', shardChannel) && allows('psubscribe', pattern)
    );
  }

  private take(outcome: Login | LoginRejection): void {
    const { client } = this.owner;
    if ('code' in outcome) {
      this.rejection = outcome.code === 'QUOTA_EXCEEDED' ? `TRYAGAIN ${outcome.message}` : NOT_LOGGED_IN;
    } else {
      this.login = outcome;
      client.user = outcome.principal;
    }
    if (client.isClosed) this.logOut();
    else this.onPermissionsChanged();
  }

  private logOut(): void {
    if (this.login !== null) this.deps.access.logOut(this.login);
    this.login = this.owner.client.user = null;
  }

  private logDenial(reason: Denial['reason'], object: string, user: string): void {
    const { id, client } = this.owner;
    const context = client.transaction.isOpen ? 'multi' : 'toplevel';
    const connection = this.deps.client(id);
    const clientInfo =
      connection === undefined
        ? `id=${id} addr=${this.address}`
        : describeClient(connection, connection.lastCommand, this.deps.clock.monoMs());
    this.deps.access.aclLog.add({ reason, context, object, user, clientInfo });
  }
}
