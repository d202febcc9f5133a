/**
 * Logins of gRPC and HTTP clients. These clients send credentials with every call, but the credentials are checked only
 * once per connection. Each call gets handlers that are bound to its login.
 */
import {
  credentialsOf,
  type AccessControl,
  type Action,
  type AuditEvent,
  type Client,
  type Login,
  type LoginRejection,
} from '../../access/index.js';
import {
  OperationGuard,
  rejectCalls,
  rejectUninitialized,
  callFailure,
  type ApiSession,
  type CacheServer,
} from '../../api/index.js';
import {
  correlationIdOf,
  withCorrelationId,
  type ErrorReason,
  type NodeId,
} from '../../../foundation/base/index.js';
import type {
  Caller,
  CallHandlers,
  Clock,
  ControlFailure,
  ControlHandler,
} from '../../../foundation/ports/index.js';
import { describeCall, hideKeys, hideKeysInFailure, permissionFor } from './call-permissions.js';

/**
 * Maximum number of distinct credentials on one connection, such as a connection from a proxy. Credentials that are
 * still being checked are limited by the login queue instead.
 */
export const LOGINS_MAX = 64;
/** Maximum number of calls on one connection that can wait for the same login. */
const WAITING_MAX = 1024;
const TOO_MANY: LoginRejection = { code: 'QUOTA_EXCEEDED', message: 'this connection has too many logins' };
const MALFORMED: LoginRejection = {
  code: 'UNAUTHENTICATED',
  message: 'the authorization header must be `Bearer TOKEN`, or `Basic` with a user name and password',
};

export interface CallLoginsDeps {
  readonly access: AccessControl;
  readonly clock: Clock;
  /** Null until the node is a cluster member. */
  readonly cache: () => CacheServer | null;
  readonly control: ControlHandler;
}

type Outcome = OperationGuard | LoginRejection;
type Done = (outcome: Outcome) => void;

/**
 * One connection's logins by authorization header, least recently used first. While a login is being checked, its value
 * is the list of waiting calls.
 */
class ConnectionLogins extends Map<string, OperationGuard | Done[]> {
  isClosed = false;

  /**
   * Picks a login to evict, and returns its header. It prefers the least recently used login that has no stream. If all
   * logins have streams, it picks the least recently used login of the user who has the most logins.
   *
   * Returns undefined if no eviction is needed. Returns null if all logins have streams and no user has more than one.
   */
  victim(): string | null | undefined {
    const open = [...this].filter(
      (entry): entry is [string, OperationGuard] => entry[1] instanceof OperationGuard,
    );
    if (open.length < LOGINS_MAX) return undefined;
    const idle = open.find(([, { streams }]) => streams.size === 0);
    if (idle !== undefined) return idle[0];
    const counts = new Map<string, number>();
    for (const [, guard] of open) counts.set(userOf(guard), (counts.get(userOf(guard)) ?? 0) + 1);
    const most = Math.max(2, ...counts.values());
    return open.find(([, guard]) => counts.get(userOf(guard)) === most)?.[0] ?? null;
  }
}

export class CallLogins {
  private readonly connections = new WeakMap<Caller, ConnectionLogins>();
  private readonly uninitialized = rejectUninitialized();

  constructor(private readonly deps: CallLoginsDeps) {}

  /** Returns the handlers for a gRPC call. */
  handlersFor(caller: Caller, authorization: string, done: (handlers: CallHandlers) => void): void {
    this.logIn('grpc', caller, authorization, (outcome) => {
      const control = this.controlFor('grpc', caller, outcome, this.deps.control);
      if (outcome instanceof OperationGuard) {
        return done({
          rejection: null,
          control,
          cache: this.deps.cache()?.handlerFor(outcome) ?? this.uninitialized,
        });
      }
      const rejection = callFailure(outcome.code, outcome.message);
      done({ rejection, control, cache: rejectCalls(rejection) });
    });
  }

  /**
   * Whether a gRPC connection has yet to log in. A password that is still being checked doesn't count as a login.
   * Otherwise, an attacker could keep a connection open by guessing passwords.
   */
  needsLogin(caller: Caller): boolean {
    for (const login of this.connections.get(caller)?.values() ?? []) {
      if (login instanceof OperationGuard) return false;
    }
    return !this.deps.access.acceptsWithoutCredentials({
      protocol: 'grpc',
      address: caller.address,
      subject: caller.subject,
    });
  }

  /**
   * Authorizes an HTTP request. `done` gets null if the request is allowed. `rejectionOf` is an additional check that
   * returns the reason to reject a login, or '' to accept it.
   */
  checkPage(
    caller: Caller,
    authorization: string,
    correlationId: string,
    action: Action,
    rejectionOf: (login: Login) => string,
    done: (failure: ControlFailure | null) => void,
  ): void {
    this.logIn('http', caller, authorization, (outcome) => {
      const client = { protocol: 'http', address: caller.address } as const;
      const message = outcome instanceof OperationGuard ? rejectionOf(outcome.login) : '';
      if (message !== '') return done({ code: 'PERMISSION_DENIED', message });
      done(
        this.check(outcome, action, {
          user: userOf(outcome),
          client,
          action: action.name,
          details: [],
          correlationId,
        }),
      );
    });
  }

  /**
   * Creates the session for an HTTP API request. `controlAt` returns a handler that calls another node. That handler
   * checks no permissions, so the session adds the check.
   */
  sessionFor(
    caller: Caller,
    authorization: string,
    correlationId: string,
    controlAt: (node: NodeId) => ControlHandler,
    done: (session: ApiSession | ControlFailure) => void,
  ): void {
    this.logIn('http', caller, authorization, (outcome) => {
      const client = { protocol: 'http', address: caller.address } as const;
      const eventOf = (action: string): AuditEvent => ({
        user: userOf(outcome),
        client,
        action,
        details: [],
        correlationId,
      });
      if (!(outcome instanceof OperationGuard)) {
        this.deps.access.audit.record('access', eventOf('request'), outcome.code);
        return done(outcome);
      }
      done({
        login: outcome.login,
        correlationId,
        cache: this.deps.cache()?.handlerFor(outcome) ?? this.uninitialized,
        control: (node) =>
          this.controlFor(
            'http',
            caller,
            outcome,
            node === 0 ? this.deps.control : controlAt(node),
            correlationId,
          ),
        check: (action) => this.check(outcome, action, eventOf(action.name)),
      });
    });
  }

  /** Derives an HTTP request's correlation id from its `traceparent` header. */
  correlationIdOf(traceParent: string): string {
    return this.deps.access.correlationIds.of(traceParent);
  }

  /**
   * Wraps `control` with the permission check and auditing for this caller. `requestId` is the correlation id to use
   * when all calls belong to one HTTP request.
   */
  private controlFor(
    protocol: Client['protocol'],
    { address }: Caller,
    outcome: Outcome,
    control: ControlHandler,
    requestId?: string,
  ): ControlHandler {
    const { access } = this.deps;
    return (method, request, reply, timeoutMs) => {
      const right = permissionFor(method, request);
      if (right === null) return control(method, request, reply, timeoutMs);
      const correlationId = requestId ?? correlationIdOf(request) ?? access.correlationIds.of();
      const event: AuditEvent = {
        correlationId,
        user: userOf(outcome),
        client: { protocol, address },
        ...describeCall(method, request),
      };
      const rejection = this.check(outcome, right.action, event);
      if (rejection !== null) return reply(rejection, null);
      const auditAndReply: typeof reply = (failure, response) => {
        if (right.isChange) access.audit.record('admin', event, failure?.code ?? 'ok');
        else if (right.touchesKeys === true && access.audit.samples(event.user, null))
          access.audit.record('data', event, failure?.code ?? 'ok');
        const { permissions } = (outcome as OperationGuard).login.principal;
        reply(
          failure && hideKeysInFailure(failure, permissions),
          response && hideKeys(method, response, permissions),
        );
      };
      control(method, withCorrelationId(request, correlationId), auditAndReply, timeoutMs);
    };
  }

  private check(outcome: Outcome, action: Action, event: AuditEvent): ControlFailure | null {
    const failure = outcome instanceof OperationGuard ? this.checkLogin(outcome, action) : outcome;
    if (failure !== null) this.deps.access.audit.record('access', event, failure.code);
    return failure;
  }

  private checkLogin({ ended, login: { principal } }: OperationGuard, action: Action): ControlFailure | null {
    const { access, clock } = this.deps;
    if (ended !== null) return { code: ended.reason, message: ended.message };
    if (!principal.permissions.allows(action)) {
      access.rejections.permission.inc();
      return {
        code: 'PERMISSION_DENIED',
        message: `user ${principal.name} doesn't have the +${action.name} permission`,
      };
    }
    const message = principal.chargeRequest(0, clock.monoMs());
    if (message === '') return null;
    access.rejections.quota.inc();
    return { code: 'QUOTA_EXCEEDED', message };
  }

  private logIn(protocol: Client['protocol'], caller: Caller, authorization: string, done: Done): void {
    const { access } = this.deps;
    const logins = this.loginsOf(caller);
    const known = logins.get(authorization);
    if (known instanceof OperationGuard) {
      if (logins.size > 1 && logins.delete(authorization)) logins.set(authorization, known);
      return done(known);
    }
    if (known !== undefined && known.length < WAITING_MAX) return void known.push(done);
    if (known !== undefined) return done(TOO_MANY);
    const waiting = [done];
    logins.set(authorization, waiting);
    const onLoginEnded = (why: string): void => this.logOut(logins, authorization, why);
    const sinceMs = this.deps.clock.monoMs();
    const { address, subject, name } = caller;
    const client = { protocol, address, subject, name, sinceMs, onLoginEnded };
    const finish = (login: Login | LoginRejection): void => {
      logins.delete(authorization);
      const outcome = 'code' in login ? login : this.add(logins, authorization, login, caller);
      if (outcome instanceof OperationGuard) caller.onLogin?.(userOf(outcome));
      if (logins.isClosed) this.logOut(logins, authorization, CLOSED);
      for (const call of waiting) call(outcome);
    };
    const credentials = credentialsOf(authorization);
    if (credentials !== null) access.logIn(client, credentials, finish);
    else finish(authorization === '' ? access.logInWithoutCredentials(client) : MALFORMED);
  }

  private add(logins: ConnectionLogins, authorization: string, login: Login, caller: Caller): Outcome {
    const { access } = this.deps;
    const victim = logins.victim();
    if (victim === null) {
      access.logOut(login);
      return TOO_MANY;
    }
    // The evicted login's credentials are still valid, so interrupted calls get a retryable error.
    if (victim !== undefined) this.logOut(logins, victim, TOO_MANY.message, TOO_MANY.code);
    const guard = new OperationGuard(access, login, caller.output);
    logins.set(authorization, guard);
    return guard;
  }

  private logOut(logins: ConnectionLogins, authorization: string, why: string, reason?: ErrorReason): void {
    const guard = logins.get(authorization);
    if (!(guard instanceof OperationGuard)) return;
    logins.delete(authorization);
    this.deps.access.logOut(guard.login);
    guard.end(why, reason);
  }

  private loginsOf(caller: Caller): ConnectionLogins {
    const known = this.connections.get(caller);
    if (known !== undefined) return known;
    const logins = new ConnectionLogins();
    this.connections.set(caller, logins);
    caller.onClose(() => {
      logins.isClosed = true;
      for (const authorization of [...logins.keys()]) this.logOut(logins, authorization, CLOSED);
    });
    return logins;
  }
}

const CLOSED = 'the connection is closed';

function userOf(outcome: Outcome): string {
  return outcome instanceof OperationGuard ? outcome.login.principal.name : '';
}
