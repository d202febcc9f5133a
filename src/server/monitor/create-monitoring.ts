/** Creates the components with which a cluster member records statistics and events, and reports them. */
import type { Dispatcher } from '../gateway/index.js';
import type { CallHandlers, MemberContext, NodeService } from '../../cluster/membership/index.js';
import { DebugService } from './debug-service.js';
import { findFullLeases, type FullLeasesDeps } from './full-leases.js';
import { FullPrefixes } from './full-prefixes.js';
import { FullShards, type FullShardsDeps } from './full-shards.js';
import { LoadHistory, LogStatistics } from './load-history.js';
import { Monitor, type MonitorDeps } from './monitor.js';
import { RecentCounter } from './recent-counts.js';
import { SiblingMemory } from './sibling-memory.js';

export type MonitoringDeps = Pick<
  MonitorDeps,
  'events' | 'dispatcher' | 'resp' | 'access' | 'limits' | 'memory' | 'writeRejection'
> &
  Pick<FullShardsDeps, 'memory'> &
  Pick<FullLeasesDeps, 'memory'> & { readonly dispatcher: Pick<Dispatcher, 'hangs'> };

export type MonitoringParts = ReturnType<typeof createMonitoring>;

export function createMonitoring(context: MemberContext, deps: MonitoringDeps) {
  const { host, clock, metrics, ports } = context;
  const { logger, diagnostics, readProcess, renderMetrics } = ports;
  const monitor = new Monitor({ ...context, ...deps });
  const loadHistory = new LoadHistory({ ...context, renderMetrics, readProcess });
  const debug = new DebugService({ ...context, logger, diagnostics, readProcess, renderMetrics });

  const handlers = {
    events: (request, reply) => monitor.events(request, reply),
    recordEvents: ({ batch }, reply) => monitor.sender.commit(batch, reply),
    topKeys: (request, reply) => monitor.topKeys(request, reply),
    popularKeys: ({ prefix }, reply) => reply(null, monitor.popularKeys(prefix)),
    slowCommands: (request, reply) => monitor.slowCommands(request, reply),
    clients: (request, reply) => monitor.clients(request, reply),
    slotLoad: (request, reply) => monitor.slotLoad(request, reply),
    prefixes: (request, reply) => monitor.prefixes(request, reply),
    transactions: (request, reply) => monitor.transactions(request, reply),
    advice: (_request, reply) => monitor.advice(reply),
    usage: ({ shardsOnly }, reply) => reply(null, monitor.figures.usage(shardsOnly)),
    slotUsage: ({ group }, reply) => monitor.slotUsage(group, reply),
    nodeLoad: (request, reply) => loadHistory.handle(request, reply),
    logLevel: (request, reply) => debug.logLevel(request, reply),
    traceClient: (request, reply) => debug.traceClient(request, reply),
    profile: (request, reply) => debug.profile(request, reply),
    nodeReport: (request, reply) => debug.nodeReport(request, reply),
    traceKey: ({ key, shard }, reply) => {
      const deletions = deps.access.control.deletions.find(key, clock.monoMs());
      const replica = host.shard(shard);
      const kept = replica?.feed.kept;
      const isCold = replica?.kv.isCold(key) ?? false;
      reply(null, {
        deletions,
        keptChanges: kept?.count ?? 0,
        hasAllChanges: kept?.isAll ?? false,
        isCold,
        evictedSecondsAgo: monitor.evictedKeys.secondsAgo(key),
      });
    },
  } satisfies Partial<CallHandlers>;
  const logStatistics = new LogStatistics({ logger, metrics, samples: () => loadHistory.samples });
  const recent = new RecentCounter(metrics);
  const fullShards = new FullShards({ host, memory: deps.memory, siblings: new SiblingMemory(context) });
  const fullPrefixes = new FullPrefixes(context);
  const services: NodeService[] = [loadHistory, logStatistics, recent, fullShards, fullPrefixes, monitor];
  /** The recent past and the limits that have been reached, for the node's status. */
  const activity = (connectionsMax: number) => {
    const nowMs = clock.monoMs();
    return {
      recent: recent.read(nowMs),
      fullShards: fullShards.find(),
      ...findFullLeases({ host, memory: deps.memory }),
      isRejectingConnections:
        recent.isRejectingConnections(nowMs) || deps.resp.connectionCount >= connectionsMax,
      hang: deps.dispatcher.hangs.report(nowMs) ?? undefined,
      pause: deps.resp.pause.report(nowMs) ?? undefined,
    };
  };
  return { handlers, services, monitor, activity, fullPrefixes };
}
