/**
 * Decides which of a Pipeline's reads count toward the hit rate, and counts those that the client reports instead
 * (docs/design/cluster.md#read-reports).
 */
import { CLUSTER_VERSION_8, isSdkKey } from '../../../foundation/base/index.js';
import {
  REPORTED_PREFIXES_MAX,
  type PipelineRequestReader,
  type ReadCounts,
  type ReadReport,
} from '../../../foundation/cache-codec/index.js';
import type { CallDeps } from './call-deps.js';
import type { OperationGuard } from './operation-guard.js';

export interface ReadReportDeps extends Pick<CallDeps, 'clusterVersion' | 'metrics'> {
  /** Adds the reads to the statistics of their prefix. */
  onReportedReads(reads: ReadCounts): void;
}

/** An older node counts every read that it serves, so a report would count those reads twice. */
function takesReports(deps: ReadReportDeps): boolean {
  return deps.clusterVersion() >= CLUSTER_VERSION_8;
}

/** Whether the current operation is a get that its client accounts for. */
export function isReportedGet(deps: ReadReportDeps, reader: PipelineRequestReader): boolean {
  return reader.isUncounted && takesReports(deps);
}

/** Whether the current get is a hit or a miss of the application. */
export function isCountedGet(deps: ReadReportDeps, reader: PipelineRequestReader): boolean {
  const { ttlOnly, bytes, keyStart, keyEnd } = reader;
  return !ttlOnly && !isReportedGet(deps, reader) && !isSdkKey(bytes, keyStart, keyEnd);
}

export function countReport(deps: ReadReportDeps, guard: OperationGuard, report: ReadReport): void {
  if (!takesReports(deps)) return;
  guard.beginChecks();
  for (const reads of report.prefixes.slice(0, REPORTED_PREFIXES_MAX)) {
    const { key, hits, absent, stale, invalidated, unreadable, loading } = reads;
    if (!guard.mayRead(key)) continue;
    deps.metrics.countReads(hits, absent + stale + invalidated + unreadable + loading);
    deps.onReportedReads(reads);
  }
}
