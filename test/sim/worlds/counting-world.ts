/** A world that runs commands one at a time, and reads its nodes' metrics as a scrape would. */
import { Counter, type MetricFamily, slotOfKey } from '../../../src/foundation/base/index.js';
import { PlainWorld } from './plain-world.js';
import { encodeRequest, RespReplies } from '../clients/resp-replies.js';
import type { Machine } from '../world/cluster.js';

export type Figures = Readonly<Record<string, number>>;

const TIMED = ['raft_quiesces_total', 'raft_messages_sent_total'];

export class CountingWorld extends PlainWorld {
  bytesIn = 0;
  bytesOut = 0;
  /** The number of commands for shards that the receiving node doesn't lead. */
  forwarded = 0;
  private responses = 0;
  private readonly replies = new RespReplies();
  private readonly stream = this.network.connectStream(this.loop.owner(), this.cluster.addresses[0] ?? '', {
    onData: (bytes) => {
      this.bytesOut += bytes.length;
      this.responses += this.replies.push(bytes).length;
    },
    onDrain: () => undefined,
    onClose: () => undefined,
  });

  /** Sends a command to the first node, and waits for the reply. */
  call(...words: string[]): void {
    this.callAll(words);
  }

  /** Like `call`, for a pipeline. */
  callAll(...commands: string[][]): void {
    const wanted = this.responses + commands.length;
    const bytes = Buffer.concat(commands.map((words) => encodeRequest(words)));
    this.bytesIn += bytes.length;
    for (const words of commands) if (!this.isLedByFirst(words[1] ?? '')) this.forwarded++;
    this.stream.write(bytes);
    this.until('answered', 5000, () => (this.responses === wanted ? null : 'no answer'));
  }

  /** Counter values and histogram counts, summed across all nodes. */
  figures(): Figures {
    const figures: Record<string, number> = {};
    for (const { name, cells } of this.families()) {
      for (const { labels, cell } of cells) {
        const values = Object.values(labels).join();
        const row = values === '' ? name : `${name}{${values}}`;
        figures[row] = (figures[row] ?? 0) + (cell instanceof Counter ? cell.value : cell.count);
      }
    }
    return figures;
  }

  /** Returns a node's gauges, by name and labels. */
  gaugesOf({ life }: Machine): Figures {
    const gauges: Record<string, number> = {};
    for (const { name, read } of life?.metrics.list() ?? [])
      for (const { labels, value } of read?.() ?? [])
        gauges[[name, ...Object.values(labels)].join(' ')] = value;
    return gauges;
  }

  /** The sum of a histogram's observations across all nodes. */
  sumOf(histogram: string): number {
    const cells = this.families().flatMap(({ name, cells }) => (name === histogram ? cells : []));
    return cells.reduce((sum, { cell }) => sum + (cell instanceof Counter ? 0 : cell.sum), 0);
  }

  /** The increase of each metric since `before`. Quiescing and heartbeats depend on the time, and not on the work. */
  risenSince(before: Figures): Figures {
    const rows = Object.entries(this.figures()).map(
      ([name, now]) => [name, now - (before[name] ?? 0)] as const,
    );
    return Object.fromEntries(rows.filter(([name, by]) => by !== 0 && !TIMED.includes(name)));
  }

  families(): readonly MetricFamily[] {
    return this.cluster.machines.flatMap(({ life }) => life?.metrics.list() ?? []);
  }

  private isLedByFirst(key: string): boolean {
    const slot = slotOfKey(Buffer.from(key));
    const shard = this.look()?.shards.find(
      ({ id, firstSlot, lastSlot }) => id > 0 && firstSlot <= slot && slot <= lastSlot,
    );
    return this.leaderOf(shard?.id ?? 0) === this.cluster.machines[0];
  }
}
