/**
 * Checks the operations of one authenticated gRPC client, first against its permissions and then against its quotas.
 * Also records them in the audit trail.
 */
import type { AccessControl, Action, AuditEvent, Login } from '../../access/index.js';
import {
  decodeUtf8,
  EMPTY_BYTES,
  MatchBudget,
  type Correlated,
  type ErrorReason,
  type MonoMs,
} from '../../../foundation/base/index.js';
import { OperationKind } from '../../../foundation/cache-codec/index.js';
import { commandNamed, Verdict, type Command, type KeySpec } from '../../../shard/kv/index.js';
import { DATABASE_COUNT, EncodedArguments, type Arguments } from '../../../shard/protocol/index.js';
import { lacksValue, noPermissionText, noteDeletion, sampledKeysOf } from '../command-checks.js';
import type { CallerOutput, TraceLog } from '../../../foundation/ports/index.js';
import { invalid, valueLengthOf, type KeyOperation, type Rejection } from './operation.js';

const KEY_BYTES_SHOWN_MAX = 256;
const KEY_BYTES_LOGGED_MAX = 128;
const NO_SUCH_DATABASE = invalid(`the database must be a number from 0 to ${DATABASE_COUNT - 1}`);
const TOO_MUCH_WORK: Rejection = {
  reason: 'TOO_LARGE',
  message:
    "checking the request against the user's key patterns takes too much work: send fewer or shorter keys",
};

/** Returns the permissions that the command needs when it has one key and no options. */
function permissionsOf(name: string): { readonly command: Command; readonly uses: number } {
  const command = commandNamed(name);
  return { command, uses: command.usesOf(command.keys[0] as KeySpec, new EncodedArguments()) };
}

/** Each single-key operation needs the same permissions as the equivalent Redis command. */
const PERMISSIONS = {
  [OperationKind.get]: permissionsOf('get'),
  [OperationKind.set]: permissionsOf('set'),
  [OperationKind.compareAndSet]: permissionsOf('set'),
  [OperationKind.delete]: permissionsOf('del'),
  [OperationKind.compareAndDelete]: permissionsOf('del'),
  [OperationKind.increment]: permissionsOf('incrby'),
  [OperationKind.touch]: permissionsOf('pexpire'),
  [OperationKind.persist]: permissionsOf('persist'),
};
/** The single-key operation kinds. Other kinds are either invalid or checked separately. */
type KeyKind = keyof typeof PERMISSIONS;

export class OperationGuard {
  /** Why the login is no longer valid, or null while it is. */
  ended: Rejection | null = null;
  /** One callback per open stream, which closes that stream. */
  readonly streams = new Set<(rejection: Rejection) => void>();
  private readonly budget = new MatchBudget();

  constructor(
    private readonly access: AccessControl,
    readonly login: Login,
    /** The unread output of the client's connection. */
    readonly output?: CallerOutput,
  ) {}

  /** Returns the trace ID of `traceParent` if it is valid, and otherwise a new ID. */
  correlationIdOf(traceParent: string): string {
    return this.access.correlationIds.of(traceParent);
  }

  /**
   * Call this before checking a unary call, a watch or a pipelined operation. It resets the work budget for pattern
   * matching, which all checks of one request share.
   */
  beginChecks(): void {
    this.budget.reset();
  }

  /** Logs a gRPC call. `bytes` is the size of its request, and is absent for a stream. */
  traceCall(trace: TraceLog, call: string, bytes?: number): void {
    const { client, principal } = this.login;
    trace.write('call', {
      protocol: client.protocol,
      client: client.address,
      user: principal.name,
      call,
      bytes,
    });
  }

  /** Logs an operation. `command` must be the name of a known command or operation. */
  traceCommand(trace: TraceLog, command: string, key: Uint8Array | null): void {
    const { client, principal } = this.login;
    const from = { protocol: client.protocol, client: client.address, user: principal.name };
    trace.write('command', { ...from, command, key: key === null || key.length === 0 ? undefined : key });
  }

  /** Invalidates the login, and closes its streams. */
  end(why: string, reason: ErrorReason = 'UNAUTHENTICATED'): void {
    this.ended = { reason, message: why };
    for (const endStream of [...this.streams]) endStream(this.ended);
  }

  /**
   * Checks an operation whose key is in `bytes`, and charges it to the user's quota. Returns why it is rejected, or
   * null if it may run.
   */
  admit(request: Correlated, op: KeyOperation, bytes: Uint8Array, nowMs: MonoMs): Rejection | null {
    const { kind, keyStart, keyEnd } = op;
    const rejection =
      this.ended !== null || !this.login.principal.isChecked
        ? this.ended
        : (this.check(request, op, bytes) ??
          this.charge(keyEnd - keyStart + valueLengthOf(op, bytes), nowMs));
    const { command } = PERMISSIONS[kind as KeyKind];
    if (rejection === null && command.isDeleting)
      this.access.deletions.addKey(this.login, command.name, bytes, keyStart, keyEnd, nowMs);
    return rejection;
  }

  /**
   * Checks the permissions for a generic call (a Redis command sent over gRPC or HTTP), as the Redis front end does.
   */
  checkCommand(request: Correlated, command: Command, args: Arguments): Rejection | null {
    const { isChecked, permissions } = this.login.principal;
    if (this.ended !== null || !isChecked) return this.ended;
    const verdict = command.check(permissions, args, this.budget);
    if (verdict === Verdict.allowed) return null;
    if (verdict === Verdict.tooMuchWork) return TOO_MUCH_WORK;
    const isKey = verdict > 0 && !lacksValue(command, args);
    const key = isKey ? args.bytes.subarray(args.start(verdict), args.end(verdict)) : EMPTY_BYTES;
    this.recordDenial(request, command, key);
    return {
      reason: 'PERMISSION_DENIED',
      message: noPermissionText(this.login.principal.name, command, verdict),
    };
  }

  /**
   * Call this just before submitting a generic call. Returns the audit event to pass to `record`, or null if the call
   * isn't audited.
   */
  onCommand(
    request: Correlated,
    command: Command,
    args: Arguments,
    database: number,
    nowMs: MonoMs,
  ): AuditEvent | null {
    const { access, login } = this;
    if (command.isDeleting) noteDeletion(access, login, command, args, database, nowMs);
    const { name, isChecked } = login.principal;
    const details =
      isChecked && access.audit.hasRules ? sampledKeysOf(command, args, access.audit, name) : null;
    return details && { ...this.eventOf(request, command, EMPTY_BYTES), details };
  }

  /** Like `admit`, for a command on all keys with this prefix. */
  admitPrefix(
    request: Correlated,
    command: Command,
    uses: number,
    prefix: Uint8Array,
    nowMs: MonoMs,
  ): Rejection | null {
    const rejection =
      this.ended ?? this.checkPrefix(request, command, uses, prefix) ?? this.charge(prefix.length, nowMs);
    if (rejection === null && command.isDeleting)
      this.access.deletions.addAllKeys(this.login, command.name, nowMs);
    return rejection;
  }

  /** Checks the user's permission for a single-key operation. Returns null if the operation is allowed. */
  check(request: Correlated, { kind, keyStart, keyEnd }: KeyOperation, bytes: Uint8Array): Rejection | null {
    const { isChecked, permissions } = this.login.principal;
    const { command, uses } = PERMISSIONS[kind as KeyKind];
    if (!isChecked || permissions.allowsOnKey(command, uses, bytes, keyStart, keyEnd, this.budget))
      return null;
    if (this.budget.isSpent) return TOO_MUCH_WORK;
    return this.deny(request, command, bytes.subarray(keyStart, keyEnd), 'this key');
  }

  /** Whether the user may read the key. Unlike `check`, it doesn't record a denial. */
  mayRead(key: Uint8Array): boolean {
    const { isChecked, permissions } = this.login.principal;
    const { command, uses } = PERMISSIONS[OperationKind.get];
    if (this.ended !== null) return false;
    return !isChecked || permissions.allowsOnKey(command, uses, key, 0, key.length, this.budget);
  }

  /** Like `mayRead`, but false if the audit trail might record the read. */
  mayReadUnaudited(bytes: Uint8Array, start: number, end: number): boolean {
    if (!this.login.principal.isChecked) return this.ended === null;
    return !this.access.audit.hasRules && this.mayRead(bytes.subarray(start, end));
  }

  /** Checks an action that has no keys. */
  checkAction(request: Correlated, action: Action): Rejection | null {
    const { isChecked, permissions } = this.login.principal;
    if (!isChecked || permissions.grantsFor(action).length > 0) return null;
    return this.deny(request, action, EMPTY_BYTES, 'this cluster');
  }

  checkDatabase(request: Correlated, database: number): Rejection | null {
    if (database === 0) return null;
    return database < DATABASE_COUNT ? this.checkAction(request, commandNamed('select')) : NO_SUCH_DATABASE;
  }

  checkPrefix(request: Correlated, action: Action, uses: number, prefix: Uint8Array): Rejection | null {
    const { isChecked, permissions } = this.login.principal;
    if (!isChecked) return null;
    const grants = permissions.grantsFor(action);
    if (grants.some((grant) => grant.allowsKeysLike(uses, prefix, 0, prefix.length))) return null;
    return this.deny(
      request,
      action,
      prefix,
      prefix.length === 0 ? 'all keys' : `all keys that begin with "${shown(prefix)}"`,
    );
  }

  /** Charges a request of this size to the user's quota. Returns null if the quota allows it. */
  charge(bytes: number, nowMs: MonoMs): Rejection | null {
    const { principal } = this.login;
    const message = principal.isChecked ? principal.chargeRequest(bytes, nowMs) : '';
    if (message === '') return null;
    this.access.rejections.quota.inc();
    return { reason: 'QUOTA_EXCEEDED', message };
  }

  chargeReply(bytes: number): void {
    this.login.principal.chargeReply(bytes);
  }

  /** Returns an audit event, or null if the operation isn't audited. Pass it to `record` once the result is known. */
  sample(
    request: Correlated,
    { kind, keyStart, keyEnd }: KeyOperation,
    bytes: Uint8Array,
  ): AuditEvent | null {
    // A `resolve` goes to its shard even if this node doesn't know the kind of its write.
    if (kind === OperationKind.none || !this.isSampled(bytes, keyStart, keyEnd)) return null;
    return this.eventOf(request, PERMISSIONS[kind as KeyKind].command, bytes.subarray(keyStart, keyEnd));
  }

  samplePrefix(request: Correlated, action: Action, prefix: Uint8Array): AuditEvent | null {
    return this.isSampled(prefix, 0, prefix.length, true) ? this.eventOf(request, action, prefix) : null;
  }

  sampleKey(request: Correlated, action: Action, key: Uint8Array): AuditEvent | null {
    return this.isSampled(key, 0, key.length) ? this.eventOf(request, action, key) : null;
  }

  eventOf(request: Correlated, action: Action, key: Uint8Array): AuditEvent {
    const { principal, client } = this.login;
    return {
      user: principal.name,
      client,
      action: action.name,
      details: [shown(key)],
      hasKeys: true,
      correlationId: request.correlationId,
    };
  }

  record(event: AuditEvent | null, failure: ErrorReason | null): void {
    if (event !== null) this.access.audit.record('data', event, failure ?? 'ok');
  }

  private isSampled(bytes: Uint8Array, keyStart: number, keyEnd: number, isPrefix = false): boolean {
    const { name, isChecked } = this.login.principal;
    return isChecked && this.access.audit.samples(name, bytes, keyStart, keyEnd, isPrefix);
  }

  private deny(request: Correlated, action: Action, key: Uint8Array, what: string): Rejection {
    this.recordDenial(request, action, key);
    const message = `user ${this.login.principal.name} has no permission to run '${action.name}' on ${what}`;
    return { reason: 'PERMISSION_DENIED', message };
  }

  private recordDenial(request: Correlated, action: Action, key: Uint8Array): void {
    const { access, login } = this;
    const { name: user, permissions } = login.principal;
    access.rejections.permission.inc();
    access.audit.record('access', this.eventOf(request, action, key), 'PERMISSION_DENIED');
    const isKeyDenial = permissions.allows(action);
    access.aclLog.add({
      reason: isKeyDenial ? 'key' : 'command',
      context: 'toplevel',
      object:
        isKeyDenial && key.length > 0
          ? String.fromCharCode(...key.subarray(0, KEY_BYTES_LOGGED_MAX))
          : action.name,
      user,
      clientInfo: `addr=${login.client.address} name=(${login.client.protocol}) user=${user}`,
    });
  }
}

function shown(key: Uint8Array): string {
  return decodeUtf8(key, 0, Math.min(key.length, KEY_BYTES_SHOWN_MAX));
}
