/** What a chaos run is asked to do, and all that is known of it afterwards. */
import type { Watch } from './watch.js';
import type { SlotRange } from '../src/base/index.js';
import type { ClusterResponse } from '../src/ports/index.js';
import type { History, RecordedOperation } from './history/history-record.js';
import type { BugName } from './bugs/planted-bugs.js';
import type { WatchFindings } from './clients/key-watcher.js';
import type { LastReads } from './clients/last-reads.js';
import type { NearFindings } from './clients/near-clients.js';
import type { WorkloadName } from './clients/workloads.js';
import type { FaultName } from './faults.js';
import type { FeedFindings } from './feeds/feed-readers.js';
import type { ReportedFault } from './report/reported-outages.js';
import type { AppendFindings } from './verdict/check-appends.js';
import type { BackupFindings } from './verdict/check-backups.js';
import type { BankFindings } from './verdict/check-bank.js';
import type { DiskContents } from './verdict/check-disks.js';
import type { QueueFindings } from './verdict/check-queues.js';

export interface ChaosOptions {
  readonly nodes: number;
  readonly seconds: number;
  /** The run continues after `seconds` until it has these counts, for up to two more minutes. */
  readonly atLeast?: { readonly faults: number; readonly acknowledged: number };
  readonly seed: number;
  readonly faults: readonly FaultName[];
  readonly workloads: readonly WorkloadName[];
  /** Nodes have little memory, and evict what is used least. */
  readonly evicts: boolean;
  /** Most keys are in the cold tier. */
  readonly hasTier?: true;
  /** With TLS and users. */
  readonly isSecure?: true;
  /** The nodes run a build with this rule broken. */
  readonly bug: BugName | null;
  readonly note: (line: string) => void;
}

/**
 * All that is known of a run, to be judged and shown. What could not be looked at is null, and a mishap says why: the worse
 * a run went, the more it matters that there is a report of it.
 */
export interface Evidence {
  readonly options: ChaosOptions;
  readonly history: History;
  /** What nodes evicted of that, as operations of the history (chaos/history/evictions.ts). */
  readonly evictions: readonly RecordedOperation[];
  readonly ranges: readonly SlotRange[];
  readonly faults: readonly ReportedFault[];
  readonly watch: Pick<Watch, 'looks' | 'usage' | 'places'>;
  /** From the first request until everything was healed. */
  readonly durationMs: number;
  readonly lastReads: LastReads | null;
  readonly near: NearFindings;
  readonly keyWatch: WatchFindings | null;
  /** Null, too, where they were not to be read. */
  readonly feeds: FeedFindings | null;
  /** Null, too, without the workload `queue`. */
  readonly queues: readonly QueueFindings[] | null;
  /** Null, too, without the workloads of these names. */
  readonly bank: BankFindings | null;
  readonly appends: AppendFindings | null;
  /** The nodes' metrics after the last reads; only with a cold tier. */
  readonly metrics?: readonly string[] | null;
  /** Null, too, where none were to be made. */
  readonly backups: BackupFindings | null;
  /** At rest, before the nodes were stopped. */
  readonly cluster: ClusterResponse | null;
  /** What nodes still believed when they should have known better, in words. */
  readonly zombies: readonly string[] | null;
  /** What was left of transactions across shards, in words. */
  readonly locks: readonly string[] | null;
  /** Replicas that differ, in words. */
  readonly differences: readonly string[] | null;
  readonly sockets: readonly { readonly node: number; readonly before: number; readonly after: number }[];
  readonly disks: readonly DiskContents[] | null;
  /** What went wrong on the way: the run went on as far as it could. */
  readonly mishaps: readonly string[];
  readonly logFiles: readonly string[];
}
