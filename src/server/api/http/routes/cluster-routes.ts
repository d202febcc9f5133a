/**
 * Routes for monitoring the whole cluster: its load, the doctor's findings, and a single stream with everything that
 * the console shows.
 */
import { ACTIONS, type Permissions } from '../../../access/index.js';
import { QuorateError, type MonoMs } from '../../../../foundation/base/index.js';
import { COMMANDS } from '../../../../shard/kv/index.js';
import { orFailure } from '../../../../operations/cluster.js';
import type { FactSources } from '../../../../operations/doctor.js';
import { HEALTH_STATES, SEVERITIES } from '../../../../operations/verdict.js';
import { ClusterLoad, loadSchema, type LoadSpan } from '../cluster-load.js';
import type { HttpApiDeps } from '../deps.js';
import { callControl, demand, type Caller } from '../node-calls.js';
import { invalidArgument, readQuery } from '../request-values.js';
import { errorOf, EventStream, jsonResponse, toJson } from '../responses.js';
import { flag, integer, list, object, oneOf, text, type Route, type RouteCall } from '../route.js';
import { ADMIN_PATH, type AdminRoute } from './admin-routes.js';

const FOLLOWED_MAX = 8;
/** These requests are expensive, so `/v1/live` repeats them at `COSTLY_ROUNDS` times its usual interval. */
const COSTLY = /^(advice|slot-load|prefixes|load\/hour)/;
const COSTLY_ROUNDS = 5;
/** The doctor is expensive too, but the console's headline depends on it. */
const DOCTOR_ROUNDS = 2;
const historyField = () => ({
  history: flag('Include the samples of the last five minutes instead of only the latest one.'),
});

const whoamiRoute = (): Route => ({
  method: 'GET',
  path: '/v1/whoami',
  id: 'whoami',
  tag: 'Cluster',
  summary: "Check a login and list its user's permissions",
  responses: {
    200: {
      description: 'The login is valid.',
      body: object({
        user: text("The user's name."),
        permissions: list(
          'The permissions and data commands that the user may use on at least some keys.',
          text('A permission.'),
        ),
        node: integer('The ID of the responding node, or 0 if it has not joined a cluster.'),
      }),
    },
  },
  serve({ deps, session }) {
    const { name, permissions } = session.login.principal;
    const actions = [...Object.values(ACTIONS), ...COMMANDS.filter(({ id }) => id !== 0)];
    const allowed = actions.filter((action) => permissions.allows(action));
    return Promise.resolve(
      jsonResponse({ user: name, permissions: allowed.map((action) => action.name), node: deps.nodeId() }),
    );
  },
});

export function clusterRoutes(deps: HttpApiDeps, admin: readonly AdminRoute[]): Route[] {
  const load = new ClusterLoad(deps);
  const findings = new RecentFindings();
  const readLoad = async ({ session }: RouteCall, span: LoadSpan): Promise<object> => {
    demand(session, ACTIONS.metrics);
    return load.read(span);
  };
  const spanOf = ({ query }: RouteCall): LoadSpan =>
    (query as { history?: boolean }).history === true ? 'fiveMinutes' : 'latest';
  return [
    whoamiRoute(),
    doctorRoute(findings),
    {
      method: 'GET',
      path: '/v1/load',
      id: 'load',
      tag: 'Cluster',
      summary: 'Read the request rates, latency, memory and disk usage of all nodes',
      description: `Requires the permission +${ACTIONS.metrics.name}. Each sample covers two seconds.`,
      query: object({}, historyField()),
      responses: { 200: { description: "The cluster's load.", body: loadSchema() } },
      serve: async (call) => jsonResponse(await readLoad(call, spanOf(call))),
    },
    {
      method: 'GET',
      path: '/v1/load/hour',
      id: 'loadHour',
      tag: 'Cluster',
      summary: "Read the last hour's load",
      description: `Requires the permission +${ACTIONS.metrics.name}. Each sample covers 20 seconds. A node loses its history when it restarts.`,
      responses: { 200: { description: "The cluster's load.", body: loadSchema() } },
      serve: async (call) => jsonResponse(await readLoad(call, 'hour')),
    },
    {
      method: 'GET',
      path: '/v1/live',
      id: 'live',
      tag: 'Cluster',
      summary: "Follow the cluster's load and admin GET routes in one stream",
      description:
        'The node repeats the requests listed in `follow` every two seconds, or less often in a large cluster. Whenever a ' +
        'response changes, it is sent as an event named after the request. If a request fails, the event data has an `error`. ' +
        'Each request needs its own permission and counts toward the quota. The stream closes when the login is no longer valid.',
      query: object(
        {
          follow: list(
            'The requests to follow.',
            text(
              '`load`, `load/hour`, `doctor`, or a GET route under /v1/admin/ with its query, such as `cluster` or `config/list`.',
            ),
          ).max(FOLLOWED_MAX),
        },
        historyField(),
      ),
      responses: {
        200: {
          description: 'A stream of events that continues until the client disconnects.',
          body: 'events',
        },
      },
      serve(call) {
        let span = spanOf(call);
        const nextLoad = (): Promise<object> => readLoad(call, span).finally(() => (span = 'latest'));
        const { follow } = call.query as { follow: string[] };
        const own = new Map([
          ['load', nextLoad],
          ['load/hour', () => readLoad(call, 'hour')],
          ['doctor', () => findings.read(call)],
        ]);
        const readers = follow.map((name) => ({
          name,
          read: own.get(name) ?? adminReader(call, admin, name),
        }));
        const events = new EventStream(call.request, deps.timers);
        for (const { name, read } of readers)
          repeat(call, events, name, read, () => load.intervalMs * roundsOf(name));
        return Promise.resolve(null);
      },
    },
  ];
}

function roundsOf(name: string): number {
  if (name === 'doctor') return DOCTOR_ROUNDS;
  return COSTLY.test(name) ? COSTLY_ROUNDS : 1;
}

function adminReader(call: RouteCall, admin: readonly AdminRoute[], name: string): () => Promise<object> {
  const [, path, query = ''] = /^([\w/-]+)(?:\?(\S*))?$/.exec(name) ?? [];
  const route = admin.find((other) => other.path === `${ADMIN_PATH}${path}`);
  if (route?.query === undefined)
    throw invalidArgument(`follow: expected load, doctor, or a GET route under ${ADMIN_PATH}`);
  const fields = readQuery(route.query, query);
  // A stream reports a missing coordinator at once, and its next round finds the new one.
  return () => route.run(call, path === 'cluster' ? { ...fields, noWait: true } : fields);
}

/**
 * Repeats a request, and sends an event whenever its response changes. Each request has its own schedule, so a slow
 * request doesn't delay the others. The request is skipped while the client isn't reading.
 */
function repeat(
  { deps: { timers, logger }, session: { correlationId } }: RouteCall,
  events: EventStream,
  name: string,
  read: () => Promise<object>,
  intervalMs: () => number,
): void {
  let sent = '';
  const send = async (): Promise<void> => {
    const reply = await orFailure(read());
    const json = toJson(QuorateError.is(reply) ? { error: errorOf(reply) } : reply);
    if (json !== sent) events.send(name, json);
    sent = json;
    if (QuorateError.is(reply) && reply.code === 'UNAUTHENTICATED') events.end();
    // Don't repeat a denied request, which would flood the audit trail.
    else if (!QuorateError.is(reply) || reply.code !== 'PERMISSION_DENIED') timers.after(intervalMs(), round);
  };
  const round = (): void => {
    if (events.isClosed) return;
    if (events.isFull) return void timers.after(intervalMs(), round);
    send().catch((error: unknown) => {
      logger.error('an HTTP API stream failed', { correlationId, error: String(error) });
      events.end();
    });
  };
  round();
}

/** How long the doctor's findings are cached for other callers. */
export const FINDINGS_KEPT_MS = 2_000;

const findingSchema = () =>
  object({
    kind: text('A stable identifier, such as node_down.'),
    severity: oneOf(
      "`problem` means that an administrator must act, and `unknown` that a check couldn't be made. `notice` is informational.",
      SEVERITIES,
    ),
    what: text('What was found.'),
    next: text('What to do about it.'),
    commands: list('The commands that fix it, in order.', text('A command.')),
  });

function doctorRoute(findings: RecentFindings): Route {
  return {
    method: 'GET',
    path: '/v1/doctor',
    id: 'doctor',
    tag: 'Cluster',
    summary: 'Diagnose the cluster, and get the commands that fix its problems',
    description: `Requires the permissions +${ACTIONS.status.name} and +${ACTIONS.metrics.name}. Reads the status and metrics of every node, and caches the findings for two seconds.`,
    responses: {
      200: {
        description: 'The verdict and the findings.',
        body: object({
          health: oneOf(
            "`unknown` means that a check couldn't be made, `degraded` that there is a problem, and `failing` that a problem affects requests.",
            HEALTH_STATES,
          ),
          headline: text('The verdict in one line.'),
          findings: list('The findings, most severe first.', findingSchema()),
        }),
      },
    },
    serve: async (call) => jsonResponse(await findings.read(call)),
  };
}

interface Examination {
  /** Resolves to null if the findings can't be shared with other callers. */
  readonly shared: Promise<object | null>;
  untilMs: MonoMs;
}

/**
 * Caches findings, and shares them between callers that have the same permissions. Permissions matter because they
 * determine which settings and prefixes the findings can include.
 */
export class RecentFindings {
  private readonly byPermissions = new WeakMap<Permissions, Examination>();

  constructor(private readonly findingsOf = examineLazily) {}

  async read(caller: Caller): Promise<object> {
    const {
      deps: { clock },
      session,
    } = caller;
    demand(session, ACTIONS.status);
    demand(session, ACTIONS.metrics);
    const { permissions } = session.login.principal;
    const recent = this.byPermissions.get(permissions);
    const shared = recent !== undefined && clock.monoMs() < recent.untilMs ? await recent.shared : null;
    if (shared !== null) return shared;
    let isRejected = false;
    const own = this.findingsOf(sourcesFor(caller, () => (isRejected = true)));
    const examination = {
      untilMs: Infinity,
      shared: own
        .then(
          (findings) => (isRejected ? null : findings),
          () => null,
        )
        .finally(() => (examination.untilMs = clock.monoMs() + FINDINGS_KEPT_MS)),
    };
    this.byPermissions.set(permissions, examination);
    return own;
  }
}

/**
 * Returns the sources from which the doctor reads its facts. They call `onRejected` if a call fails because the caller
 * disconnected or exceeded its quota. The findings may then be wrong.
 */
function sourcesFor({ deps, session }: Caller, onRejected: () => void): FactSources {
  const { timers } = deps;
  return {
    call: (method, request) =>
      callControl(timers, session.control(0), method, request).catch((error: unknown) => {
        if (QuorateError.is(error) && ['UNAUTHENTICATED', 'QUOTA_EXCEEDED'].includes(error.code))
          onRejected();
        throw error;
      }),
    statusOf: ({ id }) => callControl(timers, deps.controlAt(id), 'status', {}),
    async metricsPageOf({ id }) {
      const load = await orFailure(
        callControl(timers, deps.controlAt(id), 'nodeLoad', { samples: 0, withMetricsPage: true }),
      );
      return QuorateError.is(load) ? null : load.metricsPage;
    },
  };
}

async function examineLazily(sources: FactSources): Promise<object> {
  const { examineCluster } = await import('../../../../operations/doctor.js');
  const { health, headline, findings } = await examineCluster(sources);
  return { health, headline, findings };
}
