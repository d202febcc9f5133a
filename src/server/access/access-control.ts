/**
 * Authenticates clients for all of a node's listeners, and revokes their logins when the user table no longer allows
 * them.
 *
 * Invariant: the user of every open login exists, is enabled, and still accepts the credential that the client
 * presented, or the password that the client set in its place. The only exceptions are a token that has expired since
 * the last `poll`, and a login between `beginOwnChange` and its end.
 */
import {
  decodeUtf8,
  encodeUtf8,
  type CorrelationIds,
  type Counter,
  type MetricsRegistry,
  type MonoMs,
} from '../../foundation/base/index.js';
import type { Clock, PasswordHasher, Timers } from '../../foundation/ports/index.js';
import { isLoopback, splitAddress } from '../../foundation/settings/index.js';
import { AclLog } from './acl-log.js';
import { ACTIONS } from './actions.js';
import type { AuditTrail } from './audit-trail.js';
import { LoginQueue } from './login-queue.js';
import { Principal, type Client, type Login, type Proof } from './principal.js';
import { RecentDeletions } from './recent-deletions.js';
import {
  blankUser,
  DEFAULT_USER,
  NO_USERS,
  OPEN_DEFAULT_USER,
  permissionsOf,
  TOKEN_PREFIX,
  usersOf,
  type UserTable,
} from './user-table.js';

/** How long after its last use a correct password is accepted without running scrypt again. */
const REMEMBER_MS = 10 * 60_000;
const SHARING_MAX = 10_000;
const NO_PROOF: Proof = { kind: 'none', value: '' };
const NODE_PROOF: Proof = { kind: 'node', value: '' };
const REMOVED: Proof = { kind: 'removed', value: '' };
const CHANGING: Proof = { kind: 'changing', value: '' };

export interface Credentials {
  /** The user name. If the secret is a token, `default` stands for whichever user owns the token. */
  readonly user: string;
  /** A password or a token. */
  readonly secret: Uint8Array;
}

export interface LoginRejection {
  readonly code: 'UNAUTHENTICATED' | 'QUOTA_EXCEEDED';
  readonly message: string;
}

const NO_LOGIN: LoginRejection = {
  code: 'UNAUTHENTICATED',
  message: 'authentication required: log in with a user and password, or with a token',
};
const WRONG: LoginRejection = {
  code: 'UNAUTHENTICATED',
  message: 'invalid user, password or token; the token may have expired, or the user may be disabled',
};
const TOO_MANY: LoginRejection = {
  code: 'QUOTA_EXCEEDED',
  message: 'too many failed logins from this address',
};

export interface AccessDeps {
  /** Tokens expire by this clock, so it must tell the cluster's time. */
  readonly clock: Clock;
  readonly timers: Timers;
  readonly metrics: MetricsRegistry;
  readonly passwords: PasswordHasher;
  readonly audit: AuditTrail;
  readonly correlationIds: CorrelationIds;
}

export interface AccessOptions {
  /** Lets users without a password connect from other machines too. */
  readonly isInsecure: boolean;
  /** Gives full access to local clients that don't log in. */
  readonly isRecovery: boolean;
  /** If set, users without a password need one of these instead. They are random, so they need no slow hash. */
  readonly nodePasswords?: (() => readonly string[]) | undefined;
}

type LoginDone = (outcome: Login | LoginRejection) => void;

interface WaitingLogin {
  readonly client: Client;
  readonly done: LoginDone;
}

export class AccessControl {
  table: UserTable = NO_USERS;
  /** The table is from before the node's restart, and may have changed meanwhile. */
  mayBeOutdated = false;
  readonly audit: AuditTrail;
  readonly correlationIds: CorrelationIds;
  readonly aclLog: AclLog;
  readonly deletions = new RecentDeletions();
  readonly passwords: PasswordHasher;
  readonly rejections: Readonly<Record<'login' | 'permission' | 'quota', Counter>>;
  /** Called when a login has wrong credentials. `user` is empty if no user has that name. */
  onLoginRejected: (user: string, client: Client) => void = () => undefined;
  private readonly principals = new Map<string, Principal>();
  private readonly recovery = new Principal('(recovery)');
  private readonly byToken = new Map<string, Principal>();
  private readonly bySubject = new Map<string, Principal>();
  /** Caches the scrypt hashes of correct passwords, keyed by a fast hash of the salt and password. */
  private readonly remembered = new Map<string, { readonly hash: string; readonly usedMs: MonoMs }>();
  private readonly queue: LoginQueue;
  /**
   * Logins with the same host, user and secret share one queue entry, because an application may open all its
   * connections at once.
   */
  private readonly sharing = new Map<string, WaitingLogin[]>();
  /** The earliest expiry time among the tokens of open logins, or Infinity if no login uses a token. */
  private nextExpiryMs = Infinity;

  constructor(
    private readonly deps: AccessDeps,
    private readonly options: AccessOptions,
  ) {
    this.correlationIds = deps.correlationIds;
    this.audit = deps.audit;
    this.aclLog = new AclLog(deps.clock);
    this.passwords = deps.passwords;
    this.queue = new LoginQueue(deps);
    const counter = (reason: string): Counter =>
      deps.metrics.counter(
        'access_rejected_total',
        'Failed logins, and requests rejected because of permissions or quotas',
        { reason },
      );
    this.rejections = { login: counter('login'), permission: counter('permission'), quota: counter('quota') };
    this.setTable(NO_USERS);
  }

  principal(name: string): Principal | undefined {
    return this.principals.get(name);
  }

  /** The open logins of all users. */
  *logins(): Iterable<Login> {
    for (const { logins } of [...this.principals.values(), this.recovery]) yield* logins;
  }

  /** Whether the user `default` needs no password. */
  get isOpen(): boolean {
    return this.hasOpenDefaultUser && this.options.nodePasswords === undefined;
  }

  /** Whether local clients that don't log in may manage users, and so could create a join token. */
  get isOpenToAdministrators(): boolean {
    return (
      this.isOpen && this.principals.get(DEFAULT_USER)?.permissions.allows(ACTIONS.changeAccess) === true
    );
  }

  /** Whether the user `default` is enabled, and has no password of its own. */
  get hasOpenDefaultUser(): boolean {
    const user = this.principals.get(DEFAULT_USER)?.user;
    return user !== undefined && user.isEnabled && user.acceptsAnyPassword;
  }

  /** Applies a user table, including to open connections. Call it again whenever the audit rules change. */
  setTable(table: UserTable): void {
    const before = [...this.principals.values()].map((principal) => ({
      principal,
      permissionsText: principal.permissions.text,
    }));
    const known = new Map(this.principals);
    this.table = table;
    for (const index of [this.principals, this.byToken, this.bySubject]) index.clear();
    for (const user of usersOf(table)) {
      const principal = known.get(user.name) ?? new Principal(user.name);
      principal.update(user, permissionsOf(table, user), this.audit.hasRuleFor(user.name));
      this.principals.set(user.name, principal);
      for (const { hash } of user.tokens) this.byToken.set(hash, principal);
      for (const subject of user.subjects) this.bySubject.set(subject, principal);
    }
    this.recovery.update(OPEN_DEFAULT_USER, permissionsOf(table, OPEN_DEFAULT_USER), true);
    for (const { principal, permissionsText } of before) {
      this.endInvalidLogins(principal);
      if (principal.permissions.text === permissionsText) continue;
      for (const { client } of [...principal.logins]) client.onPermissionsChanged?.();
    }
  }

  /** A login for the node's own background work. It has all permissions, and no client can get it. */
  ownLogin(): Login {
    const principal = new Principal('(node)');
    principal.update(OPEN_DEFAULT_USER, permissionsOf(NO_USERS, OPEN_DEFAULT_USER), false);
    const client = { protocol: 'grpc', address: 'internal', subject: '', isOwn: true } as const;
    return { principal, client, proof: { kind: 'none', value: '' } };
  }

  /**
   * Revokes logins whose tokens have expired, and does other periodic cleanup. Must be called a few times per second.
   */
  poll(nowMs: MonoMs): void {
    this.queue.forgetIdle(nowMs);
    this.audit.poll(nowMs);
    for (const [key, { usedMs }] of this.remembered)
      if (nowMs - usedMs > REMEMBER_MS) this.remembered.delete(key);
    if (this.nextExpiryMs === Infinity || this.deps.clock.wallMs() < this.nextExpiryMs) return;
    this.nextExpiryMs = Infinity;
    for (const principal of this.principals.values()) this.endInvalidLogins(principal);
  }

  /** Logs in a client that sent no credentials, using its certificate or else as `default`. */
  logInWithoutCredentials(client: Client): Login | LoginRejection {
    const login = this.implicitLogin(client);
    return login === null ? NO_LOGIN : this.open(login);
  }

  /** Whether the client could log in without credentials. Doesn't log it in. */
  acceptsWithoutCredentials(client: Client): boolean {
    return this.implicitLogin(client) !== null;
  }

  /**
   * Logs in a client with a password or a token. Calls `done` synchronously if the credentials are already known to be
   * correct. Every login needs a matching `logOut`.
   */
  logIn(client: Client, { user, secret }: Credentials, done: LoginDone): void {
    const digest = this.passwords.sha256(secret);
    const { host } = splitAddress(client.address);
    const owner = this.byToken.get(digest);
    const isToken = owner !== undefined && (user === DEFAULT_USER || user === owner.name);
    const quick = isToken
      ? this.validLogin(owner, client, { kind: 'token', value: digest })
      : (this.validLogin(
          this.principals.get(user),
          client,
          this.isNodePassword(digest) ? NODE_PROOF : NO_PROOF,
        ) ?? (this.queue.mayPass(host, user) ? this.rememberedLogin(client, user, digest) : null));
    if (quick !== null) return done(this.open(quick));
    // Don't record an unknown user name, because it may be a password typed in the wrong field.
    const name = isToken ? owner.name : this.principals.has(user) ? user : '';
    const proof =
      decodeUtf8(secret, 0, Math.min(secret.length, TOKEN_PREFIX.length)) === TOKEN_PREFIX
        ? 'token'
        : 'password';
    const key = `${host} ${digest} ${user}`;
    const others = this.sharing.get(key);
    if (others !== undefined && others.length < SHARING_MAX) return void others.push({ client, done });
    const waiting = [{ client, done }];
    this.sharing.set(key, waiting);
    const reply = (outcome: Login | LoginRejection): void => {
      this.sharing.delete(key);
      for (const each of waiting) {
        if (!('code' in outcome)) {
          each.done(this.open({ ...outcome, client: each.client }));
          continue;
        }
        this.rejections.login.inc();
        this.onLoginRejected(name, each.client);
        this.audit.record(
          'access',
          { user: name, client: each.client, action: 'login', details: [proof] },
          outcome.code,
        );
        each.done(outcome);
      }
    };
    this.queue.add(host, {
      user: this.principals.has(user) ? user : '',
      check: (checked) =>
        this.checkPassword(client, user, digest, (login) => {
          checked(login !== null);
          if (login !== null) reply(login);
        }),
      reject: (isChecked) => reply(isChecked ? WRONG : TOO_MANY),
    });
  }

  /** Reopens a login after `logOut`, if the table still allows it. */
  resume(login: Login): Login | LoginRejection {
    return login.proof.kind === 'recovery' || this.problemOf(login) === '' ? this.open(login) : NO_LOGIN;
  }

  /**
   * Keeps a login open while its client changes its own user. Call the returned function when the change has ended. If
   * the change was made and the login's password is gone, the login depends on the user's newest password from then on.
   * That grants nothing, because a client that may change users can choose that password.
   */
  beginOwnChange(login: Login): (isMade: boolean) => void {
    const { principal, proof } = login;
    if (!['none', 'node', 'password', 'removed'].includes(proof.kind)) return () => undefined;
    login.proof = CHANGING;
    return (isMade) => {
      login.proof = proof;
      const value = principal.user.passwordHashes.at(-1);
      if (isMade && this.problemOf(login) !== '')
        login.proof = value === undefined ? REMOVED : { kind: 'password', value };
      this.endInvalidLogins(principal);
    };
  }

  logOut(login: Login): void {
    login.principal.logins.delete(login);
  }

  private isNodePassword(digest: string): boolean {
    const passwords = this.options.nodePasswords?.() ?? [];
    return passwords.some((password) => this.passwords.sha256(encodeUtf8(password)) === digest);
  }

  /** Whether the client may act as a user that has no password. */
  private isTrusted(client: Client, proof: Proof['kind']): boolean {
    const { isInsecure, nodePasswords } = this.options;
    const isKnown = nodePasswords === undefined || proof === 'node' || client.subject !== '';
    return isKnown && (isInsecure || isLocal(client));
  }

  private implicitLogin(client: Client): Login | null {
    if (this.options.isRecovery && isLocal(client)) {
      return { principal: this.recovery, client, proof: { kind: 'recovery', value: '' } };
    }
    const owner = this.bySubject.get(client.subject);
    return owner === undefined
      ? this.validLogin(this.principals.get(DEFAULT_USER), client, NO_PROOF)
      : this.validLogin(owner, client, { kind: 'certificate', value: client.subject });
  }

  private open(login: Login): Login | LoginRejection {
    const { principal, client } = login;
    const message = principal.connectionRejection();
    if (message === '') {
      principal.logins.add(login);
      return login;
    }
    this.rejections.quota.inc();
    this.audit.record(
      'access',
      { user: principal.name, client, action: 'login', details: [] },
      'QUOTA_EXCEEDED',
    );
    return { code: 'QUOTA_EXCEEDED', message };
  }

  /**
   * Checks a password. It takes as long for an unknown user as for a known one, so that timing doesn't reveal user
   * names.
   */
  private checkPassword(
    client: Client,
    user: string,
    digest: string,
    done: (login: Login | null) => void,
  ): void {
    const login = this.rememberedLogin(client, user, digest);
    if (login !== null) return done(login);
    const { salt, cost } = this.principals.get(user)?.user ?? blankUser(user);
    this.passwords.scrypt(digest, salt, cost, (hash) => done(this.passwordLogin(client, user, digest, hash)));
  }

  private rememberedLogin(client: Client, user: string, digest: string): Login | null {
    const known = this.remembered.get(this.keyOf(user, digest));
    return known === undefined ? null : this.passwordLogin(client, user, digest, known.hash);
  }

  private passwordLogin(client: Client, user: string, digest: string, hash: string): Login | null {
    const login = this.validLogin(this.principals.get(user), client, { kind: 'password', value: hash });
    if (login !== null)
      this.remembered.set(this.keyOf(user, digest), { hash, usedMs: this.deps.clock.monoMs() });
    return login;
  }

  private keyOf(user: string, digest: string): string {
    return this.passwords.sha256(encodeUtf8(`${this.principals.get(user)?.user.salt}${digest}`));
  }

  private validLogin(principal: Principal | undefined, client: Client, proof: Proof): Login | null {
    if (principal === undefined) return null;
    const login = { principal, client, proof };
    return this.problemOf(login) === '' ? login : null;
  }

  private endInvalidLogins(principal: Principal): void {
    for (const login of [...principal.logins]) {
      const problem = this.problemOf(login);
      if (problem === '') continue;
      const { client } = login;
      const why = `user ${principal.name} ${problem}`;
      this.logOut(login);
      this.audit.record('access', { user: principal.name, client, action: 'logout', details: [why] }, 'ok');
      client.onLoginEnded?.(why);
    }
  }

  /** Why the login is invalid, phrased to follow "user NAME". Empty if the login is valid. */
  private problemOf({ principal, client, proof: { kind, value } }: Login): string {
    const { user } = principal;
    if (this.principals.get(user.name) !== principal) return 'was removed';
    if (!user.isEnabled) return 'was disabled';
    if (kind === 'certificate') return user.subjects.includes(value) ? '' : 'no longer has this certificate';
    if (kind === 'token') {
      const token = user.tokens.find(({ hash }) => hash === value);
      if (token === undefined) return 'no longer has this token';
      if (token.expiresMs <= this.deps.clock.wallMs())
        return `logged in with the token ${token.name}, which has expired`;
      this.nextExpiryMs = Math.min(this.nextExpiryMs, token.expiresMs);
      return '';
    }
    if (kind === 'changing') return '';
    if (user.acceptsAnyPassword && this.isTrusted(client, kind)) return '';
    const { passwordHashes } = user;
    const isCurrent = kind === 'removed' ? passwordHashes.length === 0 : passwordHashes.includes(value);
    return isCurrent ? '' : 'has a different password now';
  }
}

function isLocal({ address }: Client): boolean {
  return isLoopback(splitAddress(address).host.replace(/^::ffff:/, ''));
}

const COLON = 0x3a;

/**
 * Parses the HTTP or gRPC `authorization` header: `Bearer TOKEN`, or `Basic` with USER:PASSWORD in Base64. Returns null
 * if the header has neither form.
 */
export function credentialsOf(header: string): Credentials | null {
  const token = /^bearer +(\S{1,4096})$/i.exec(header)?.[1];
  if (token !== undefined) return { user: DEFAULT_USER, secret: encodeUtf8(token) };
  const digits = /^basic +([a-z0-9+/]{1,4096})={0,2}$/i.exec(header)?.[1] ?? '';
  // A single digit after the last group of four holds no whole byte, and would make the library throw.
  const bytes = Uint8Array.fromBase64(digits.length % 4 === 1 ? digits.slice(0, -1) : digits);
  const colon = bytes.indexOf(COLON);
  if (colon < 0) return null;
  return { user: decodeUtf8(bytes, 0, colon) || DEFAULT_USER, secret: bytes.subarray(colon + 1) };
}
