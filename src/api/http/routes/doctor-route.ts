/** What `quorate doctor` finds, as this node sees the cluster. */
import { QuorateError, type MonoMs } from '../../../base/index.js';
import { ACTS, type Permissions } from '../../../access/index.js';
import { callControl, demand, type Caller } from '../node-calls.js';
import { jsonResponse, orFailure } from '../responses.js';
import { list, object, oneOf, text, type Route } from '../route.js';

/** Findings are given to further callers for this long. */
export const FINDINGS_KEPT_MS = 2_000;

const FINDING = object({
  kind: text('A name for programs, such as node_away.'),
  severity: oneOf('`wrong` needs an administrator; `notice` is worth knowing.', ['wrong', 'notice']),
  what: text('What was found.'),
  next: text('What to do about it.'),
  commands: list('Commands to run for that, in this order.', text('A command.')),
});

export function doctorRoute(findings: RecentFindings): Route {
  return {
    method: 'GET',
    path: '/v1/doctor',
    id: 'doctor',
    tag: 'Cluster',
    summary: 'Find what is wrong, and the commands that fix it',
    description: `It needs the rights +${ACTS.status.name} and +${ACTS.metrics.name}. It reads the status and all metrics of every node, and keeps the findings for two seconds.`,
    responses: {
      200: { description: 'The findings.', body: object({ findings: list('The worst first.', FINDING) }) },
    },
    serve: async (call) => jsonResponse(await findings.read(call)),
  };
}

interface Examination {
  /** Resolves to null if the findings are of no use to others. */
  readonly shared: Promise<object | null>;
  untilMs: MonoMs;
}

/** Callers share an examination, but only those with the same rights: these decide which settings and prefixes it sees. */
export class RecentFindings {
  private readonly byRights = new WeakMap<Permissions, Examination>();

  async read(caller: Caller): Promise<object> {
    const {
      deps: { clock },
      session,
    } = caller;
    demand(session, ACTS.status);
    demand(session, ACTS.metrics);
    const { permissions } = session.login.principal;
    const recent = this.byRights.get(permissions);
    const shared = recent !== undefined && clock.monoMs() < recent.untilMs ? await recent.shared : null;
    if (shared !== null) return shared;
    let isRefused = false;
    const own = examine(caller, () => (isRefused = true));
    const examination = {
      untilMs: Infinity,
      shared: own
        .then(
          (findings) => (isRefused ? null : findings),
          () => null,
        )
        .finally(() => (examination.untilMs = clock.monoMs() + FINDINGS_KEPT_MS)),
    };
    this.byRights.set(permissions, examination);
    return own;
  }
}

/** `onRefused`: a call has failed because the caller has left or used up its quota, so the findings may be wrong. */
async function examine({ deps, session }: Caller, onRefused: () => void): Promise<object> {
  const { timers, examineCluster } = deps;
  if (examineCluster === undefined)
    throw new QuorateError('REFUSED', 'a node inside an application has no doctor: run `quorate doctor`');
  const findings = await examineCluster({
    call: (method, request) =>
      callControl(timers, session.control(0), method, request).catch((error: unknown) => {
        if (QuorateError.is(error) && ['UNAUTHENTICATED', 'QUOTA_EXCEEDED'].includes(error.code)) onRefused();
        throw error;
      }),
    statusOf: ({ id }) => callControl(timers, deps.controlAt(id), 'status', {}),
    async metricsPageOf({ id }) {
      const load = await orFailure(
        callControl(timers, deps.controlAt(id), 'nodeLoad', { samples: 0, withMetricsPage: true }),
      );
      return QuorateError.is(load) ? null : load.metricsPage;
    },
  });
  return { findings };
}
