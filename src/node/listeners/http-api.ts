/** Gives the HTTP API (api/http) what it needs of this node: logins, the control calls of clients, and the other nodes. */
import { HttpApi, type ApiExposure } from '../../api/index.js';
import type { NodeId } from '../../base/index.js';
import type { ControlHandler } from '../../ports/index.js';
import { splitAddress, tlsOfListener, type NodeSettings } from '../../settings/index.js';
import type { CallLogins } from '../access/call-logins.js';
import { rightFor } from '../access/call-rights.js';
import { OF_NODES } from '../administration/node-only-calls.js';
import type { NodePorts } from '../api.js';
import type { ClusterNode } from '../cluster-node.js';

/** A node that takes longer to tell its load counts as silent. */
const LOAD_MS_MAX = 2_000;

export interface NodeHttpApiDeps {
  readonly ports: NodePorts;
  readonly settings: NodeSettings;
  readonly logins: CallLogins;
  /** Null while the node belongs to no cluster. */
  readonly member: () => ClusterNode | null;
}

export function httpApiOf({ ports, settings, logins, member }: NodeHttpApiDeps): HttpApi {
  const controlAt =
    (node: NodeId): ControlHandler =>
    (method, request, reply) => {
      const calls = member()?.calls;
      const deadlineMs = method === 'nodeLoad' ? LOAD_MS_MAX : settings.limits.requestTimeoutMs;
      if (calls !== undefined) calls.ask(node, method, request, deadlineMs, reply);
      else reply({ code: 'NOT_INITIALISED', message: 'this node is no member of a cluster yet' }, null);
    };
  const members = () => (member()?.view.state.nodes ?? []).filter(({ state }) => state !== 'removed');
  return new HttpApi({
    ...ports,
    limits: settings.limits,
    exposure: exposureOf(settings),
    correlationIdOf: (traceParent) => logins.correlationIdOf(traceParent),
    logIn: (caller, authorization, correlationId, done) =>
      logins.sessionFor(caller, authorization, correlationId, controlAt, done),
    rightFor: (method, request) => (OF_NODES.has(method) ? null : rightFor(method, request)),
    controlAt,
    hasRoomFor: (bytes) => member()?.options.hasRoomFor(bytes) ?? false,
    grpcAddress: () => member()?.options.self.addresses.grpc ?? '',
    // A node that was wiped comes back under a new id, at its old address.
    memberAt: (address) => members().findLast(({ addresses }) => addresses.grpc === address)?.id ?? 0,
    nodeId: () => member()?.host.nodeId ?? 0,
    members: () => members().map(({ id, addresses }) => ({ id, grpc: addresses.grpc })),
  });
}

export function exposureOf(settings: NodeSettings): ApiExposure {
  const demandsCertificate = (name: 'grpc' | 'http'): boolean => {
    const tls = tlsOfListener(settings, name);
    return tls?.clientAuth === 'require' && !tls.isOptional;
  };
  const origins = settings.httpHosts
    .toLowerCase()
    .split(/[\s,]+/)
    .filter((origin) => origin !== '');
  const names = origins.map((origin) => origin.replace(/:\d+$/, ''));
  const hosts = [settings.advertiseHost, splitAddress(settings.http).host, ...names];
  return {
    mode: settings.httpApi,
    lacksCertificates: demandsCertificate('grpc') && !demandsCertificate('http'),
    hosts: hosts.map((host) => host.trim().toLowerCase()).filter((host) => host !== ''),
    origins,
  };
}
