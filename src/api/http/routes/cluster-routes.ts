/** Routes that watch the whole cluster: its load, and one stream with everything that the console shows. */
import { QuorateError } from '../../../base/index.js';
import { ACTS } from '../../../access/index.js';
import { ClusterLoad, LOAD_SCHEMA } from '../cluster-load.js';
import type { HttpApiDeps } from '../deps.js';
import { EventStream } from '../event-stream.js';
import { demand } from '../node-calls.js';
import { invalidArgument, readQuery } from '../request-values.js';
import { errorOf, jsonResponse, orFailure, toJson } from '../responses.js';
import { flag, integer, list, object, text, type Route, type RouteCall } from '../route.js';
import { ADMIN_PATH, type AdminRoute } from './admin-routes.js';
import { doctorRoute, RecentFindings } from './doctor-route.js';

const FOLLOWED_MAX = 8;
/** These are repeated only in one of so many rounds. */
const COSTLY = /^(doctor|advice|slot-load)/;
const COSTLY_ROUNDS = 5;
const HISTORY = {
  history: flag('Begin with the samples of the last five minutes, and not only the newest.'),
};

const WHOAMI_ROUTE: Route = {
  method: 'GET',
  path: '/v1/whoami',
  id: 'whoami',
  tag: 'Cluster',
  summary: 'Check a login, and tell what its user may do',
  responses: {
    200: {
      description: 'The login is accepted.',
      body: object({
        user: text('The user.'),
        rights: list('The acts of this API that it may do, on some keys at least.', text('A right.')),
        node: integer('The node that answers; 0 while it belongs to no cluster.'),
      }),
    },
  },
  serve({ deps, session }) {
    const { name, permissions } = session.login.principal;
    const rights = Object.values(ACTS).filter((act) => permissions.allows(act));
    return Promise.resolve(
      jsonResponse({ user: name, rights: rights.map((act) => act.name), node: deps.nodeId() }),
    );
  },
};

export function clusterRoutes(deps: HttpApiDeps, admin: readonly AdminRoute[]): Route[] {
  const load = new ClusterLoad(deps);
  const findings = new RecentFindings();
  const readLoad = async ({ session }: RouteCall, withHistory: boolean): Promise<object> => {
    demand(session, ACTS.metrics);
    return load.read(withHistory);
  };
  const wantsHistory = ({ query }: RouteCall): boolean => 'history' in query && query.history === true;
  return [
    WHOAMI_ROUTE,
    doctorRoute(findings),
    {
      method: 'GET',
      path: '/v1/load',
      id: 'load',
      tag: 'Cluster',
      summary: 'Read rates, latencies, memory and disk of all nodes',
      description: `It needs the right +${ACTS.metrics.name}. A sample covers two seconds.`,
      query: object({}, HISTORY),
      responses: { 200: { description: 'The load of the cluster.', body: LOAD_SCHEMA } },
      serve: async (call) => jsonResponse(await readLoad(call, wantsHistory(call))),
    },
    {
      method: 'GET',
      path: '/v1/live',
      id: 'live',
      tag: 'Cluster',
      summary: 'Follow the load and administrative reads, in one stream',
      description:
        'Every two seconds, and less often in a large cluster, the node repeats the requests that `follow` names. It sends a ' +
        'response if that differs from the last one, as an event with the name that was given. A request that fails has `error` ' +
        'as its data. Each one needs its right, and counts for the quota. The stream ends with its login.',
      query: object(
        {
          follow: {
            ...list(
              'What is to be followed.',
              text(
                '`load`, `doctor`, or a GET behind /v1/admin/ with its query, such as `cluster` or `config/list`.',
              ),
            ),
            maxItems: FOLLOWED_MAX,
          },
        },
        HISTORY,
      ),
      responses: { 200: { description: 'Events, until the client leaves.', body: 'events' } },
      serve(call) {
        let withHistory = wantsHistory(call);
        const nextLoad = (): Promise<object> =>
          readLoad(call, withHistory).finally(() => (withHistory = false));
        const { follow } = call.query as { follow: string[] };
        const own = new Map([
          ['load', nextLoad],
          ['doctor', () => findings.read(call)],
        ]);
        const readers = follow.map((name) => ({
          name,
          read: own.get(name) ?? adminReader(call, admin, name),
        }));
        const events = new EventStream(call.request, deps.timers);
        for (const { name, read } of readers)
          repeat(call, events, name, read, () => load.intervalMs * (COSTLY.test(name) ? COSTLY_ROUNDS : 1));
        return Promise.resolve(null);
      },
    },
  ];
}

function adminReader(call: RouteCall, admin: readonly AdminRoute[], name: string): () => Promise<object> {
  const [, path, query = ''] = /^([\w/-]+)(?:\?(\S*))?$/.exec(name) ?? [];
  const route = admin.find((other) => other.path === `${ADMIN_PATH}${path}`);
  if (route?.query === undefined)
    throw invalidArgument(`follow: expected load, doctor, or a GET behind ${ADMIN_PATH}`);
  const fields = readQuery(route.query, query);
  return () => route.run(call, fields);
}

/** Each request has its own rounds, so that a slow one holds up no other. A client that doesn't read misses rounds. */
function repeat(
  { deps: { timers, logger }, session: { correlationId } }: RouteCall,
  events: EventStream,
  name: string,
  read: () => Promise<object>,
  intervalMs: () => number,
): void {
  let sent = '';
  const send = async (): Promise<void> => {
    const answer = await orFailure(read());
    const json = toJson(QuorateError.is(answer) ? { error: errorOf(answer) } : answer);
    if (json !== sent) events.send(name, json);
    sent = json;
    if (QuorateError.is(answer) && answer.code === 'UNAUTHENTICATED') events.end();
    // Asking again would fill the audit trail.
    else if (!QuorateError.is(answer) || answer.code !== 'PERMISSION_DENIED')
      timers.after(intervalMs(), round);
  };
  const round = (): void => {
    if (events.isClosed) return;
    if (events.isFull) return void timers.after(intervalMs(), round);
    send().catch((error: unknown) => {
      logger.error('a stream of the HTTP API failed', { correlationId, error: String(error) });
      events.end();
    });
  };
  round();
}
