/** Handles the debug calls in monitor.proto, or forwards them to the node that they name. */
import { correlationIdOf, VERSION, type NodeId } from '../../foundation/base/index.js';
import {
  LOG_COMPONENTS,
  LOG_LEVEL_MS_MAX,
  LOG_LEVELS,
  PROFILE_MS_MAX,
  type ControlFailure,
  type ControlMethods,
  type Diagnostics,
  type NodePorts,
} from '../../foundation/ports/index.js';
import { withoutSecrets, type NodeSettings } from '../../foundation/settings/index.js';
import type { Replied, NodeCalls } from '../../cluster/membership/index.js';

const CALL_MS = 5_000;
const EMBEDDED: ControlFailure = {
  code: 'REJECTED',
  message: 'this node is embedded in an application, which controls its log and its process',
};

export interface DebugServiceDeps extends Pick<
  NodePorts,
  'diagnostics' | 'logger' | 'readProcess' | 'renderMetrics'
> {
  readonly nodeId: NodeId;
  readonly settings: NodeSettings;
  readonly calls: NodeCalls;
}

type DebugMethod = 'logLevel' | 'traceClient' | 'profile' | 'nodeReport';
type Request<M extends DebugMethod> = ControlMethods[M]['request'];

export class DebugService {
  constructor(private readonly deps: DebugServiceDeps) {}

  logLevel(request: Request<'logLevel'>, reply: Replied<'logLevel'>): void {
    const { levels, forMs } = request;
    const changes = levels.map((text) => {
      const [, name, levelName] = /^(\w+)=(\w+)$/.exec(text) ?? [];
      const components = LOG_COMPONENTS.filter((known) => name === known || name === 'all');
      const level = levelName === 'default' ? null : LOG_LEVELS.find((known) => known === levelName);
      return { components, level };
    });
    if (changes.some(({ components, level }) => components.length === 0 || level === undefined)) {
      const known = `all, ${LOG_COMPONENTS.join(', ')}; the levels are ${LOG_LEVELS.join(', ')} and default`;
      return reply(invalid(`expected COMPONENT=LEVEL: the components are ${known}`), null);
    }
    if (levels.length > 0 && (forMs === 0 || forMs > LOG_LEVEL_MS_MAX))
      return reply(invalid('a log level change needs a duration of at most 24 hours'), null);
    this.atNode('logLevel', request, CALL_MS, reply, ({ logs }) => {
      if (levels.length > 0)
        this.deps.logger.warn('log levels changed', {
          correlationId: correlationIdOf(request),
          levels,
          forMs,
        });
      for (const { components, level = null } of changes)
        for (const component of components) logs.setLevel(component, level, forMs);
      reply(null, { levels: logs.levels() });
    });
  }

  traceClient(request: Request<'traceClient'>, reply: Replied<'traceClient'>): void {
    if (!/^[\w.:[\]%-]{1,64}$/.test(request.address))
      return reply(invalid('the client address must be HOST:PORT or HOST'), null);
    this.atNode('traceClient', request, CALL_MS, reply, (diagnostics) => {
      const traced = diagnostics.traceClient(request.address);
      if (traced !== null) reply(null, traced);
      else reply({ code: 'REJECTED', message: 'too many other clients are being traced' }, null);
    });
  }

  profile(request: Request<'profile'>, reply: Replied<'profile'>): void {
    const { isHeapProfile, durationMs } = request;
    if (durationMs === 0 || durationMs > PROFILE_MS_MAX)
      return reply(invalid('a profile needs a duration of at most 5 minutes'), null);
    this.atNode('profile', request, durationMs + 4 * CALL_MS, reply, (diagnostics) =>
      diagnostics.profile(isHeapProfile ? 'heap' : 'cpu', durationMs, (problem, gzip) => {
        if (gzip !== null) reply(null, { gzip });
        else reply({ code: 'REJECTED', message: problem ?? 'no profile was recorded' }, null);
      }),
    );
  }

  nodeReport(request: Request<'nodeReport'>, reply: Replied<'nodeReport'>): void {
    if (this.isForAnother(request)) return this.passOn('nodeReport', request, CALL_MS, reply);
    const { nodeId, settings, diagnostics, readProcess, renderMetrics } = this.deps;
    const facts = JSON.stringify(
      { node: nodeId, version: VERSION, process: readProcess(), settings: withoutSecrets(settings) },
      null,
      2,
    );
    const logLines = diagnostics?.logs.recentLines() ?? [];
    renderMetrics((metricsPage) => reply(null, { facts, metricsPage, logLines }));
  }

  private atNode<M extends DebugMethod>(
    method: M,
    request: Request<M>,
    deadlineMs: number,
    reply: Replied<M>,
    here: (diagnostics: Diagnostics) => void,
  ): void {
    const { diagnostics } = this.deps;
    if (this.isForAnother(request)) this.passOn(method, request, deadlineMs, reply);
    else if (diagnostics === undefined) reply(EMBEDDED, null);
    else here(diagnostics);
  }

  private isForAnother({ node }: Request<DebugMethod>): boolean {
    return node !== 0 && node !== this.deps.nodeId;
  }

  private passOn<M extends DebugMethod>(
    method: M,
    request: Request<M>,
    deadlineMs: number,
    reply: Replied<M>,
  ): void {
    this.deps.calls.ask(request.node, method, { ...request, node: 0 }, deadlineMs, reply);
  }
}

function invalid(message: string): ControlFailure {
  return { code: 'INVALID_ARGUMENT', message };
}
