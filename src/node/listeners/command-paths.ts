/** Creates the parts that forward commands: from a client's node to the leader of the shard, and the answers back. */
import { SESSIONS_SINCE, type GroupId, type NodeId } from '../../base/index.js';
import { createGatewayMetrics, ForwardServer, Gateway, Relays, SessionGrants } from '../../gateway/index.js';
import type { Host } from '../../host/index.js';
import { clusterSettingsOf, memoryPlan } from '../../settings/index.js';
import type { ClusterNodeOptions } from '../cluster-node-options.js';
import type { ClusterView } from '../cluster/cluster-view.js';

export interface CommandPaths {
  readonly sessions: SessionGrants;
  readonly relays: Relays;
  readonly gateway: Gateway;
  readonly forwardServer: ForwardServer;
}

export interface CommandPathsDeps {
  readonly host: Host;
  readonly view: ClusterView;
  /** The node that leads a group, as far as this node knows; 0 when it doesn't. */
  readonly leaderOf: (group: GroupId) => NodeId;
  readonly isRestoring: () => boolean;
}

export function createCommandPaths(options: ClusterNodeOptions, parts: CommandPathsDeps): CommandPaths {
  const { ports, settings, nodeId, writeRefusal } = options;
  const { clock, timers, entropy, logger, peers } = ports;
  const { host, view, leaderOf, isRestoring } = parts;
  const metrics = createGatewayMetrics(ports.metrics);
  const sessions = new SessionGrants(nodeId, entropy, () =>
    host.clockOffsets.clusterWallMs(clock.wallMs(), clock.monoMs()),
  );
  const relays = new Relays({
    nodeId,
    peers,
    now: () => clock.monoMs(),
    canReach: (witness, node) => view.reachability.hears(witness, node),
    metrics,
    logger,
  });
  const gateway = new Gateway({
    nodeId,
    host,
    clock,
    timers,
    relays,
    hints: view.hints,
    map: () => view.map,
    metrics,
    firstBatch: entropy.u32(),
    inflightBytesMax: Math.min(
      settings.limits.inflightBytesMax,
      memoryPlan(settings.memory.max).inflightBytesMax,
    ),
    writeRefusal,
    readOnlyReason: () => clusterSettingsOf(view.state).readOnly?.reason ?? null,
    isRestoring,
    sessions,
  });
  const mapVersion = (): number => view.version;
  const forwardServer = new ForwardServer({
    host,
    relays,
    timers,
    metrics,
    tracer: ports.tracer,
    mapVersion,
    leaderOf,
    writeRefusal,
    isRestoring,
  });
  return { sessions, relays, gateway, forwardServer };
}
