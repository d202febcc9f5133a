/**
 * A node's audit trail: one JSON line per event, never containing a value or a secret.
 *
 * Administrative actions, access denials and data commands each have their own file, so that a flood of one kind can't
 * push out the others. A flood of denials is summarized. Commands never wait for the audit trail. Lines that overflow
 * the queue or can't be written are counted, and the next successful write reports how many were lost.
 */
import {
  encodeUtf8,
  equalBytes,
  shownKeyName,
  type Counter,
  type KeyVisibility,
  type MetricsRegistry,
  type MonoMs,
} from '../../foundation/base/index.js';
import type { AuditFileName, AuditFiles, AuditLine, Clock, Logger } from '../../foundation/ports/index.js';
import { splitAddress, type AuditRule, type NodeSettings } from '../../foundation/settings/index.js';
import type { Client } from './principal.js';

/** The maximum number of queued lines per file. */
const WAITING_MAX = 4096;
/** The maximum total length of the details in one line, in characters. */
export const ADMIN_DETAILS_LENGTH_MAX = 8192;
const DETAILS_LENGTH_MAX: Readonly<Record<AuditFileName, number>> = {
  admin: ADMIN_DETAILS_LENGTH_MAX,
  access: 256,
  data: 2048,
};
/** How many denials are recorded individually for each host in each period. */
const REJECTIONS_OF_HOST_MAX = 20;
const PERIOD_MS = 10_000;
const HOSTS_MAX = 1024;
const WARN_EVERY_MS = 60_000;

export interface AuditEvent {
  /** Empty if the client isn't a known user. */
  readonly user: string;
  readonly client: Pick<Client, 'protocol' | 'address'>;
  readonly action: string;
  /** Keys, or the arguments of an administrative action. */
  readonly details: readonly string[];
  /** True if the details are keys. */
  readonly hasKeys?: true;
  /** Absent for logins and logouts, which belong to a connection rather than a request. */
  readonly correlationId?: string;
}

export interface AuditDeps {
  readonly auditFiles: AuditFiles;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly metrics: MetricsRegistry;
}

/** The trail has whole key names only if it is in files of its own, and the node doesn't encrypt the keys themselves. */
export function auditedKeysOf({ encryption, storage, audit, logKeys }: NodeSettings): KeyVisibility {
  const isEncrypted = encryption.keyFile !== '' || encryption.keyCommand !== '';
  return isEncrypted || (storage === 'memory' && audit.directory === '') ? logKeys : 'show';
}

interface CountingRule {
  readonly rule: AuditRule;
  readonly prefix: Uint8Array;
  seen: number;
}

export class AuditTrail {
  private readonly writers: Readonly<Record<AuditFileName, Writer>>;
  private rules: readonly CountingRule[] = [];
  /** The number of denials in this period, by host. */
  private readonly rejections = new Map<string, number>();
  private periodEndMs: MonoMs = 0;

  constructor(
    private readonly deps: AuditDeps,
    private readonly keys: KeyVisibility = 'show',
  ) {
    this.writers = {
      admin: new Writer('admin', deps),
      access: new Writer('access', deps),
      data: new Writer('data', deps),
    };
  }

  /** Sets which data commands are recorded. */
  setRules(rules: readonly AuditRule[]): void {
    this.rules = rules.map((rule) => ({ rule, prefix: encodeUtf8(rule.prefix), seen: 0 }));
  }

  get hasRules(): boolean {
    return this.rules.length > 0;
  }

  hasRuleFor(user: string): boolean {
    return this.rules.some(({ rule }) => rule.user === '' || rule.user === user);
  }

  /**
   * Whether to record this access to a key. `bytes` holds the key, or is null for a command that can touch any key.
   * With `isPrefix`, `bytes` holds a prefix, and the command covers all keys that start with it. A command on `user:`
   * then also matches an audit rule for `user:admin:`.
   */
  samples(user: string, bytes: Uint8Array | null, start = 0, end = 0, isPrefix = false): boolean {
    for (const counting of this.rules) {
      const { rule } = counting;
      const prefix = isPrefix ? counting.prefix.subarray(0, end - start) : counting.prefix;
      if (rule.user !== '' && rule.user !== user) continue;
      if (bytes !== null && !equalBytes(bytes, prefix, start, Math.min(end, start + prefix.length))) continue;
      if (counting.seen++ % rule.oneIn === 0) return true;
    }
    return false;
  }

  /** `result` is `ok` or an error code. */
  record(
    file: AuditFileName,
    { user, client, action, details, hasKeys, correlationId }: AuditEvent,
    result: string,
  ): void {
    if (file === 'access' && this.countRejection(client.address) > REJECTIONS_OF_HOST_MAX) return;
    const redacted = hasKeys ? details.map((key) => shownKeyName(key, this.keys)) : details;
    const shown = shorten(redacted, DETAILS_LENGTH_MAX[file]);
    const fields = {
      user,
      from: client.address,
      protocol: client.protocol,
      action,
      details: shown,
      result,
      ...(correlationId !== undefined && { correlationId }),
    };
    this.writers[file].add({ wallMs: this.deps.clock.wallMs(), fields });
  }

  /** Calls `done` once all queued lines are written. */
  flush(done: () => void): void {
    const { admin, access, data } = this.writers;
    this.sumUpRejections();
    admin.flush(() => access.flush(() => data.flush(done)));
  }

  poll(nowMs: MonoMs): void {
    if (nowMs >= this.periodEndMs) this.sumUpRejections();
  }

  /** Counts a denial, and returns the host's total for this period. */
  private countRejection(address: string): number {
    const { rejections } = this;
    const nowMs = this.deps.clock.monoMs();
    this.poll(nowMs);
    if (rejections.size === 0) this.periodEndMs = nowMs + PERIOD_MS;
    const host = rejections.size < HOSTS_MAX ? splitAddress(address).host : 'others';
    const count = (rejections.get(host) ?? 0) + 1;
    rejections.set(host, count);
    return count;
  }

  private sumUpRejections(): void {
    for (const [from, all] of this.rejections) {
      const fields = { from, action: 'more', count: all - REJECTIONS_OF_HOST_MAX };
      if (fields.count > 0) this.writers.access.add({ wallMs: this.deps.clock.wallMs(), fields });
    }
    this.rejections.clear();
  }
}

/** Truncates the details to fit. Also replaces control characters, which JSON escaping would make six times as long. */
function shorten(details: readonly string[], lengthMax: number): string[] {
  const shown: string[] = [];
  let room = lengthMax;
  for (const detail of details) {
    shown.push(detail.slice(0, room).replace(/\p{Cc}/gu, '?'));
    room -= detail.length + 1;
    if (room < 0) return [...shown, '(and more)'];
  }
  return shown;
}

class Writer {
  private waiting: AuditLine[] = [];
  private isWriting = false;
  /** The number of lost lines that haven't been reported in the file yet. */
  private unreportedCount = 0;
  private warnedMs = -Infinity;
  private readonly onIdle: (() => void)[] = [];
  private readonly lost: Counter;

  constructor(
    private readonly file: AuditFileName,
    private readonly deps: AuditDeps,
  ) {
    this.lost = deps.metrics.counter('audit_lost_total', 'Audit trail lines that were lost', { file });
  }

  add(line: AuditLine): void {
    if (this.waiting.length >= WAITING_MAX)
      return this.lose(1, 'events arrive faster than the disk can write them');
    this.waiting.push(line);
    if (!this.isWriting) this.write();
  }

  flush(done: () => void): void {
    if (this.isWriting) this.onIdle.push(done);
    else done();
  }

  private write(): void {
    const { waiting, unreportedCount, deps } = this;
    const loss = { wallMs: deps.clock.wallMs(), fields: { action: 'lost', count: unreportedCount } };
    this.waiting = [];
    this.isWriting = true;
    deps.auditFiles.append(this.file, unreportedCount > 0 ? [...waiting, loss] : waiting, (error) => {
      this.isWriting = false;
      if (error === null) this.unreportedCount -= unreportedCount;
      else this.lose(waiting.length, error.message);
      if (this.waiting.length > 0) this.write();
      else for (const done of this.onIdle.splice(0)) done();
    });
  }

  private lose(count: number, why: string): void {
    this.unreportedCount += count;
    this.lost.inc(count);
    const nowMs = this.deps.clock.monoMs();
    if (nowMs - this.warnedMs < WARN_EVERY_MS) return;
    this.warnedMs = nowMs;
    this.deps.logger.error('the audit trail is losing lines', { file: this.file, why });
  }
}
