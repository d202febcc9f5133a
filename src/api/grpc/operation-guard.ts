/** Checks the operations of one login of a gRPC client: rights, then quotas. It also records them in the audit trail. */
import { ACTS, KeyUse, type AccessControl, type Act, type AuditEvent, type Login } from '../access/index.js';
import { decodeUtf8, type ErrorReason, type MonoMs } from '../../base/index.js';
import { OperationKind } from '../../codec/cache/index.js';
import type { OperationFields, Refusal } from './operation.js';

const KEY_BYTES_SHOWN_MAX = 256;

/** Each operation counts as the Redis command that does the same. */
const NEEDS: Readonly<Record<OperationKind, { readonly act: Act; readonly uses: number }>> = {
  // Refused as invalid before it gets here.
  [OperationKind.none]: { act: ACTS.set, uses: KeyUse.both },
  [OperationKind.get]: { act: ACTS.get, uses: KeyUse.read },
  [OperationKind.set]: { act: ACTS.set, uses: KeyUse.write },
  [OperationKind.compareAndSet]: { act: ACTS.set, uses: KeyUse.write },
  [OperationKind.delete]: { act: ACTS.delete, uses: KeyUse.write },
  [OperationKind.compareAndDelete]: { act: ACTS.delete, uses: KeyUse.write },
  [OperationKind.increment]: { act: ACTS.increment, uses: KeyUse.both },
  [OperationKind.touch]: { act: ACTS.touch, uses: KeyUse.write },
  [OperationKind.persist]: { act: ACTS.persist, uses: KeyUse.write },
};

/** The key is in the bytes that are given beside it. */
type KeyOperation = Pick<OperationFields, 'kind' | 'keyStart' | 'keyEnd' | 'valueStart' | 'valueEnd'>;

export class OperationGuard {
  /** Why nothing is served any more; null while the login lasts. */
  ended: Refusal | null = null;
  /** Each open stream has a function here that ends it. */
  readonly streams = new Set<(refusal: Refusal) => void>();

  constructor(
    private readonly access: AccessControl,
    readonly login: Login,
  ) {}

  /** The login is over. */
  end(why: string): void {
    this.ended = { reason: 'UNAUTHENTICATED', message: why };
    for (const endStream of [...this.streams]) endStream(this.ended);
  }

  /** Null: the operation may run, and was counted. */
  admit(op: KeyOperation, bytes: Uint8Array, nowMs: MonoMs): Refusal | null {
    const { principal } = this.login;
    if (this.ended !== null || !principal.isChecked) return this.ended;
    const { act, uses } = NEEDS[op.kind];
    if (!principal.permissions.allowsOnKey(act, uses, bytes, op.keyStart, op.keyEnd)) {
      this.access.refusals.permission.inc();
      this.access.audit.record('access', this.eventOf(op, bytes), 'PERMISSION_DENIED');
      return {
        reason: 'PERMISSION_DENIED',
        message: `user ${principal.name} may not run '${act.name}' on this key`,
      };
    }
    const message = principal.chargeRequest(op.keyEnd - op.keyStart + op.valueEnd - op.valueStart, nowMs);
    if (message === '') return null;
    this.access.refusals.quota.inc();
    return { reason: 'QUOTA_EXCEEDED', message };
  }

  chargeReply(bytes: number): void {
    this.login.principal.chargeReply(bytes);
  }

  /** The event to `record` once the operation has its result; null if the audit trail doesn't want it. */
  sample(op: KeyOperation, bytes: Uint8Array): AuditEvent | null {
    const { name, isChecked } = this.login.principal;
    return isChecked && this.access.audit.samples(name, bytes, op.keyStart, op.keyEnd)
      ? this.eventOf(op, bytes)
      : null;
  }

  record(event: AuditEvent | null, failure: ErrorReason | null): void {
    if (event !== null) this.access.audit.record('data', event, failure ?? 'ok');
  }

  private eventOf({ kind, keyStart, keyEnd }: KeyOperation, bytes: Uint8Array): AuditEvent {
    const { principal, client } = this.login;
    const key = decodeUtf8(bytes, keyStart, Math.min(keyEnd, keyStart + KEY_BYTES_SHOWN_MAX));
    return { user: principal.name, client, act: NEEDS[kind].act.name, details: [key] };
  }
}
