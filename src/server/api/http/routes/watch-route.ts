/** Streams key changes as server-sent events. */
import { CHANGES_FILTERS_MAX } from '../../../../shard/kv/index.js';
import { QuorateError, type Slot } from '../../../../foundation/base/index.js';
import {
  EventType,
  placementsIn,
  positionsFromText,
  positionsToText,
  WATCH_REQUEST,
  WATCH_RESPONSE,
  type MapShardMessage,
  type PositionMessage,
  type ShardChangesMessage,
} from '../../../../foundation/cache-codec/index.js';
import { bytesField } from '../bytes-text.js';
import { errorOf, EventStream } from '../responses.js';
import { CacheStream } from '../../cache-stream.js';
import { shardMap } from '../node-calls.js';
import { invalidArgument } from '../request-values.js';
import { binary, flag, list, object, text, type Route, type RouteCall } from '../route.js';

const EVENT_NAMES = new Map<number, string>(Object.entries(EventType).map(([name, type]) => [type, name]));

/**
 * A marker that is sent in the watch request. The node sends all changes from before that request, and then echoes the
 * marker. The echo triggers the `ready` event.
 */
const PROBE = 1;

export const watchRoute = (): Route => ({
  method: 'GET',
  path: '/v1/watch',
  id: 'watchKeys',
  tag: 'Keys',
  summary: 'Watch keys for changes',
  description:
    'Each event has JSON data. A `change` event has `type` (set, touched, deleted, expired, evicted or cleared), `shard`, `version`, ' +
    'and `key` or `keyBase64`. With `values`, it also has `value` or `valueBase64` for strings of up to 64 KiB. ' +
    'A change to a collection has a `name`, such as lpush, and no value. `ready` is sent once. From then on, the stream reports every change, ' +
    'or sends `resync` with the `shard` in which it may have missed some. `position` follows each group of changes, and its ID lets you resume on ' +
    'any node. `failure` has an `error`, and ends the stream. The changes of each key arrive in order, even if the key moves to another shard.',
  query: object(
    {},
    {
      prefix: list(
        'Watch the keys with these prefixes. Without any prefix or key, all keys are watched.',
        binary('A prefix.'),
      ).max(CHANGES_FILTERS_MAX),
      key: list('Watch these individual keys.', binary('A key.')).max(CHANGES_FILTERS_MAX),
      values: flag('Include the new values.'),
      from: text('Where to start: `now` (the default), `oldest`, or an event ID.'),
    },
  ),
  headers: { 'Last-Event-ID': 'Overrides `from`. Browsers send it when they reconnect.' },
  responses: {
    200: { description: 'A stream of events that continues until the client disconnects.', body: 'events' },
  },
  serve: watch,
});

async function watch(call: RouteCall): Promise<null> {
  const { request, deps } = call;
  const query = call.query as { prefix?: Uint8Array[]; key?: Uint8Array[]; values?: boolean; from?: string };
  const { key: keys = [], prefix: prefixes = keys.length === 0 ? [new Uint8Array(0)] : [] } = query;
  const from = request.header('last-event-id') || (query.from ?? 'now');
  const map = await shardMap(call);
  const { clusterId, shards } = map;
  const placements = placementsIn(map);
  const start =
    from === 'now' || from === 'oldest'
      ? { clusterId, positions: new Map<number, PositionMessage>() }
      : positionsFromText(from);
  if (start?.clusterId !== clusterId)
    throw invalidArgument('from: expected now, oldest, or the id of an event of this cluster');
  const { positions } = start;
  const watchedCount = shards.filter(
    (shard) => prefixes.length > 0 || keys.some((key) => hasSlot(shard, placements.slotOf(0, key))),
  ).length;
  let hasAllShards = positions.size > 0;
  let isReady = false;
  const message = WATCH_REQUEST.encode({
    prefixes,
    keys,
    withValues: query.values ?? false,
    from: [...positions].map(([shard, position]) => ({ shard, position })),
    fromOldest: from === 'oldest',
    probe: PROBE,
  });

  // Delay the response until the first message, so that a rejected watch gets an error status.
  return new Promise((resolve, reject) => {
    let events: EventStream | undefined;
    const changes: CacheStream = new CacheStream(call, 'watch', message, {
      onMessage(bytes) {
        events ??= new EventStream(request, deps.timers, {
          onDrain: () => changes.resume(),
          onClose: () => changes.close(),
        });
        resolve(null);
        const response = WATCH_RESPONSE.decode(bytes);
        for (const ofShard of response.shards) {
          sendChanges(events, ofShard);
          if (ofShard.ended) positions.delete(ofShard.shard);
          else positions.set(ofShard.shard, ofShard.position);
        }
        // Send a position only once it covers all shards. A client that resumed from an incomplete position would start
        // the missing shards from the present, and miss changes.
        hasAllShards ||= response.probe === PROBE || positions.size >= watchedCount;
        if (hasAllShards) events.send('position', '{}', positionsToText(clusterId, positions));
        if (!isReady && response.probe === PROBE) events.send('ready', '{}');
        isReady ||= response.probe === PROBE;
        return !events.isFull;
      },
      onEnd(failure) {
        const error = new QuorateError(
          failure?.code ?? 'UNAVAILABLE',
          failure?.message ?? 'the node is shutting down',
        );
        events?.send('failure', JSON.stringify({ error: errorOf(error) }));
        events?.end();
        reject(error);
      },
    });
  });
}

export function hasSlot({ firstSlot, lastSlot }: MapShardMessage, slot: Slot): boolean {
  return slot >= firstSlot && slot <= lastSlot;
}

function sendChanges(events: EventStream, { shard, events: changes, resync }: ShardChangesMessage): void {
  for (const { type, name, key, position, hasValue, value } of changes) {
    const change = {
      type: EVENT_NAMES.get(type),
      ...(name !== '' && { name }),
      shard,
      version: position.version,
      ...(type !== EventType.cleared && bytesField('key', key)),
      ...(hasValue && bytesField('value', value)),
    };
    events.send('change', JSON.stringify(change));
  }
  if (resync) events.send('resync', JSON.stringify({ shard }));
}
