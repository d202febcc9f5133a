/** The options of a chaos run, and the evidence that it collects. */
import type { Watch } from './watch.js';
import type { SlotRange } from '../src/foundation/base/index.js';
import type { ClusterResponse } from '../src/foundation/ports/index.js';
import type { History, RecordedOperation } from './history/history-record.js';
import type { BugName } from './bugs/planted-bugs.js';
import type { CoordinationFindings } from './clients/coordination.js';
import type { WatchFindings } from './clients/key-watcher.js';
import type { ComparedRead } from './clients/large-values.js';
import type { LastReads } from './clients/last-reads.js';
import type { NearFindings } from './clients/near-clients.js';
import type { WorkloadName } from './clients/workloads.js';
import type { FaultName } from './faults.js';
import type { FeedFindings } from './feeds/feed-readers.js';
import type { FollowerReadCounts } from './follower-reads.js';
import type { CpuRecord } from './processes/cpu-meter.js';
import type { ReportedFault } from './report/reported-outages.js';
import type { AppendFindings } from './verdict/check-appends.js';
import type { BackupFindings } from './verdict/check-backups.js';
import type { BalanceFindings } from './verdict/check-balancing.js';
import type { BankFindings } from './verdict/check-bank.js';
import type { LibraryFindings } from './verdict/check-cluster-clients.js';
import type { DiskContents } from './verdict/check-disks.js';
import type { QueueFindings } from './verdict/check-queues.js';
import type { Delay } from './verdict/verdict.js';
import type { CallCounts } from './workloads/numbered-calls.js';

/** The values of the cluster setting `reads`. */
export const READS_MODES = ['quorum', 'lease'] as const;
export type ReadsMode = (typeof READS_MODES)[number];

export interface ChaosOptions {
  readonly nodes: number;
  /** The initial number of shards, if it isn't the default. */
  readonly shards?: number;
  readonly seconds: number;
  /**
   * The run continues past `seconds` until it reaches these counts, for up to half as long again, or two minutes if
   * that is more.
   */
  readonly atLeast?: {
    readonly faults?: number;
    readonly faultsOfEachKind?: number;
    readonly acknowledged?: number;
  };
  /** Clients pause this much longer between requests at the end of the run, once no node has a fault. The run then also ends with its last fault. */
  readonly healingPauseMs?: number;
  readonly seed: number;
  readonly faults: readonly FaultName[];
  readonly workloads: readonly WorkloadName[];
  /** Nodes have little memory, and evict the least used keys. */
  readonly evicts: boolean;
  /** Most keys are in the cold tier. */
  readonly hasTier?: true;
  /** The cluster uses TLS, authentication and encryption at rest. */
  readonly isSecure?: true;
  /** The `large` workload has more clients, and values of every size (clients/large-clients.ts). */
  readonly comparesValues?: true;
  /** For the default, see `readsOf` in cluster/servers.ts. */
  readonly reads?: ReadsMode;
  /** The planted bug in the nodes' build, if any. */
  readonly bug: BugName | null;
  readonly note: (line: string) => void;
}

/**
 * The input for a run's verdict and report. Anything that couldn't be collected is null, and `errors` explains why.
 * This ensures that even a badly failed run produces a report.
 */
export interface Evidence {
  readonly options: ChaosOptions;
  readonly history: History;
  /** The nodes' evictions, as history operations (chaos/history/evictions.ts). */
  readonly evictions: readonly RecordedOperation[];
  readonly ranges: readonly SlotRange[];
  readonly faults: readonly ReportedFault[];
  readonly watch: Pick<Watch, 'samples' | 'usage' | 'places'>;
  /** The time from the first request until the clients stopped. */
  readonly durationMs: number;
  readonly lastReads: LastReads | null;
  readonly near: NearFindings;
  readonly keyWatch: WatchFindings | null;
  /** The feed readers' findings, or null if the run doesn't read feeds. */
  readonly feeds: FeedFindings | null;
  /** The `queue` workload's findings, or null if the run doesn't include it. */
  readonly queues: readonly QueueFindings[] | null;
  /** The findings of the `bank` and `append` workloads. Each is null if the run doesn't include that workload. */
  readonly bank: BankFindings | null;
  readonly appends: AppendFindings | null;
  /** The `proxy` workload's findings, or null if the run doesn't include it. */
  readonly proxyCalls: CallCounts | null;
  /** The findings of the workloads that run only on request, if the run includes them. */
  readonly coordination?: CoordinationFindings | null;
  readonly libraries?: readonly LibraryFindings[] | null;
  readonly balance?: BalanceFindings | null;
  /** The reads that were compared byte for byte, in a run with `--values`. */
  readonly comparedReads?: readonly ComparedRead[] | null;
  /** The nodes' metrics after the final reads. Only collected if the run uses a cold tier. */
  readonly metrics?: readonly string[] | null;
  /** For each node, in position order. Not collected from an existing cluster. */
  readonly followerReads?: readonly FollowerReadCounts[];
  /** The restored backups, or null if the run doesn't create backups. */
  readonly backups: BackupFindings | null;
  /** The settled cluster's state, before the nodes were stopped. */
  readonly cluster: ClusterResponse | null;
  /** Descriptions of outdated state that the nodes should have discarded. */
  readonly zombies: readonly string[] | null;
  /** Descriptions of the locks and commit records that cross-shard transactions left behind. */
  readonly locks: readonly string[] | null;
  /** Descriptions of the replicas that differ. */
  readonly differences: readonly string[] | null;
  readonly sockets: readonly { readonly node: number; readonly before: number; readonly after: number }[];
  readonly disks: readonly DiskContents[] | null;
  /** The failures that occurred during the run. After a failure, the run continues as far as it can. */
  readonly errors: readonly string[];
  /** The steps of the cluster's recovery that succeeded, but took longer than they should. */
  readonly slowSteps: readonly Delay[];
  readonly cpu: CpuRecord;
  readonly logFiles: readonly string[];
}
