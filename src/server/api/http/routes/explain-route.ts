/** The route that explains where a key is stored, or why it is missing (operations/explain.ts). */
import { ACTIONS, type Action } from '../../../access/index.js';
import type { Explanation } from '../../../../operations/explain.js';
import { describeRule } from '../../../../foundation/settings/rules/index.js';
import { jsonResponse } from '../responses.js';
import { integer, list, object, oneOf, text, type Route } from '../route.js';
import { keyEncodingField } from './key-routes.js';

const goneSchema = () =>
  object({
    cause: oneOf(
      "`no_trace` means that the key does not appear in the shard's recent changes. `unknown` means that those changes have a gap, or that the key is changing right now.",
      ['deleted', 'expired', 'evicted', 'cleared', 'no_trace', 'unknown'],
    ),
    version: integer("The shard's version when the key was removed.").nullable(),
    ageMs: integer(
      'How long ago the key was evicted, if that is known. Requires the permission quorate|trace.',
    ).nullable(),
    requests: list(
      'Recent requests to delete the key, newest first. Requires the permission quorate|trace.',
      object({
        node: integer('The node that received the request.'),
        user: text('The user who sent the request.'),
        address: text("The client's address."),
        protocol: text('resp, grpc or http.'),
        command: text('The Redis command. For a gRPC or HTTP request, this is its Redis equivalent.'),
        ageMs: integer('How long ago the request was received.'),
      }),
    ),
  });

export const explainRoute = (): Route => ({
  method: 'GET',
  path: '/v1/explain/{key}',
  id: 'explainKey',
  tag: 'Keys',
  summary: 'Explain where a key is stored, or why it is missing',
  query: object({}, keyEncodingField()),
  responses: {
    200: {
      description: 'Information about the key.',
      body: object({
        slot: integer("The key's slot."),
        shard: integer('The shard that owns the slot.'),
        leader: integer('The node that leads the shard, or 0 if unknown.'),
        replicas: list('The nodes that have a replica of the shard.', integer('A node ID.')),
        stored: object({
          type: text("The key's data type: string, list, hash, set, zset or stream."),
          elements: integer('The number of elements, or null for a string.').nullable(),
          version: integer("The key's version."),
          bytes: integer(
            'For a string, its length. For a collection, the bytes that count toward the memory limit.',
          ),
          ttlMs: integer('The remaining TTL.').nullable(),
        }).nullable(),
        gone: goneSchema().nullable(),
        rules: list(
          'The rules whose prefixes match the key.',
          object({ pattern: text('The prefix.'), rule: text('What the rule does.') }),
        ),
        notes: list('What could not be determined, and why.', text('A note.')),
      }),
    },
  },
  async serve(call) {
    const { deps, session, key } = call;
    const { runOperation, explainKey } = await import('../operations.js');
    const lacking = (action: Action): string | null =>
      session.login.principal.permissions.allows(action) ? null : action.name;
    const lacks = { rules: lacking(ACTIONS.readSettings), trace: lacking(ACTIONS.traceKey) };
    const explanation = await runOperation(call, deps.limits.requestTimeoutMs, (admin) =>
      explainKey(admin, { key, withEntry: false, nodes: deps.members(), lacks }),
    );
    return jsonResponse(responseOf(explanation));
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
      ageMs: gone.ageMs,
      requests: (gone.requests ?? []).map((request) => ({ ...request, ageMs: Math.round(request.ageMs) })),
    },
    rules: (rules ?? []).map((rule) => ({ pattern: rule.pattern, rule: describeRule(rule) })),
    notes,
  };
}
