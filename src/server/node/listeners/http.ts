/** What a node serves over HTTP: health checks, metrics, the console and the HTTP API. */
import { ACTIONS } from '../../access/index.js';
import { HttpApi, isOwnHost, hostRejection, type ApiExposure } from '../../api/index.js';
import type { NodeId } from '../../../foundation/base/index.js';
import type {
  ControlHandler,
  HttpRequest,
  HttpResponse,
  NodePorts,
} from '../../../foundation/ports/index.js';
import { splitAddress, tlsOfListener, type NodeSettings } from '../../../foundation/settings/index.js';
import { NODE_ONLY_CALLS, permissionFor, type CallLogins } from '../../admin/index.js';
import { nameGroups, type NodeStatus } from '../../../cluster/membership/index.js';
import type { ClusterNode } from '../cluster-node.js';

// ---- http pages -------------------------------------------------------------------------------------------------
//
// A node's HTTP endpoints: `/healthz`, `/readyz` and `/metrics`. The first two are for process supervisors and need no
// login. All other paths belong to the API and the console.

const STATUSES: Readonly<Record<string, number>> = { UNAUTHENTICATED: 401, QUOTA_EXCEEDED: 429 };

const PAGES = ['/healthz', '/readyz', '/metrics'];
const ONLY_GET: HttpResponse = {
  status: 405,
  contentType: 'text/plain',
  body: 'only GET and HEAD are allowed\n',
  headers: { allow: 'GET, HEAD' },
};
const ASK_FOR_PASSWORD = { 'www-authenticate': 'Basic realm="quorate", charset="UTF-8"' };

type Reply = (response: HttpResponse) => void;

export interface HttpPagesDeps extends NodeHttpApiDeps {
  readonly status: () => NodeStatus;
}

/** Returns the HTTP listener's request handler. */
export function httpPages(deps: HttpPagesDeps): (request: HttpRequest, reply: Reply) => void {
  let api: HttpApi | undefined;
  return (request, reply) => {
    if (!PAGES.includes(request.path)) (api ??= httpApiOf(deps)).serve(request, reply);
    else if (request.method !== 'GET' && request.method !== 'HEAD') reply(ONLY_GET);
    else servePage(request, deps, reply);
  };
}

function servePage(request: HttpRequest, deps: HttpPagesDeps, send: Reply): void {
  const { ports, logins } = deps;
  const exposure = exposureOf(deps.settings);
  // Load balancers may probe with any host name, so unknown names are accepted. But a malicious web page could
  // point its own name at this node and read the response (DNS rebinding). So a health check with an unknown host name
  // gets only the status code, and no body.
  const isStatusOnly = request.path !== '/metrics' && !isOwnHost(request, exposure);
  const reply: Reply = (response) =>
    send(isStatusOnly ? { ...response, contentType: 'text/plain', body: '' } : response);
  const serverProblem = ports.serverProblem?.() ?? '';
  switch (request.path) {
    case '/healthz': {
      const whyDead = deps.member()?.readiness.whyDead() || serverProblem;
      reply({ status: whyDead === '' ? 200 : 503, contentType: 'text/plain', body: `${whyDead || 'ok'}\n` });
      return;
    }
    case '/readyz': {
      const status = deps.status();
      const ready = status.ready && serverProblem === '';
      const missing = serverProblem === '' ? status.missing : [serverProblem, ...status.missing];
      const { unserved, addressProblems, secretProblems } = status;
      const others = unserved.length === 0 ? {} : { unserved: nameGroups(unserved) };
      const problems = addressProblems.length === 0 ? {} : { addressProblems };
      const secrets = secretProblems.length === 0 ? {} : { secretProblems };
      const body = JSON.stringify({ ready, missing, ...others, ...problems, ...secrets }) + '\n';
      reply({ status: ready ? 200 : 503, contentType: 'application/json', body });
      return;
    }
    default:
      logins.checkPage(
        request.caller,
        request.header('authorization'),
        logins.correlationIdOf(request.header('traceparent')),
        ACTIONS.metrics,
        (login) => hostRejection(request, login, exposure),
        (failure) => {
          if (failure === null)
            ports.renderMetrics((body, contentType) => reply({ status: 200, contentType, body }));
          else
            reply({
              status: STATUSES[failure.code] ?? 403,
              contentType: 'text/plain',
              body: `${failure.message}\n`,
              headers: failure.code === 'UNAUTHENTICATED' ? ASK_FOR_PASSWORD : {},
            });
        },
      );
  }
}

// ---- http api ---------------------------------------------------------------------------------------------------
//
// Provides the HTTP API (server/api/http) with logins, control calls and access to the other nodes.

/** A node that takes longer than this to report its load counts as unresponsive. */
const LOAD_MS_MAX = 2_000;

export interface NodeHttpApiDeps {
  readonly ports: NodePorts;
  readonly settings: NodeSettings;
  readonly logins: CallLogins;
  /** Returns null until the node is a cluster member. */
  readonly member: () => ClusterNode | null;
}

function httpApiOf({ ports, settings, logins, member }: NodeHttpApiDeps): HttpApi {
  const controlAt =
    (node: NodeId): ControlHandler =>
    (method, request, reply) => {
      const calls = member()?.calls;
      const deadlineMs = method === 'nodeLoad' ? LOAD_MS_MAX : settings.limits.requestTimeoutMs;
      if (calls !== undefined) calls.ask(node, method, request, deadlineMs, reply);
      else reply({ code: 'NOT_INITIALIZED', message: "this node isn't a member of a cluster yet" }, null);
    };
  const members = () => (member()?.view.state.nodes ?? []).filter(({ state }) => state !== 'removed');
  return new HttpApi({
    ...ports,
    limits: settings.limits,
    exposure: exposureOf(settings),
    correlationIdOf: (traceParent) => logins.correlationIdOf(traceParent),
    logIn: (caller, authorization, correlationId, done) =>
      logins.sessionFor(caller, authorization, correlationId, controlAt, done),
    permissionFor: (method, request) => (NODE_ONLY_CALLS.has(method) ? null : permissionFor(method, request)),
    controlAt,
    grpcAddress: () => member()?.options.self.addresses.grpc ?? '',
    // A wiped node comes back at its old address with a new id.
    memberAt: (address) => members().findLast(({ addresses }) => addresses.grpc === address)?.id ?? 0,
    nodeId: () => member()?.host.nodeId ?? 0,
    members: () => members().map(({ id, addresses }) => ({ id, grpc: addresses.grpc })),
  });
}

function exposureOf(settings: NodeSettings): ApiExposure {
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
