/** Fake login and audit ports, for tests without a real node. */
import { CorrelationIds, encodeUtf8, type MetricsRegistry } from '../../src/foundation/base/index.js';
import { AccessControl, AuditTrail } from '../../src/server/access/index.js';
import { passwordHasher } from '../../src/adapters/hashes.js';
import type {
  AuditFileName,
  AuditFiles,
  AuditLine,
  CacheHandler,
  Caller,
  Clock,
  ControlHandler,
  Done,
  PasswordHasher,
  RpcHandlers,
  Timers,
} from '../../src/foundation/ports/index.js';
import { silentLogger } from './silent-logger.js';

export const SCRYPT_MS = 80;

/** A fake scrypt that takes only simulated time. */
export class FakeHasher implements PasswordHasher {
  scryptCount = 0;

  constructor(private readonly timers: Timers) {}

  sha256(bytes: Uint8Array): string {
    return passwordHasher.sha256(bytes);
  }

  scrypt(text: string, salt: string, _cost: number, done: (hash: string) => void): void {
    this.scryptCount++;
    this.timers.after(SCRYPT_MS, () => done(this.sha256(encodeUtf8(`scrypt ${salt} ${text}`))));
  }
}

export class MemoryAuditFiles implements AuditFiles {
  readonly lines: Record<AuditFileName, AuditLine['fields'][]> = { admin: [], access: [], data: [] };
  /** If set, every write fails with this error. */
  error: Error | null = null;

  append(file: AuditFileName, lines: readonly AuditLine[], done: Done): void {
    if (this.error === null) this.lines[file].push(...lines.map(({ fields }) => fields));
    done(this.error);
  }
}

/** There are no users until `setTable` is called. */
export function createAccess(
  time: Clock & Timers,
  metrics: MetricsRegistry,
  auditFiles: AuditFiles,
  isInsecure = true,
): AccessControl {
  const ports = {
    clock: time,
    timers: time,
    metrics,
    auditFiles,
    logger: silentLogger,
    passwords: new FakeHasher(time),
  };
  return new AccessControl(
    { ...ports, audit: new AuditTrail(ports), correlationIds: new CorrelationIds('0123456789abcdef') },
    { isInsecure, isRecovery: false },
  );
}

/** Handlers for a gRPC listener that requires no login. */
export function withoutLogins(control: ControlHandler, cache: CacheHandler, isReady: boolean): RpcHandlers {
  return {
    logIn: (_caller, _authorization, done) => done({ rejection: null, control, cache }),
    needsLogin: () => false,
    ready: () => isReady,
    alive: () => true,
  };
}

export class FakeCaller implements Caller {
  readonly subject = '';
  private listener: (() => void) | null = null;

  constructor(readonly address: string) {}

  onClose(listener: () => void): void {
    this.listener = listener;
  }

  close(): void {
    this.listener?.();
  }
}
