/**
 * Maintenance commands that a leader proposes on its own: removing expired items, enforcing prefix rules, moving cold
 * items from disk back into memory, and undoing pop commands whose replies may have been lost.
 */
import { ByteReader, ByteWriter, type Counter, type LogIndex, type MonoMs } from '../../base/index.js';
import { ARRAY_HEAD_BYTES, Tag } from '../../protocol/index.js';
import { encodePromote, encodeRedeliver, needsCommand, type Rule } from '../../kv/index.js';
import { NO_REPLY, type CommandSink } from '../commands.js';
import type { ReplicaContext } from '../replica-context.js';

/** The maximum number of items per `reap` command, which limits the work in one entry. */
const REAP_COUNT_MAX = 256;
/** If a `reap` command had fewer items than this, the next command waits for a tick. */
const REAP_AGAIN_COUNT = 16;

/**
 * Removes expired items. The leader lists them in a replicated `reap` command, so that all replicas remove the same
 * items. Only one command is in flight at a time.
 *
 * The reaper checks for expired items on every tick, and again right after a command with many items is applied. With
 * only one command per tick, a large shard would keep expired items for many seconds.
 */
export class ExpiryReaper implements CommandSink {
  private inFlight = false;
  /** The number of items in the in-flight command. */
  private namedCount = 0;
  private readonly out = new ByteWriter(1024);
  private readonly result = new ByteReader(new Uint8Array(0));

  constructor(
    private readonly replica: ReplicaContext,
    private readonly expired: Counter,
    /** Submits a command to the replica. The result is delivered to `onResult`. */
    private readonly submit: (command: ByteWriter) => void,
  ) {}

  get isBusy(): boolean {
    return this.inFlight;
  }

  /** Called when this replica becomes leader. A command from an earlier term may never get a result. */
  restart(): void {
    this.inFlight = false;
  }

  /** Submits a command if there are expired items. */
  poll(): void {
    const { replica, out } = this;
    if (this.inFlight || !replica.serves || replica.machine.nextDueMs() > replica.logTimeMs()) return;
    out.reset();
    this.namedCount = replica.machine.encodeReap(replica.logTimeMs(), REAP_COUNT_MAX, out);
    if (this.namedCount === 0) return;
    this.inFlight = true;
    this.submit(out);
  }

  /** The result is the number of items removed, or an error. An array around it means that hash fields are left. */
  onResult(_token: number, bytes: Uint8Array, start: number, end: number): void {
    this.inFlight = false;
    const isUnfinished = bytes[start] === Tag.array;
    this.result.reset(bytes, isUnfinished ? start + ARRAY_HEAD_BYTES : start, end);
    if (this.result.u8() === Tag.int) this.expired.inc(this.result.u64());
    if (isUnfinished || this.namedCount >= REAP_AGAIN_COUNT) this.poll();
  }

  onRejected(): void {
    this.inFlight = false;
  }
}

/**
 * Proposes the commands that key prefix rules need: incremental scans of existing keys, and evictions for prefixes that
 * exceed their limits (docs/decisions/0047-rules-by-prefix.md). Only one command is in flight at a time, and the rules
 * are served round-robin. This class also moves recently used cold items from disk back into memory.
 */
export class RuleMaintenance implements CommandSink {
  private inFlight = false;
  private turn = 0;
  /**
   * Rules that must wait before their next command, for example because their last search found few items to evict.
   * Each tick unpauses the rule that has waited longest.
   */
  private readonly paused: Rule[] = [];
  private readonly out = new ByteWriter(64);
  private mayPromote = true;

  constructor(
    private readonly replica: ReplicaContext,
    private readonly evicted: Counter,
    /** Submits a command to the replica. The result is delivered to the sink. */
    private readonly submit: (command: ByteWriter, sink: CommandSink) => void,
  ) {}

  get isBusy(): boolean {
    return this.inFlight || this.replica.machine.memory?.rules.list.some(needsCommand) === true;
  }

  /** Called when this replica becomes leader. A command from an earlier term may never get a result. */
  restart(): void {
    this.inFlight = false;
  }

  tick(): void {
    this.paused.shift();
    this.mayPromote = true;
    this.poll();
  }

  /** Submits a command if a rule needs one. */
  poll(): void {
    const { replica, out } = this;
    const { memory } = replica.machine;
    this.promote();
    if (memory === undefined || memory.rules.isEmpty || this.inFlight || !replica.serves) return;
    // Choose no items to evict while an entry is partly applied. An eviction identifies items by version, and if the
    // entry's writes are rolled back, their versions may be reused for other items.
    if (replica.machine.isPaused === true) return;
    const { list } = memory.rules;
    for (let left = list.length; left > 0; left--) {
      this.turn = (this.turn + 1) % list.length;
      const rule = list[this.turn] as Rule;
      if (!needsCommand(rule) || this.paused.includes(rule)) continue;
      out.reset();
      if (!memory.encodeRuleCommand(rule, out)) this.paused.push(rule);
      this.inFlight = out.length > 0;
      if (this.inFlight) this.submit(out, this);
      return;
    }
  }

  /**
   * Proposes moving recently used cold items back into memory (docs/decisions/0059-cold-tier.md). This happens at most
   * once per tick, so that reads add little to the log. Reads don't wait for the promotion. A lost command isn't
   * retried, because the next access requests the promotion again.
   */
  private promote(): void {
    const tier = this.replica.machine.memory?.coldTier ?? null;
    if (tier === null || !tier.hasWanted || !this.mayPromote || !this.replica.serves) return;
    this.mayPromote = false;
    const command = new ByteWriter(256);
    encodePromote(command, tier.takeWanted());
    this.submit(command, NO_REPLY);
  }

  /** The result of an eviction is the number of items removed. */
  onResult(_token: number, bytes: Uint8Array, start: number, end: number): void {
    this.inFlight = false;
    const result = new ByteReader(bytes, start, end);
    if (result.u8() === Tag.int) this.evicted.inc(result.u64());
  }

  onRejected(): void {
    this.inFlight = false;
  }
}

/**
 * A pop (such as LPOP) is unacknowledged until the client's node confirms that it delivered the reply. If that node is
 * silent for this long, its session's unacknowledged pops are undone, so that the elements can be delivered again. A
 * node with unacknowledged pops reports to the shard several times in this period, so a node that doesn't report is
 * down or partitioned.
 */
export const REDELIVER_AFTER_MS = 10_000;
/** The same for a resumable connection, whose client needs time to find another node. */
const RESUMABLE_REDELIVER_AFTER_MS = 60_000;

/**
 * Proposes undoing the unacknowledged pops of sessions that have stopped reporting
 * (docs/decisions/0106-undelivered-pops.md). A new leader restarts the timeout on its own clock, so after an outage every
 * node gets the full period to acknowledge its pops.
 */
export class Redelivery implements CommandSink {
  /**
   * For each session with unacknowledged pops, the index of the last entry that showed its node to be alive
   * (`heardAt`), and the time at which this leader first saw that index.
   */
  private readonly silences = new Map<number, { heardAt: LogIndex; sinceMs: MonoMs }>();

  constructor(
    private readonly replica: ReplicaContext,
    private readonly redelivered: Counter,
    /** Submits a command to the replica. The result is delivered to `onResult`. */
    private readonly submit: (command: ByteWriter) => void,
  ) {}

  get isBusy(): boolean {
    return (this.replica.machine.unacknowledgedPops?.size ?? 0) > 0;
  }

  /** Called when this replica becomes leader. */
  restart(): void {
    this.silences.clear();
  }

  tick(nowMs: MonoMs): void {
    const { silences, replica } = this;
    const sessions = replica.machine.unacknowledgedPops;
    if (sessions === undefined || sessions.size + silences.size === 0 || !replica.serves) return;
    for (const session of silences.keys()) if (!sessions.has(session)) silences.delete(session);
    for (const [session, { heardAt }] of sessions) {
      const silence = silences.get(session);
      if (silence?.heardAt === heardAt) {
        if (nowMs - silence.sinceMs < REDELIVER_AFTER_MS) continue;
        if (
          replica.machine.isResumable?.(session) === true &&
          nowMs - silence.sinceMs < RESUMABLE_REDELIVER_AFTER_MS
        )
          continue;
        const command = new ByteWriter(32);
        encodeRedeliver(command, session, heardAt);
        this.submit(command);
      }
      // Restart the timeout, so that a rejected command is proposed again after another full period.
      silences.set(session, { heardAt, sinceMs: nowMs });
    }
  }

  /** The result is the number of pops that were undone. */
  onResult(_token: number, bytes: Uint8Array, start: number, end: number): void {
    const result = new ByteReader(bytes, start, end);
    if (result.u8() === Tag.int) this.redelivered.inc(result.u64());
  }

  onRejected(): void {
    // `tick` retries the command.
  }
}
