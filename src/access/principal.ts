/** A user as one node knows it while it runs, and the logins of that user's connections. */
import type { MonoMs } from '../base/index.js';
import type { Permissions } from '../kv/acl/index.js';
import type { User } from './user-table.js';

/** A client's connection to any listener. */
export interface Client {
  readonly protocol: 'resp' | 'grpc' | 'http';
  readonly address: string;
  /** The name that a gRPC client chose for itself, if any. */
  readonly name?: string | undefined;
  /** The subject of its verified certificate; empty without one. */
  readonly subject: string;
  /** When it logged in. Redis clients don't say, since their connections know. */
  readonly sinceMs?: MonoMs;
  /** The user has other rights now. */
  onRightsChanged?(): void;
  /** The login is over, and nothing more may be served under it. */
  onLoginEnded?(why: string): void;
}

/** What a client has shown. A login lasts as long as the user accepts that. */
export interface Proof {
  readonly kind: 'none' | 'password' | 'token' | 'certificate' | 'recovery';
  /** The stored hash, or the subject. */
  readonly value: string;
}

export interface Login {
  readonly principal: Principal;
  readonly client: Client;
  readonly proof: Proof;
}

export class Principal {
  user!: User;
  permissions!: Permissions;
  /** Whether single commands need a look: for rules, quotas or the audit trail. */
  isChecked = false;
  readonly logins = new Set<Login>();
  private readonly requests = new TokenBucket();
  private readonly bytes = new TokenBucket();
  private tooManyRequests = '';
  private tooManyBytes = '';

  constructor(readonly name: string) {}

  update(user: User, permissions: Permissions, isAudited: boolean): void {
    const { requestsPerSecondMax, bytesPerSecondMax } = user;
    this.user = user;
    this.permissions = permissions;
    this.requests.setRate(requestsPerSecondMax);
    this.bytes.setRate(bytesPerSecondMax);
    this.tooManyRequests = this.quotaText(`${requestsPerSecondMax} requests a second`);
    this.tooManyBytes = this.quotaText(`${bytesPerSecondMax} bytes a second`);
    this.isChecked =
      isAudited || !permissions.allowsEverything || requestsPerSecondMax + bytesPerSecondMax > 0;
  }

  /** Counts a request of this size. Returns '', or why the request is refused; then it doesn't count. */
  chargeRequest(bytes: number, nowMs: MonoMs): string {
    if (this.requests.isEmpty(nowMs)) return this.tooManyRequests;
    if (this.bytes.isEmpty(nowMs)) return this.tooManyBytes;
    this.requests.take(1);
    this.bytes.take(bytes);
    return '';
  }

  chargeReply(bytes: number): void {
    this.bytes.take(bytes);
  }

  /** Why the user may not have another connection; '' if it may. */
  refusalOfConnection(): string {
    const { connectionsMax } = this.user;
    const hasRoom = connectionsMax === 0 || this.logins.size < connectionsMax;
    return hasRoom ? '' : this.quotaText(`${connectionsMax} connections`);
  }

  private quotaText(quota: string): string {
    return `user ${this.name} has used up its quota of ${quota} at this node`;
  }
}

/**
 * A token bucket that holds what one second brings, or `burstSeconds`. It may be overdrawn, since the size of a reply is known only afterwards, and
 * a request may be larger than the bucket. Then it is empty for longer.
 */
export class TokenBucket {
  private perSecond = 0;
  private tokens = 0;
  private filledMs: MonoMs = 0;

  constructor(private readonly burstSeconds = 1) {}

  /** 0: no limit. With another rate the bucket is full. */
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
