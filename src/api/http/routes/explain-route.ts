/** Where a key lives, and why it is gone: the facts of `quorate explain` that need no SDK. */
import { encodeUtf8, equalBytes, must, QuorateError, slotOfKey } from '../../../base/index.js';
import { EventType, WATCH_REQUEST, WATCH_RESPONSE, type EventMessage } from '../../../codec/cache/index.js';
import { RULE_SETTING } from '../../../settings/rules/index.js';
import { ACTS, type Act } from '../../../access/index.js';
import { askEach, CacheStream, callControl, shardMap } from '../node-calls.js';
import { jsonResponse, orFailure } from '../responses.js';
import { integer, list, nullable, object, oneOf, text, type Route, type RouteCall } from '../route.js';
import { KEY_ENCODING, runOne } from './key-routes.js';
import { EVENT_NAMES, hasKey } from './watch-route.js';

const REQUESTS_SHOWN_MAX = 5;

const GONE = object({
  cause: oneOf(
    "`no_trace`: the shard's last changes have nothing of the key. `unknown`: they have a gap, or the key is just changing.",
    ['deleted', 'expired', 'evicted', 'cleared', 'no_trace', 'unknown'],
  ),
  version: nullable(integer('The version of that change.')),
  requests: list(
    'Recent requests to delete it, the newest first. It needs the right quorate|trace.',
    object({
      node: integer('The node that got the request.'),
      user: text('Its user.'),
      address: text('The address of its client.'),
      protocol: text('resp, grpc or http.'),
      command: text('The Redis command, or the one that does the same.'),
      ageMs: integer('How long ago it was.'),
    }),
  ),
});

export const EXPLAIN_ROUTE: Route = {
  method: 'GET',
  path: '/v1/explain/{key}',
  id: 'explainKey',
  tag: 'Keys',
  summary: 'Tell where a key lives, or why it is gone',
  query: object({}, KEY_ENCODING),
  responses: {
    200: {
      description: 'What is known of the key.',
      body: object({
        slot: integer('Its slot.'),
        shard: integer('The shard that has the slot.'),
        leader: integer('The node that leads the shard; 0 if that is not known.'),
        replicas: list('The nodes that have the shard.', integer('A node.')),
        stored: nullable(
          object({
            version: integer('Its version.'),
            bytes: integer('The size of its value.'),
            ttlMs: nullable(integer('The time to live that is left.')),
          }),
        ),
        gone: nullable(GONE),
        rules: list(
          'The rules whose prefix the key has.',
          object({ pattern: text('The prefix.'), rule: text('What holds for it.') }),
        ),
        notes: list('What could not be found out, and why.', text('A note.')),
      }),
    },
  },
  async serve(call) {
    const { key } = call;
    const { found, version, value, ttlMs } = await runOne(call, (w) => w.get(0, key, true));
    const {
      id: shard,
      leader,
      nodes,
    } = must(
      (await shardMap(call)).shards.find((other) => hasKey(other, key)),
      'the shard of a key',
    );
    const notes: string[] = [];
    return jsonResponse({
      slot: slotOfKey(key),
      shard,
      leader,
      replicas: nodes,
      stored: found ? { version, bytes: value.length, ttlMs: ttlMs || null } : null,
      gone: found ? null : await whyGone(call, shard, notes),
      rules: await rulesFor(call, notes),
      notes,
    });
  },
};

/** A call that would be refused is not made, so that the audit trail has no refusal that the user didn't cause. */
function lacks({ session }: RouteCall, act: Act, what: string, notes: string[]): boolean {
  const isAllowed = session.login.principal.permissions.allows(act);
  if (!isAllowed) notes.push(`${what} is not shown without the right +${act.name}`);
  return !isAllowed;
}

async function rulesFor(call: RouteCall, notes: string[]): Promise<object[]> {
  if (lacks(call, ACTS.readSettings, 'which rules hold', notes)) return [];
  const request = { action: 'list', name: RULE_SETTING, value: '' } as const;
  const config = await orFailure(callControl(call.deps.timers, call.session.control(0), 'config', request));
  if (QuorateError.is(config)) notes.push(`the rules are not known: ${config.message}`);
  return (QuorateError.is(config) ? [] : config.settings).flatMap(({ name, value }) => {
    const pattern = name.slice(RULE_SETTING.length);
    const prefix = encodeUtf8(pattern.slice(0, -1));
    return equalBytes(call.key.subarray(0, prefix.length), prefix) ? [{ pattern, rule: value }] : [];
  });
}

async function whyGone(call: RouteCall, shard: number, notes: string[]): Promise<object> {
  const { deps, session, key } = call;
  const last = await lastChange(call);
  const isWrite = last === 'gap' || last?.type === EventType.set || last?.type === EventType.touched;
  if (last === null || isWrite)
    return { cause: isWrite ? 'unknown' : 'no_trace', version: null, requests: [] };
  const cause = EVENT_NAMES.get(last.type);
  const hasSender =
    (cause === 'deleted' || cause === 'cleared') && !lacks(call, ACTS.traceKey, 'who deleted it', notes);
  const ofNodes = await askEach(hasSender ? deps.members() : [], async (node) => {
    const trace = await orFailure(
      callControl(deps.timers, session.control(node), 'traceKey', { key, shard }),
    );
    if (QuorateError.is(trace)) notes.push(`what node ${node} remembers is not known: ${trace.message}`);
    return (QuorateError.is(trace) ? [] : trace.deletions).flatMap(({ isOfAllKeys, ...request }) =>
      isOfAllKeys === (cause === 'cleared') ? [{ node, ...request, ageMs: Math.round(request.ageMs) }] : [],
    );
  });
  const requests = ofNodes.flat().sort((a, b) => a.ageMs - b.ageMs);
  return { cause, version: last.position.version, requests: requests.slice(0, REQUESTS_SHOWN_MAX) };
}

/** Reads the change feed of the key's shard from its oldest change. Null: it has nothing of the key. */
function lastChange(call: RouteCall): Promise<EventMessage | 'gap' | null> {
  const { timers, limits } = call.deps;
  return new Promise((resolve, reject) => {
    let last: EventMessage | 'gap' | null = null;
    const end = (error: QuorateError | null): void => {
      cancel();
      stream.close();
      if (error === null) resolve(last);
      else reject(error);
    };
    const cancel = timers.after(limits.requestTimeoutMs, () =>
      end(new QuorateError('DEADLINE_EXCEEDED', "the shard's changes could not be read in time")),
    );
    const stream = new CacheStream(
      call,
      'watch',
      WATCH_REQUEST.encode({ keys: [call.key], fromOldest: true, probe: 1 }),
      {
        onMessage(bytes) {
          for (const { events, resync, probe } of WATCH_RESPONSE.decode(bytes).shards) {
            for (const event of events) {
              // Clearing a shard explains nothing of a key that was gone before.
              const wasGone = last !== null && (last === 'gap' || last.type > EventType.touched);
              if (event.type !== EventType.cleared || !wasGone) last = event;
            }
            if (resync) last = 'gap';
            if (probe !== 0) end(null);
          }
          return true;
        },
        onEnd: (failure) =>
          end(new QuorateError(failure?.code ?? 'UNAVAILABLE', failure?.message ?? 'the node is stopping')),
      },
    );
  });
}
