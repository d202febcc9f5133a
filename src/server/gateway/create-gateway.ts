/** Creates a node's gateway, and the parts that serve other nodes' gateways. */
import type { GroupId, InputBudget, MetricsRegistry, MonoMs, NodeId } from '../../foundation/base/index.js';
import type { MessageBus } from '../../cluster/bus/index.js';
import { slicedReplyBytesMaxOf } from '../../shard/protocol/index.js';
import type { Entropy, Logger, PeerNetwork, Tracer } from '../../foundation/ports/index.js';
import { memoryPlan, type NodeSettings } from '../../foundation/settings/index.js';
import type { ClusterDirectory, Reachability } from '../../foundation/topology/index.js';
import { WaitQueues } from './blocking/wait-queues.js';
import { WaiterBus } from './blocking/waiter-messages.js';
import { Waiters } from './blocking/waiters.js';
import { BusyAnnouncer } from './busy-shards.js';
import { ForwardServer } from './forwarding/forward-server.js';
import { Relays } from './forwarding/relays.js';
import { createGatewayMetrics } from './gateway-metrics.js';
import { Gateway } from './gateway.js';
import { Dispatcher, type DispatcherDeps } from './routing/dispatcher.js';
import { SessionGrants } from './sessions/sessions.js';
import type { ResultSources } from './streams/result-sources.js';
import { ResultStreams } from './streams/result-streams.js';
import type { CompressionPolicy } from './compression/compress-request.js';

export interface CreateGatewayDeps extends Omit<
  DispatcherDeps,
  | 'relays'
  | 'zoneOf'
  | 'streams'
  | 'limits'
  | 'metrics'
  | 'sessions'
  | 'firstBatch'
  | 'coordinatorId'
  | 'inflightBytesMax'
  | 'slicedReplyBytesMax'
> {
  readonly bootNumber: number;
  readonly settings: NodeSettings;
  readonly entropy: Entropy;
  readonly sha256: (bytes: Uint8Array) => string;
  readonly metrics: MetricsRegistry;
  readonly logger: Logger;
  readonly tracer: Tracer | undefined;
  readonly input: InputBudget;
  /** The replicas put the long results of their reads here. */
  readonly sources: ResultSources;
  readonly peers: PeerNetwork;
  readonly bus: MessageBus;
  readonly directory: ClusterDirectory;
  readonly canReach: Reachability['canReach'];
  readonly isShuttingDown: () => boolean;
  /** Returns the group's known leader, or 0. */
  readonly leaderOf: (group: GroupId) => NodeId;
  readonly mayCompressKey: CompressionPolicy['allows'];
}

export interface GatewayParts {
  readonly gateway: Gateway;
  readonly dispatcher: Dispatcher;
  readonly forwardServer: ForwardServer;
  readonly relays: Relays;
  readonly streams: ResultStreams;
  readonly sessions: SessionGrants;
  /** The node must poll these a few times a second. */
  readonly services: readonly { poll(nowMs: MonoMs): void; stop?(): void }[];
}

export function createGateway(deps: CreateGatewayDeps): GatewayParts {
  const { nodeId, bootNumber, host, clock, timers, entropy, directory, settings } = deps;
  const { limits } = settings;
  const plan = memoryPlan(settings.memory.max);
  const metrics = createGatewayMetrics(deps.metrics);
  const sessions = new SessionGrants(nodeId, entropy, host.sessionClock);
  const relays = new Relays({ ...deps, metrics, now: () => clock.monoMs() });
  const streams = new ResultStreams({
    ...deps,
    now: () => clock.monoMs(),
    send: (node, frame) => void relays.send(node, relays.viaOf(node), 0, frame),
    limits,
  });
  const dispatcher = new Dispatcher({
    ...deps,
    relays,
    streams,
    sessions,
    limits,
    metrics,
    zoneOf: (node) => directory.zoneOf(node),
    firstBatch: entropy.u32(),
    coordinatorId: entropy.u32() * 2 ** 21 + (nodeId % 2 ** 21),
    slicedReplyBytesMax: slicedReplyBytesMaxOf(dataBytesMaxOf(settings)),
    inflightBytesMax: Math.min(settings.internal.inflightBytesMax, plan.inflightBytesMax),
  });
  const forwardServer = new ForwardServer({ ...deps, relays, metrics, mapVersion: () => deps.map().version });
  const bus = new WaiterBus(deps.bus, nodeId, timers);
  const waitQueues = new WaitQueues({ nodeId, clock, timers, bus, replica: (shard) => host.shard(shard) });
  const gateway = new Gateway({
    ...deps,
    dispatcher,
    streams,
    sessionClock: host.sessionClock,
    clusterId: () => directory.clusterId(),
    waiters: new Waiters({ bus, directory, timers, bootNumber, metrics }),
    limits,
    onMapChange: (listener) => directory.onChange(listener),
    compression: { bytesMin: settings.internal.compressedBytesMin || Infinity, allows: deps.mayCompressKey },
  });
  const announcer = new BusyAnnouncer({
    busy: dispatcher.busy,
    bus: deps.bus,
    now: () => clock.monoMs(),
    replicas: () => host.shards(),
    waitingTransactions: () => dispatcher.coordinator.waitingFor(dispatcher.busy),
  });
  const memory = watchClientMemory(deps);
  const compressor = { poll: (): void => undefined, stop: (): void => gateway.compressor.stop() };
  const services = [
    compressor,
    announcer,
    dispatcher.strandedPops,
    dispatcher.transactions,
    waitQueues,
    streams,
    memory,
  ];
  return { gateway, dispatcher, forwardServer, relays, streams, sessions, services };
}

function dataBytesMaxOf({ memory }: NodeSettings): number {
  return memory.max === 'auto' ? 0 : memory.max;
}

/** Lends the memory that the shards don't use to the node's clients, and reports how much the clients use. */
function watchClientMemory({
  memory,
  sources,
  host,
  settings,
  metrics,
}: CreateGatewayDeps): GatewayParts['services'][number] {
  metrics.gaugeValue(
    'client_memory_bytes',
    'Memory that this node holds for its clients',
    () => memory.bytes,
  );
  metrics.gaugeValue(
    'client_memory_limit_bytes',
    'Limit on the memory that this node holds for its clients (0 means no limit)',
    () => (memory.limitBytes === Infinity ? 0 : memory.limitBytes),
  );
  metrics.gaugeValue(
    'streamed_results',
    'Long results that this node has produced and that are still being read',
    () => sources.count,
  );
  metrics.gaugeValue(
    'streamed_results_old_version_bytes',
    'Overwritten or deleted data that is kept in memory until streamed reads have finished',
    () => sources.oldVersionBytes,
  );
  const evictions = metrics.counter(
    'client_evictions_total',
    'Connections and streamed reads that were closed because the memory for clients was full',
  );
  const dataBytesMax = dataBytesMaxOf(settings);
  return {
    poll(nowMs) {
      let usedBytes = 0;
      for (const { kv } of host.shards()) usedBytes += kv.heldBytes;
      sources.poll(nowMs, Math.max(0, dataBytesMax - usedBytes));
      evictions.inc(memory.evictedCount - evictions.value);
    },
    stop: () => sources.stop(),
  };
}
