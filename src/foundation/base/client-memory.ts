/**
 * One memory budget for everything that a node holds for its clients (docs/design/requests.md#client-memory).
 *
 * Each consumer, such as a connection, reports its size to an account. While the total is above the limit, the front
 * ends apply backpressure. If that doesn't help, the largest consumers are evicted, except for those whose clients are
 * still reading.
 *
 * Not counted are queued pub/sub deliveries, a read's result while it is built, and the long strings that a node puts
 * together from slices, of which there are at most four for each other node.
 */
import { ALLOCATIONS } from './allocations.js';
import type { InputBudget } from './input-budget.js';

/** How often consumers are checked while the budget is exceeded, or something is waiting for memory. */
const CHECK_MS = 50;
/** The grace period of a client that is owed only replies to reads. */
export const READ_GRACE_MS = 1000;
/** The grace period of a client that is owed the reply to a write, which may be the only copy of its data. */
export const WRITE_GRACE_MS = 10_000;
/**
 * Consumers that could be evicted may always keep this fraction of the limit. Otherwise one large reply, whose client is
 * reading it, would get every subscriber evicted.
 */
const SPARED_SHARE = 1 / 4;
/**
 * A reply of any size is admitted while the total is below this fraction of the limit. The largest consumer causes
 * backpressure only with this fraction, so that one slow reader of a large reply doesn't hold up all other clients.
 */
const ANY_SIZE_SHARE = 1 / 2;
/** A shorter result is admitted even if the memory is full. */
const CHECKED_RESULT_BYTES_MIN = 64 * 1024;
/** Growth by this fraction of the limit starts an eviction without waiting for the next check. */
const GROWTH_SHARE = 1 / 16;

export interface MemoryConsumer {
  /** Any number that changes whenever the client reads something. */
  readonly readProgress: number;
  /**
   * How long the client may read nothing while memory is short. It is 0 if backpressure can't limit the memory, as with
   * a subscriber's messages, and Infinity if the client isn't the reason that the memory is held.
   */
  readonly graceMs: number;
  /** Frees the memory, usually by closing the connection. */
  evict(): void;
}

/** One consumer's share of the budget. Set it to 0 when the consumer is closed. */
export class MemoryAccount {
  bytes = 0;
  /** Maintained by `ClientMemory`. */
  isListed = false;
  lastProgress = -1;
  stalledMs = 0;

  constructor(
    private readonly memory: ClientMemory,
    readonly consumer: MemoryConsumer,
  ) {}

  /** With `mayEvict`, this may evict any consumer, including this one. */
  set(bytes: number, mayEvict = true): void {
    const addedBytes = bytes - this.bytes;
    if (addedBytes === 0) return;
    this.bytes = bytes;
    this.memory.onChanged(this, addedBytes, mayEvict);
  }

  close(): void {
    this.set(0);
    this.memory.onClosed(this);
  }
}

export class ClientMemory {
  /** The number of consumers that were evicted. */
  evictedCount = 0;
  limitBytes: number;
  /** The probable size of the values that Redis clients are reading. Their windows maintain it. */
  expectedBytes = 0;
  private accountedBytes = 0;
  private readonly accounts = new Set<MemoryAccount>();
  /** The largest account, as of the last check or the last growth of an account. */
  private largest: MemoryAccount | null = null;
  /** The callbacks of replies that are waiting for memory, and their sizes. */
  private waiting = new Map<() => void, number>();
  /** The total after the last eviction. */
  private checkedBytes = 0;
  private isChecking = false;
  private isEvicting = false;

  /**
   * @param reservedBytes The limit while the node's data uses all of `memory.max`. Infinity if there is no limit.
   * @param input Incomplete commands, open transactions and watched keys. It limits them itself.
   */
  constructor(
    readonly reservedBytes: number,
    private readonly input: InputBudget,
    private readonly after: (ms: number, run: () => void) => void,
  ) {
    this.limitBytes = reservedBytes;
  }

  get bytes(): number {
    return this.accountedBytes + this.input.bytesWithinLimit;
  }

  /** Whether the front ends must apply backpressure. */
  get isFull(): boolean {
    return this.isExceeded && this.pressureBytes > this.limitBytes;
  }

  private get isExceeded(): boolean {
    return this.bytes > this.limitBytes;
  }

  private get pressureBytes(): number {
    return this.bytes - Math.max(0, (this.largest?.bytes ?? 0) - this.limitBytes * ANY_SIZE_SHARE);
  }

  account(consumer: MemoryConsumer): MemoryAccount {
    return new MemoryAccount(this, consumer);
  }

  /**
   * Lends memory that the node's data doesn't use. `unusedBytes` is the free part of `memory.max`. Old versions of
   * collections, of which there are `oldVersionBytes`, may use all of it. Buffers may use only half of the rest, because
   * they leave garbage.
   */
  lend(unusedBytes: number, oldVersionBytes: number): void {
    this.limitBytes = this.limitWith(unusedBytes, oldVersionBytes);
    if (this.isExceeded) this.checkSoon();
  }

  /** The limit that `lend` would set. */
  limitWith(unusedBytes: number, oldVersionBytes: number): number {
    return this.reservedBytes + (unusedBytes + Math.min(unusedBytes, oldVersionBytes)) / 2;
  }

  /** Whether a reply of this size may be buffered now. */
  hasRoomFor(bytes: number): boolean {
    return this.pressureBytes + bytes <= this.limitBytes || this.bytes <= this.limitBytes * ANY_SIZE_SHARE;
  }

  /** Like `hasRoomFor`, but the limit is strict, even for the largest consumer. */
  hasUnused(bytes: number): boolean {
    return !ALLOCATIONS.isShort && this.bytes + bytes <= this.limitBytes;
  }

  /** Like `hasRoomFor`, but true for a short result, unless the process is near its memory limit. */
  admits(bytes: number): boolean {
    if (ALLOCATIONS.isShort) return false;
    return bytes < CHECKED_RESULT_BYTES_MIN || this.hasRoomFor(bytes);
  }

  /**
   * Whether a client that already expects `ownBytes` may begin another read. Otherwise thousands of clients could each have
   * a whole pipeline read, only for the results to be dropped, and other clients' reads would wait behind all of them.
   */
  mayExpectMore(ownBytes: number): boolean {
    return ownBytes < CHECKED_RESULT_BYTES_MIN || this.pressureBytes + this.expectedBytes <= this.limitBytes;
  }

  /** Makes room for a reply, and calls `retry` once, when it is worth asking `hasRoomFor` again. */
  waitForRoom(bytes: number, retry: () => void): void {
    this.waiting.set(retry, bytes);
    this.checkSoon();
  }

  /** For `MemoryAccount`. */
  onChanged(account: MemoryAccount, addedBytes: number, mayEvict: boolean): void {
    this.accountedBytes += addedBytes;
    if (addedBytes < 0) return;
    if (!account.isListed) this.accounts.add(account);
    account.isListed = true;
    if (account.bytes > (this.largest?.bytes ?? 0)) this.largest = account;
    if (!this.isExceeded) return;
    this.checkSoon();
    if (mayEvict && this.bytes > this.checkedBytes + this.limitBytes * GROWTH_SHARE) this.evict(0);
  }

  /** For `MemoryAccount`. */
  onClosed(account: MemoryAccount): void {
    this.accounts.delete(account);
    if (this.largest === account) this.largest = null;
    account.isListed = false;
  }

  private checkSoon(): void {
    if (this.isChecking) return;
    this.isChecking = true;
    this.after(CHECK_MS, () => this.check());
  }

  private check(): void {
    const { waiting } = this;
    this.isChecking = false;
    this.waiting = new Map();
    let wantedBytes = 0;
    for (const bytes of waiting.values()) wantedBytes = Math.max(wantedBytes, bytes);
    for (const account of this.accounts) {
      account.stalledMs += CHECK_MS;
      if (account.bytes > (this.largest?.bytes ?? 0)) this.largest = account;
    }
    this.evict(wantedBytes);
    for (const retry of waiting.keys()) retry();
    if (this.isExceeded) this.checkSoon();
    else this.checkedBytes = 0;
  }

  /** Evicts the largest consumers whose grace periods have ended, until there is room for `wantedBytes` more. */
  private evict(wantedBytes: number): void {
    if (this.isEvicting) return;
    this.isEvicting = true;
    const candidates = [...this.accounts].filter(mayBeEvicted).sort((a, b) => b.bytes - a.bytes);
    let candidateBytes = candidates.reduce((sum, { bytes }) => sum + bytes, 0);
    let excessBytes = this.bytes + wantedBytes - this.limitBytes;
    for (const { bytes, consumer } of candidates) {
      if (excessBytes <= 0 || candidateBytes <= this.limitBytes * SPARED_SHARE) break;
      excessBytes -= bytes;
      candidateBytes -= bytes;
      this.evictedCount++;
      consumer.evict();
    }
    this.checkedBytes = this.bytes;
    this.isEvicting = false;
  }
}

function mayBeEvicted(account: MemoryAccount): boolean {
  const { readProgress, graceMs } = account.consumer;
  if (readProgress !== account.lastProgress || account.bytes === 0) account.stalledMs = 0;
  account.lastProgress = readProgress;
  return account.bytes > 0 && account.stalledMs >= graceMs;
}
