/** Where a key lives, or why it is gone (operations/explain.ts). */
import { ACTS, type Act } from '../../../access/index.js';
import type { Explanation } from '../../../operations/explain.js';
import { describeRule } from '../../../settings/rules/index.js';
import { HttpJob, requireMember } from '../jobs.js';
import { jsonResponse } from '../responses.js';
import { integer, list, object, oneOf, text, type Route } from '../route.js';
import { keyEncodingField } from './key-routes.js';

const goneSchema = () =>
  object({
    cause: oneOf(
      "`no_trace`: the shard's last changes have nothing of the key. `unknown`: they have a gap, or the key is just changing.",
      ['deleted', 'expired', 'evicted', 'cleared', 'no_trace', 'unknown'],
    ),
    version: integer('The version of that change.').nullable(),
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

export const explainRoute = (): Route => ({
  method: 'GET',
  path: '/v1/explain/{key}',
  id: 'explainKey',
  tag: 'Keys',
  summary: 'Tell where a key lives, or why it is gone',
  query: object({}, keyEncodingField()),
  responses: {
    200: {
      description: 'What is known of the key.',
      body: object({
        slot: integer('Its slot.'),
        shard: integer('The shard that has the slot.'),
        leader: integer('The node that leads the shard; 0 if that is not known.'),
        replicas: list('The nodes that have the shard.', integer('A node.')),
        stored: object({
          type: text('Its data type: string, list, hash, set, zset or stream.'),
          elements: integer('The number of its elements; null for a string.').nullable(),
          version: integer('Its version.'),
          bytes: integer('The length of a string, or what a collection counts against the memory limit.'),
          ttlMs: integer('The time to live that is left.').nullable(),
        }).nullable(),
        gone: goneSchema().nullable(),
        rules: list(
          'The rules whose prefix the key has.',
          object({ pattern: text('The prefix.'), rule: text('What holds for it.') }),
        ),
        notes: list('What could not be found out, and why.', text('A note.')),
      }),
    },
  },
  async serve(call) {
    const { deps, session, key } = call;
    requireMember(deps);
    const { explain } = await import('../data-jobs.js');
    const lacking = (act: Act): string | null =>
      session.login.principal.permissions.allows(act) ? null : act.name;
    const lacks = { rules: lacking(ACTS.readSettings), trace: lacking(ACTS.traceKey) };
    const job = new HttpJob(call, deps.logger, null);
    const explaining = explain(job, { key, withEntry: false, nodes: deps.members(), lacks });
    return jsonResponse(responseOf(await explaining.finally(() => job.close())));
  },
});

function responseOf({
  slot,
  shard,
  leader,
  replicas,
  type,
  elements,
  version,
  bytes,
  ttlMs,
  gone,
  rules,
  notes,
}: Explanation): object {
  return {
    slot,
    shard,
    leader: leader?.node ?? 0,
    replicas: replicas.flatMap(({ node }) => node ?? []),
    stored: version === null ? null : { type, elements, version, bytes, ttlMs },
    gone: gone && {
      cause: gone.cause === 'never_seen' ? 'no_trace' : gone.cause,
      version: gone.version,
      requests: (gone.requests ?? []).map((request) => ({ ...request, ageMs: Math.round(request.ageMs) })),
    },
    rules: (rules ?? []).map((rule) => ({ pattern: rule.pattern, rule: describeRule(rule) })),
    notes,
  };
}
