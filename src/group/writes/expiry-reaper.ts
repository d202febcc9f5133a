/**
 * Removes expired items. The leader names them in a replicated `reap` command, so that all replicas drop the
 * same ones. One command is in flight at a time.
 *
 * The reaper looks for expired items at each tick, and again as soon as a command is applied that named many:
 * with one command a tick, a large shard would keep its expired items for many seconds.
 */
import { ByteReader, ByteWriter, type Counter } from '../../base/index.js';
import { Tag } from '../../kv/index.js';
import type { CommandSink } from '../command-sink.js';
import type { ReplicaContext } from '../replica-context.js';

/** Items that one command names: bounds the work of one entry. */
const REAP_COUNT_MAX = 256;
/** After a command with fewer items the next one waits for a tick. */
const REAP_AGAIN_COUNT = 16;

export class ExpiryReaper implements CommandSink {
  private inFlight = false;
  /** How many items the command in flight names. */
  private namedCount = 0;
  private readonly out = new ByteWriter(1024);
  private readonly result = new ByteReader(new Uint8Array(0));

  constructor(
    private readonly replica: ReplicaContext,
    private readonly expired: Counter,
    /** Submits a command to the replica; its result comes back to `onResult`. */
    private readonly submit: (command: ByteWriter) => void,
  ) {}

  get isBusy(): boolean {
    return this.inFlight;
  }

  /** A leadership begins. A command of an earlier one may never get a result. */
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

  /** The result is the number of items that were dropped, or an error. */
  onResult(_token: number, bytes: Uint8Array, start: number, end: number): void {
    this.inFlight = false;
    this.result.reset(bytes, start, end);
    if (this.result.u8() === Tag.int) this.expired.inc(this.result.u64());
    if (this.namedCount >= REAP_AGAIN_COUNT) this.poll();
  }

  onRefused(): void {
    this.inFlight = false;
  }
}
