/** A user's runtime state on one node, and the logins of that user's connections. */
import { ownerOf } from '../../shard/protocol/index.js';
import { count } from '../../foundation/base/index.js';
import type { MonoMs } from '../../foundation/base/index.js';
import type { Permissions } from '../../shard/kv/acl/index.js';
import type { User } from './user-table.js';

/** A client's connection to any listener. */
export interface Client {
  readonly protocol: 'resp' | 'grpc' | 'http';
  readonly address: string;
  /** The name that a gRPC client chose for itself, if any. */
  readonly name?: string | undefined;
  /** The subject of the client's verified certificate, or empty if it has none. */
  readonly subject: string;
  /** When the client logged in. Not set for Redis clients, whose connections track this themselves. */
  readonly sinceMs?: MonoMs;
  /** Set if the client is the node itself. */
  readonly isOwn?: true;
  /** Called when the user's permissions have changed. */
  onPermissionsChanged?(): void;
  /** Called when the login is revoked. No more requests may be served under it. */
  onLoginEnded?(why: string): void;
}

/** The credential that a client presented. A login stays valid as long as the user still accepts this credential. */
export interface Proof {
  /**
   * `changing` means that the client is changing its own user, and `removed` that it has removed all of that user's
   * passwords (see `AccessControl.beginOwnChange`). `node` is an embedded node's password.
   */
  readonly kind: 'none' | 'node' | 'password' | 'changing' | 'removed' | 'token' | 'certificate' | 'recovery';
  /** The stored hash, or the certificate's subject. */
  readonly value: string;
}

export interface Login {
  readonly principal: Principal;
  readonly client: Client;
  proof: Proof;
}

export class Principal {
  user!: User;
  permissions!: Permissions;
  /** Whether each command must be checked against permissions, quotas or audit rules. */
  isChecked = false;
  readonly logins = new Set<Login>();
  private readonly requests = new TokenBucket();
  private readonly bytes = new TokenBucket();
  private tooManyRequests = '';
  private tooManyBytes = '';

  /** Whose quota the user's sessions count against. */
  readonly owner: number;

  constructor(readonly name: string) {
    this.owner = ownerOf(name);
  }

  update(user: User, permissions: Permissions, isAudited: boolean): void {
    const { requestsPerSecondMax, bytesPerSecondMax } = user;
    this.user = user;
    this.permissions = permissions;
    this.requests.setRate(requestsPerSecondMax);
    this.bytes.setRate(bytesPerSecondMax);
    this.tooManyRequests = this.quotaText(`${count(requestsPerSecondMax, 'request')} per second`);
    this.tooManyBytes = this.quotaText(`${bytesPerSecondMax} bytes per second`);
    this.isChecked =
      isAudited || !permissions.allowsEverything || requestsPerSecondMax + bytesPerSecondMax > 0;
  }

  /**
   * Charges a request of this size to the quotas and returns ''. If a quota is exhausted, charges nothing and returns
   * the reason, unless `mayOverdraw` is set.
   */
  chargeRequest(bytes: number, nowMs: MonoMs, mayOverdraw = false): string {
    if (this.requests.isEmpty(nowMs) && !mayOverdraw) return this.tooManyRequests;
    if (this.bytes.isEmpty(nowMs) && !mayOverdraw) return this.tooManyBytes;
    this.requests.take(1);
    this.bytes.take(bytes);
    return '';
  }

  chargeReply(bytes: number): void {
    this.bytes.take(bytes);
  }

  /** Why the user can't open another connection, or '' if they can. */
  connectionRejection(): string {
    const { connectionsMax } = this.user;
    const hasRoom = connectionsMax === 0 || this.logins.size < connectionsMax;
    return hasRoom ? '' : this.quotaText(`${count(connectionsMax, 'connection')}`);
  }

  private quotaText(quota: string): string {
    return `user ${this.name} has reached the quota of ${quota} on this node`;
  }
}

/**
 * A token bucket whose capacity is `burstSeconds` (default 1) times its rate. It can be overdrawn, because a reply's
 * size is known only afterward and a request can be larger than the bucket. An overdrawn bucket stays empty for longer.
 */
export class TokenBucket {
  private perSecond = 0;
  private tokens = 0;
  private filledMs: MonoMs = 0;

  constructor(private readonly burstSeconds = 1) {}

  /** 0 means no limit. Changing the rate refills the bucket. */
  setRate(perSecond: number): void {
    if (perSecond === this.perSecond) return;
    this.perSecond = perSecond;
    this.tokens = perSecond * this.burstSeconds;
  }

  isEmpty(nowMs: MonoMs): boolean {
    const { perSecond } = this;
    if (perSecond === 0) return false;
    if (nowMs > this.filledMs) {
      const added = ((nowMs - this.filledMs) * perSecond) / 1000;
      this.tokens = Math.min(perSecond * this.burstSeconds, this.tokens + added);
      this.filledMs = nowMs;
    }
    return this.tokens < 1;
  }

  take(count: number): void {
    if (this.perSecond !== 0) this.tokens -= count;
  }
}
