/** What the scale-out benchmark counts, and the limits on how the counts may grow with the cluster. Pure. */

/** One node's totals since it started. The traffic is that between nodes, including the frames' headers. */
export interface NodeTotals {
  /** Raft messages, node heartbeats, and all other frames, such as a batch of forwarded commands. */
  readonly messagesSent: number;
  readonly bytesSent: number;
  readonly bytesReceived: number;
  readonly socketWrites: number;
  /** Entries that the node has written to its log, as a leader or a follower. */
  readonly entries: number;
  /** Synced writes of the log. */
  readonly fsyncs: number;
}

export const COUNTS = ['messages', 'bytes', 'writes', 'entries', 'fsyncs'] as const;
export type Count = (typeof COUNTS)[number];
export type Counts = Readonly<Record<Count, number>>;

export interface Measurement {
  readonly workload: string;
  readonly nodes: number;
  /** The sum over all nodes for each command. For an idle cluster, the mean for each node and second. */
  readonly total: Counts;
  /** The highest count of any node, as a multiple of the mean. 0 if no node counted anything. */
  readonly busiest: Counts;
}

/** Half of the bytes belong to their sender and half to their receiver, so that either can be the busiest node. */
const COUNT_OF: Readonly<Record<Count, (node: NodeTotals) => number>> = {
  messages: (node) => node.messagesSent,
  bytes: (node) => (node.bytesSent + node.bytesReceived) / 2,
  writes: (node) => node.socketWrites,
  entries: (node) => node.entries,
  fsyncs: (node) => node.fsyncs,
};

/** `units` is the number of commands between the two readings, or the seconds times the nodes. */
export function measurementOf(
  workload: string,
  before: readonly NodeTotals[],
  after: readonly NodeTotals[],
  units: number,
): Measurement {
  const total = { messages: 0, bytes: 0, writes: 0, entries: 0, fsyncs: 0 };
  const busiest = { ...total };
  for (const count of COUNTS) {
    const read = COUNT_OF[count];
    const risen = after.map((node, i) => read(node) - read(before[i] as NodeTotals));
    const sum = risen.reduce((a, b) => a + b, 0);
    total[count] = Number((sum / units).toFixed(3));
    busiest[count] = sum === 0 ? 0 : Number(((Math.max(...risen) * risen.length) / sum).toFixed(2));
  }
  return { workload, nodes: after.length, total, busiest };
}

export const GROWTH_MAX = 1.25;
export const SHARE_MAX = 2;

/**
 * Checks the workloads of clients that route by themselves. Their messages and bytes may grow only by `GROWTH_MAX` from the
 * smallest cluster to any other, and no node may do more than `SHARE_MAX` times its share. Returns the violations.
 */
export function scaleOutProblems(measurements: readonly Measurement[]): string[] {
  const routed = measurements.filter(({ workload }) => /^(cluster|sdk)-/.test(workload));
  return routed.flatMap(({ workload, nodes, total, busiest }) => {
    const [smallest] = routed.filter((each) => each.workload === workload).sort((a, b) => a.nodes - b.nodes);
    const base = smallest as Measurement;
    const grown = (['messages', 'bytes'] as const)
      .filter((count) => total[count] > GROWTH_MAX * base.total[count])
      .map(
        (count) => `${total[count]} ${count} per command, but ${base.total[count]} on ${base.nodes} nodes`,
      );
    // A count that is tiny on all nodes, such as the log entries during reads, says nothing about the load.
    const uneven = COUNTS.filter((count) => busiest[count] > SHARE_MAX && total[count] >= 0.01).map(
      (count) => `one node has ${busiest[count]} times its share of the ${count}`,
    );
    return [...grown, ...uneven].map((problem) => `${workload} on ${nodes} nodes: ${problem}`);
  });
}
