/** The route that explains where a key is stored, or why it is missing (operations/explain.ts). */
import { ACTIONS, type Action } from '../../../access/index.js';
import type { Explanation, Gone } from '../../../../operations/explain.js';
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
        tags: list(
          "The tags that the SDK stored the value with. If they can't be read, this is null, and `notes` says why.",
          object({
            name: text('The tag.'),
            state: oneOf(
              'After a `hard` invalidation, the SDK treats the value as missing. After a `soft` one, `getOrLoad` returns it while it loads a new value. For `hard`, `gone` says what happened to the key that tracks the tag.',
              ['valid', 'soft', 'hard'],
            ),
            gone: goneSchema().nullable(),
          }),
        ).nullable(),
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
    let tagsNote: string | null = null;
    const onUnknownTags = ({ message }: Error): void => {
      tagsNote = `couldn't read the value's tags, so it may have been invalidated: ${message}`;
    };
    const explanation = await runOperation(call, deps.limits.requestTimeoutMs, (admin) =>
      explainKey(admin, { key, onUnknownTags, nodes: deps.members(), lacks }),
    );
    return jsonResponse(responseOf(explanation, tagsNote));
  },
});

function responseOf(
  {
    slot,
    shard,
    leader,
    replicas,
    type,
    elements,
    version,
    bytes,
    ttlMs,
    entry,
    gone,
    rules,
    notes,
  }: Explanation,
  tagsNote: string | null,
): object {
  return {
    slot,
    shard,
    leader: leader?.node ?? 0,
    replicas: replicas.flatMap(({ node }) => node ?? []),
    stored: version === null ? null : { type, elements, version, bytes, ttlMs },
    gone: gone && goneOf(gone),
    tags:
      tagsNote === null
        ? (entry?.tags ?? []).map((tag) => ({ ...tag, gone: tag.gone && goneOf(tag.gone) }))
        : null,
    rules: (rules ?? []).map((rule) => ({ pattern: rule.pattern, rule: describeRule(rule) })),
    notes: tagsNote === null ? notes : [tagsNote, ...notes],
  };
}

function goneOf({ cause, version, ageMs, requests }: Gone): object {
  return {
    cause: cause === 'never_seen' ? 'no_trace' : cause,
    version,
    ageMs,
    requests: (requests ?? []).map((request) => ({ ...request, ageMs: Math.round(request.ageMs) })),
  };
}
