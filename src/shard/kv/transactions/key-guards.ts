/**
 * The checks that a request in a cross-shard transaction runs before it uses a key (`PartScope.guard`). A *part*
 * is the share of the transaction that one shard runs. Each part runs twice: once when it is prepared, and again after
 * the commit.
 */
import { copyBytes, EMPTY_BYTES } from '../../../foundation/base/index.js';
import { WrongShardError, type CommandContext } from '../commands/command-context.js';
import type { KeyGuard } from '../commands/context-scopes.js';
import { KvError, Rejection } from '../../protocol/index.js';
import type { ShardState } from '../state/shard-state.js';
import { nextExpiryMsOf } from '../../store/index.js';
import type { PreparedPart } from '../state/shard-transactions.js';
import { LOCK_CONFLICT, LOCKED_KEY_NAME_BYTES_MAX, lockOf } from '../lock-table.js';

/** A transaction may lock this many keys in one shard. */
const LOCKS_MAX = 256 * 1024;
const KEY_NAMES_MAX = 4;
/** The cost of acquiring and releasing a lock. */
const LOCK_STEPS = 30;

export const TOO_LARGE_ACROSS_SHARDS = new Rejection(KvError.tooLargeAcrossShards);

/** Collects the locks that a part needs, and throws `LOCK_CONFLICT` if another transaction holds any of them. */
export class LockCollector implements KeyGuard {
  readonly locks: Set<number>;
  readonly keyNames: Uint8Array[];
  isWholeShard: boolean;

  constructor(
    protected readonly state: ShardState,
    private readonly isRead: boolean,
    /** The part that this transaction has already prepared in this shard, with its locks, or null. */
    private readonly earlier: PreparedPart | null,
  ) {
    this.locks = new Set(earlier?.locks);
    this.keyNames = [...(earlier?.keyNames ?? [])];
    this.isWholeShard = earlier?.isWholeShard ?? false;
  }

  onKey(bytes: Uint8Array, start: number, end: number): void {
    const { state, locks, keyNames } = this;
    const lock = lockOf(state.hash(bytes, start, end));
    if (this.isWholeShard || locks.has(lock)) return;
    if (state.transactions.locks.blocksKey(lock, this.isRead)) throw LOCK_CONFLICT;
    if (locks.size === LOCKS_MAX) throw TOO_LARGE_ACROSS_SHARDS;
    state.work.spend(LOCK_STEPS);
    locks.add(lock);
    // Copy the name, because a script reuses one buffer for all its commands. A view into that buffer would be
    // overwritten, and could end up with different bytes on different replicas.
    if (keyNames.length < KEY_NAMES_MAX)
      keyNames.push(copyBytes(bytes, start, Math.min(end, start + LOCKED_KEY_NAME_BYTES_MAX)));
  }

  onWholeShard(): void {
    if (this.state.transactions.locks.blocksWholeShard(this.isRead, this.earlier)) throw LOCK_CONFLICT;
    this.isWholeShard = true;
  }
}

/**
 * The guard for a read that takes no locks. It also records the earliest expiry time of the keys that are read. That
 * time is needed to validate the read later: the change feed shows whether a key was written, but has no event for the
 * moment when a key or a hash field expires.
 */
export class ReadCollector extends LockCollector {
  untilMs = Number.MAX_SAFE_INTEGER;

  constructor(state: ShardState) {
    super(state, true, null);
  }

  override onKey(bytes: Uint8Array, start: number, end: number): void {
    const { state } = this;
    super.onKey(bytes, start, end);
    if (!state.findStored(state.database, state.hash(bytes, start, end), bytes, start, end)) return;
    const expiryMs = nextExpiryMsOf(state.found, state.timestampMs);
    if (expiryMs > state.timestampMs) this.untilMs = Math.min(this.untilMs, expiryMs);
  }
}

/**
 * The guard for the second run of a committed part. If the part's locks don't cover a key, that key belonged to another
 * shard during the first run. The second run must also treat it as another shard's key, even if this shard has since
 * taken it over.
 */
export class CommittedKeys implements KeyGuard {
  private readonly locks: ReadonlySet<number>;

  constructor(
    private readonly c: CommandContext,
    private readonly prepared: PreparedPart,
  ) {
    this.locks = new Set(prepared.locks);
  }

  onKey(bytes: Uint8Array, start: number, end: number): void {
    if (!this.prepared.isWholeShard && !this.locks.has(lockOf(this.c.hash(bytes, start, end))))
      throw new WrongShardError(bytes.subarray(start, end));
  }

  onWholeShard(): void {
    if (!this.prepared.isWholeShard) throw new WrongShardError(EMPTY_BYTES);
  }
}
