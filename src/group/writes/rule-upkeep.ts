/**
 * Proposes the commands that rules by key prefix need: steps of the scan of existing keys, and evictions for prefixes above
 * their limits (docs/decisions/0047-rules-by-prefix.md). One command is in flight at a time, and the rules take turns.
 * It also drives the promotion of cold items.
 */
import { ByteReader, ByteWriter, type Counter } from '../../base/index.js';
import { needsCommand, Tag, type Rule } from '../../kv/index.js';
import type { CommandSink } from '../command-sink.js';
import type { ReplicaContext } from '../replica-context.js';
import { Promoter } from './promoter.js';

export class RuleUpkeep implements CommandSink {
  private inFlight = false;
  private turn = 0;
  /** Rules whose last search for items to evict found little. Each tick releases the one that has waited longest. */
  private readonly paused: Rule[] = [];
  private readonly out = new ByteWriter(64);
  private readonly promoter: Promoter;

  constructor(
    private readonly replica: ReplicaContext,
    private readonly evicted: Counter,
    /** Submits a command to the replica; its result goes to the sink. */
    private readonly submit: (command: ByteWriter, sink: CommandSink) => void,
  ) {
    this.promoter = new Promoter(replica, submit);
  }

  get isBusy(): boolean {
    return this.inFlight || this.replica.machine.memory?.rules.list.some(needsCommand) === true;
  }

  /** A leadership begins. A command of an earlier one may never get a result. */
  restart(): void {
    this.inFlight = false;
  }

  tick(): void {
    this.paused.shift();
    this.promoter.tick();
    this.poll();
  }

  /** Submits a command if a rule needs one. */
  poll(): void {
    const { replica, out } = this;
    const { memory } = replica.machine;
    this.promoter.poll();
    if (memory === undefined || memory.rules.isEmpty || this.inFlight || !replica.serves) return;
    // The writes of a paused entry may still be rolled back, and their versions used again.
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

  /** The result of an eviction is the number of items that were dropped. */
  onResult(_token: number, bytes: Uint8Array, start: number, end: number): void {
    this.inFlight = false;
    const result = new ByteReader(bytes, start, end);
    if (result.u8() === Tag.int) this.evicted.inc(result.u64());
  }

  onRefused(): void {
    this.inFlight = false;
  }
}
