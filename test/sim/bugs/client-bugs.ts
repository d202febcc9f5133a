/**
 * Deliberate bugs in the client path that prove that the checkers can detect them. Each sits between the simulated
 * clients and the SDK's engine, and breaks one of its guarantees.
 *
 * - `repeat_unknown_write`: a write that times out early or has an unknown outcome is resent, so it can apply twice.
 * - `deny_unknown_write`: a write with an unknown outcome is reported as rejected, although it may have been applied.
 * - `old_version`: a response sometimes has the previous version, which doesn't match the value that was read.
 * - `lost_reply`: a response is sometimes dropped, so the call never settles.
 */
import { Prng, QuorateError } from '../../../src/foundation/base/index.js';
import { RequestDispatcher, type ClientOperation, type OperationReply } from '../../../src/client/index.js';
import type { Clock } from '../../../src/foundation/ports/index.js';
import type { FaultKind } from '../faults/fault-plan.js';
import type { CreateEngine, SdkEngine } from '../clients/sdk-client.js';

export const CLIENT_BUGS = [
  'repeat_unknown_write',
  'deny_unknown_write',
  'old_version',
  'lost_reply',
] as const;
export type ClientBug = (typeof CLIENT_BUGS)[number];
/** The faults that trigger each bug. */
export const CLIENT_BUG_FAULTS: Readonly<Record<ClientBug, readonly FaultKind[]>> = {
  repeat_unknown_write: ['slow_disk', 'cut_client', 'bad_network'],
  deny_unknown_write: ['crash', 'bad_network'],
  old_version: ['crash'],
  lost_reply: ['crash'],
};

/** The probability of the bugs that need no trigger. */
const CHANCE = 0.02;
/** The fraction of a call's timeout that each attempt gets. */
const ATTEMPT_PART = 0.2;
/** A call with less time remaining isn't retried. */
const LEFT_MS_MIN = 20;

export function isClientBug(name: string): name is ClientBug {
  return (CLIENT_BUGS as readonly string[]).includes(name);
}

export function brokenEngine(bug: ClientBug): CreateEngine {
  return (ports, options) => {
    const prng = new Prng(ports.entropy.u32());
    return new BrokenEngine(new RequestDispatcher(ports, options), ports.clock, prng, bug);
  };
}

class BrokenEngine implements SdkEngine {
  private isClosed = false;
  /** The operation and handle that the engine sees. The handle changes with each retry. */
  private readonly known = new WeakMap<ClientOperation, { operation: ClientOperation; handle: number }>();

  constructor(
    private readonly inner: RequestDispatcher,
    private readonly clock: Clock,
    private readonly prng: Prng,
    private readonly bug: ClientBug,
  ) {}

  get pendingCount(): number {
    return this.inner.pendingCount;
  }

  start(onReady: () => void): void {
    this.inner.start(onReady);
  }

  cancel(_handle: number, operation: ClientOperation): { readonly wasSent: boolean } | null {
    const known = this.known.get(operation);
    return known === undefined ? null : this.inner.cancel(known.handle, known.operation);
  }

  close(): void {
    this.isClosed = true;
    this.inner.close();
  }

  submit(operation: ClientOperation, timeoutMs: number): number {
    return this.give(operation, timeoutMs, this.clock.monoMs() + timeoutMs);
  }

  private give(operation: ClientOperation, timeoutMs: number, deadlineMs: number): number {
    const broken = this.broken(operation, deadlineMs);
    const attemptMs = this.bug === 'repeat_unknown_write' ? timeoutMs * ATTEMPT_PART : timeoutMs;
    const handle = this.inner.submit(broken, attemptMs);
    this.known.set(operation, { operation: broken, handle });
    return handle;
  }

  private broken(operation: ClientOperation, deadlineMs: number): ClientOperation {
    return {
      ...operation,
      onReply: (reply) => {
        if (this.shows('lost_reply')) return;
        operation.onReply(this.shows('old_version') ? aged(reply) : reply);
      },
      onFailure: (error) => this.fail(operation, error, deadlineMs),
    };
  }

  private fail(operation: ClientOperation, error: QuorateError, deadlineMs: number): void {
    const leftMs = deadlineMs - this.clock.monoMs();
    const isUnknown = error.code === 'OUTCOME_UNKNOWN';
    const mayRepeat = this.bug === 'repeat_unknown_write' && leftMs > LEFT_MS_MIN && !this.isClosed;
    if (isUnknown && mayRepeat) {
      this.give(operation, leftMs, deadlineMs);
    } else if (isUnknown && this.bug === 'deny_unknown_write') {
      operation.onFailure(new QuorateError('UNAVAILABLE', error.message));
    } else operation.onFailure(error);
  }

  private shows(bug: ClientBug): boolean {
    return this.bug === bug && this.prng.chance(CHANCE);
  }
}

function aged(reply: OperationReply): OperationReply {
  return { ...copy(reply), version: Math.max(0, reply.version - 1) };
}

/** A response's fields are getters on a reader, so spreading the object would lose them. */
function copy(reply: OperationReply): OperationReply {
  const { found, applied, bytes, valueStart, valueEnd, version, number, ttlMs } = reply;
  return { found, applied, bytes, valueStart, valueEnd, version, number, ttlMs };
}
