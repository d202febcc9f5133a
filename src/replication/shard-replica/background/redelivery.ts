/** A leader undoes the pop commands whose replies may have been lost. */
import {
  ByteReader,
  ByteWriter,
  type Counter,
  type LogIndex,
  type MonoMs,
} from '../../../foundation/base/index.js';
import { Tag } from '../../../shard/protocol/index.js';
import { encodeRedeliver } from '../../../shard/kv/index.js';
import type { CommandSink } from '../../group/index.js';
import type { ShardContext } from '../shard-context.js';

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
 * (docs/design/sessions.md#pops). A new leader restarts the timeout on its own clock, so after an outage every
 * node gets the full period to acknowledge its pops.
 */
export class Redelivery implements CommandSink {
  /**
   * For each session with unacknowledged pops, the index of the last entry that showed its node to be alive
   * (`heardAt`), and the time at which this leader first saw that index.
   */
  private readonly silences = new Map<number, { heardAt: LogIndex; sinceMs: MonoMs }>();

  constructor(
    private readonly replica: ShardContext,
    private readonly redelivered: Counter,
    /** Submits a command to the replica. The result is delivered to `onResult`. */
    private readonly submit: (command: ByteWriter) => void,
  ) {}

  get isBusy(): boolean {
    return this.replica.kv.unacknowledgedPops.size > 0;
  }

  /** Called when this replica becomes leader. */
  restart(): void {
    this.silences.clear();
  }

  tick(nowMs: MonoMs): void {
    const { silences, replica } = this;
    const sessions = replica.kv.unacknowledgedPops;
    if (sessions.size + silences.size === 0 || !replica.serves) return;
    for (const session of silences.keys()) if (!sessions.has(session)) silences.delete(session);
    for (const [session, { heardAt }] of sessions) {
      const silence = silences.get(session);
      if (silence?.heardAt === heardAt) {
        if (nowMs - silence.sinceMs < REDELIVER_AFTER_MS) continue;
        if (replica.kv.isResumable(session) && nowMs - silence.sinceMs < RESUMABLE_REDELIVER_AFTER_MS)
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
