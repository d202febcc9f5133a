/** Checks the operations of one login of a gRPC client: rights, then quotas. It also records them in the audit trail. */
import {
  ACTS,
  KeyUse,
  type AccessControl,
  type Act,
  type AuditEvent,
  type Login,
} from '../../access/index.js';
import {
  decodeUtf8,
  EMPTY_BYTES,
  MatchBudget,
  type Correlated,
  type ErrorReason,
  type MonoMs,
} from '../../base/index.js';
import { OperationKind } from '../../codec/cache/index.js';
import type { KeyOperation, Refusal } from './operation.js';

const KEY_BYTES_SHOWN_MAX = 256;
const TOO_MUCH_WORK: Refusal = {
  reason: 'TOO_LARGE',
  message:
    "checking the request against the user's key patterns takes too much work: send fewer or shorter keys",
};

/** Each operation counts as the Redis command that does the same. */
const NEEDS: Readonly<Record<OperationKind, { readonly act: Act; readonly uses: number }>> = {
  // These never get here: they are invalid, or checked by their parts (shard-operations.ts).
  [OperationKind.none]: { act: ACTS.set, uses: KeyUse.both },
  [OperationKind.transaction]: { act: ACTS.set, uses: KeyUse.both },
  [OperationKind.scan]: { act: ACTS.scan, uses: KeyUse.both },
  [OperationKind.clear]: { act: ACTS.clear, uses: KeyUse.both },

  [OperationKind.get]: { act: ACTS.get, uses: KeyUse.read },
  [OperationKind.set]: { act: ACTS.set, uses: KeyUse.write },
  [OperationKind.compareAndSet]: { act: ACTS.set, uses: KeyUse.write },
  [OperationKind.delete]: { act: ACTS.delete, uses: KeyUse.write },
  [OperationKind.compareAndDelete]: { act: ACTS.delete, uses: KeyUse.write },
  [OperationKind.increment]: { act: ACTS.increment, uses: KeyUse.both },
  [OperationKind.touch]: { act: ACTS.touch, uses: KeyUse.write },
  [OperationKind.persist]: { act: ACTS.persist, uses: KeyUse.write },
};

export class OperationGuard {
  /** Why nothing is served any more; null while the login lasts. */
  ended: Refusal | null = null;
  /** Each open stream has a function here that ends it. */
  readonly streams = new Set<(refusal: Refusal) => void>();
  private readonly budget = new MatchBudget();

  constructor(
    private readonly access: AccessControl,
    readonly login: Login,
  ) {}

  /** The trace id of a valid `traceparent`, and else a new id. */
  correlationIdOf(traceParent: string): string {
    return this.access.correlationIds.of(traceParent);
  }

  /** Call this before the checks of a unary call, a watch or an operation of a stream. They share one work budget. */
  beginChecks(): void {
    this.budget.reset();
  }

  /** The login is over. */
  end(why: string, reason: ErrorReason = 'UNAUTHENTICATED'): void {
    this.ended = { reason, message: why };
    for (const endStream of [...this.streams]) endStream(this.ended);
  }

  /** Null: the operation may run, and was counted. Its key is in `bytes`. */
  admit(request: Correlated, op: KeyOperation, bytes: Uint8Array, nowMs: MonoMs): Refusal | null {
    const { kind, keyStart, keyEnd } = op;
    const refusal =
      this.ended !== null || !this.login.principal.isChecked
        ? this.ended
        : (this.check(request, op, bytes) ??
          this.charge(keyEnd - keyStart + op.valueEnd - op.valueStart, nowMs));
    if (refusal === null && (kind === OperationKind.delete || kind === OperationKind.compareAndDelete))
      this.access.deletions.addKey(this.login, ACTS.delete.name, bytes, keyStart, keyEnd, nowMs);
    return refusal;
  }

  /** The same for an act on all keys with this prefix. */
  admitPrefix(
    request: Correlated,
    act: Act,
    uses: number,
    prefix: Uint8Array,
    nowMs: MonoMs,
  ): Refusal | null {
    const refusal =
      this.ended ?? this.checkPrefix(request, act, uses, prefix) ?? this.charge(prefix.length, nowMs);
    if (refusal === null && act === ACTS.clear) this.access.deletions.addAllKeys(this.login, act.name, nowMs);
    return refusal;
  }

  /** Null: the user has the right. */
  check(request: Correlated, { kind, keyStart, keyEnd }: KeyOperation, bytes: Uint8Array): Refusal | null {
    const { isChecked, permissions } = this.login.principal;
    const { act, uses } = NEEDS[kind];
    if (!isChecked || permissions.allowsOnKey(act, uses, bytes, keyStart, keyEnd, this.budget)) return null;
    if (this.budget.isSpent) return TOO_MUCH_WORK;
    return this.deny(request, act, bytes.subarray(keyStart, keyEnd), 'this key');
  }

  /** For an act without keys. */
  checkAct(request: Correlated, act: Act): Refusal | null {
    const { isChecked, permissions } = this.login.principal;
    if (!isChecked || permissions.grantsFor(act).length > 0) return null;
    return this.deny(request, act, EMPTY_BYTES, 'this cluster');
  }

  checkPrefix(request: Correlated, act: Act, uses: number, prefix: Uint8Array): Refusal | null {
    const { isChecked, permissions } = this.login.principal;
    if (!isChecked) return null;
    const grants = permissions.grantsFor(act);
    if (grants.some((grant) => grant.allowsKeysLike(uses, prefix, 0, prefix.length))) return null;
    return this.deny(
      request,
      act,
      prefix,
      prefix.length === 0 ? 'all keys' : `all keys that begin with "${shown(prefix)}"`,
    );
  }

  /** Counts a request of so many bytes. Null: the user's quota allows it. */
  charge(bytes: number, nowMs: MonoMs): Refusal | null {
    const { principal } = this.login;
    const message = principal.isChecked ? principal.chargeRequest(bytes, nowMs) : '';
    if (message === '') return null;
    this.access.refusals.quota.inc();
    return { reason: 'QUOTA_EXCEEDED', message };
  }

  chargeReply(bytes: number): void {
    this.login.principal.chargeReply(bytes);
  }

  /** The event to `record` once the operation has its result; null if the audit trail doesn't want it. */
  sample(
    request: Correlated,
    { kind, keyStart, keyEnd }: KeyOperation,
    bytes: Uint8Array,
  ): AuditEvent | null {
    if (!this.isSampled(bytes, keyStart, keyEnd)) return null;
    return this.eventOf(request, NEEDS[kind].act, bytes.subarray(keyStart, keyEnd));
  }

  samplePrefix(request: Correlated, act: Act, prefix: Uint8Array): AuditEvent | null {
    return this.isSampled(prefix, 0, prefix.length, true) ? this.eventOf(request, act, prefix) : null;
  }

  sampleKey(request: Correlated, act: Act, key: Uint8Array): AuditEvent | null {
    return this.isSampled(key, 0, key.length) ? this.eventOf(request, act, key) : null;
  }

  eventOf(request: Correlated, act: Act, key: Uint8Array): AuditEvent {
    const { principal, client } = this.login;
    return {
      user: principal.name,
      client,
      act: act.name,
      details: [shown(key)],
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

  private deny(request: Correlated, act: Act, key: Uint8Array, what: string): Refusal {
    this.access.refusals.permission.inc();
    this.access.audit.record('access', this.eventOf(request, act, key), 'PERMISSION_DENIED');
    const message = `user ${this.login.principal.name} may not run '${act.name}' on ${what}`;
    return { reason: 'PERMISSION_DENIED', message };
  }
}

function shown(key: Uint8Array): string {
  return decodeUtf8(key, 0, Math.min(key.length, KEY_BYTES_SHOWN_MAX));
}
