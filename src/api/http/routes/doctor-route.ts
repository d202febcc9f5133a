/** What `quorate doctor` finds, as this node sees the cluster. */
import { QuorateError } from '../../../base/index.js';
import { ACTS } from '../../access/index.js';
import { callControl, demand, type Caller } from '../node-calls.js';
import { jsonResponse, orFailure } from '../responses.js';
import { list, object, oneOf, text, type Route } from '../route.js';

const FINDING = object({
  kind: text('A name for programs, such as node_away.'),
  severity: oneOf('`wrong` needs an administrator; `notice` is worth knowing.', ['wrong', 'notice']),
  what: text('What was found.'),
  next: text('What to do about it.'),
  commands: list('Commands to run for that, in this order.', text('A command.')),
});

export const DOCTOR_ROUTE: Route = {
  method: 'GET',
  path: '/v1/doctor',
  id: 'doctor',
  tag: 'Cluster',
  summary: 'Find what is wrong, and the commands that fix it',
  description: `It needs the rights +${ACTS.status.name} and +${ACTS.metrics.name}. It reads the status and all metrics of every node.`,
  responses: {
    200: { description: 'The findings.', body: object({ findings: list('The worst first.', FINDING) }) },
  },
  serve: async (call) => jsonResponse(await examine(call)),
};

export async function examine({ deps, session }: Caller): Promise<object> {
  const { timers, examineCluster } = deps;
  demand(session, ACTS.status);
  demand(session, ACTS.metrics);
  if (examineCluster === undefined)
    throw new QuorateError('REFUSED', 'a node inside an application has no doctor: run `quorate doctor`');
  const findings = await examineCluster({
    call: (method, request) => callControl(timers, session.control(0), method, request),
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
