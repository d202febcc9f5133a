/**
 * Pub/Sub commands. Each node keeps its own clients' subscriptions, and messages reach the subscribers on all nodes
 * (pubsub/cluster-messages.ts). Messages aren't stored, so a client gets only what is published while it is subscribed.
 */
import { ByteWriter, copyBytes, Glob } from '../../../../foundation/base/index.js';
import {
  KEY_BYTES_MAX,
  Outcome,
  patternAt,
  putArray,
  putBytes,
  putErrorText,
  putFailed,
  putInt,
  quoted,
  writeArray,
  writeBulkBytes,
  writeError,
  writeInt,
  writeNull,
  writePushHeader,
  writeSimple,
  type Arguments,
} from '../../../../shard/protocol/index.js';
import type { CommandContext, NodeCommand, Subcommand } from '../command-context.js';
import {
  LISTING_BYTES_MAX,
  MAPPED_NAME_BYTES_MAX,
  SENTINEL_SUBSCRIPTION_BYTES_MAX,
  SUBSCRIPTION_BYTES_MAX,
} from '../limits.js';
import { holdReplies } from '../pubsub/hold-replies.js';
import {
  bytesOfName,
  ClientSubscriptions,
  DELIVERED_LATER,
  nameOfBytes,
  SUBSCRIPTION_BYTES,
  type SubscriptionKind,
  type Subscriptions,
} from '../pubsub/subscriptions.js';

const CHANNEL_TOO_LONG = `ERR channel is longer than ${MAPPED_NAME_BYTES_MAX} bytes`;
const LISTING_TOO_LARGE = `ERR the list of matching names is larger than ${LISTING_BYTES_MAX} bytes`;
const OVERLOADED = 'TRYAGAIN too much Pub/Sub work is queued on this node';
const TIMED_OUT = "TRYAGAIN a node with subscribers didn't answer in time";
const LISTING_ERRORS = { tooLarge: LISTING_TOO_LARGE, overloaded: OVERLOADED, timedOut: TIMED_OUT };
const NOT_PUBLISHED = `${OVERLOADED}; nothing was published`;
const NOT_CONFIRMED =
  "some subscribers may not have got the message, because this node can't reach the majority; publish through another node";

/** Returns the arguments starting at `first`, with one character per byte. */
function namesOf(args: Arguments, first: number): string[] {
  const names: string[] = [];
  for (let i = first; i < args.count; i++) names.push(nameOfBytes(args.bytes, args.start(i), args.end(i)));
  return names;
}

// SUBSCRIBE and UNSUBSCRIBE send one reply per channel or pattern, in the same format as a Pub/Sub message.

function subscriptionsOf({ routing, server }: CommandContext): Subscriptions {
  return routing.mode === 'sentinel' ? server.sentinelEvents : server.messages.subscriptions;
}

function runSubscribe(c: CommandContext, kind: SubscriptionKind): void {
  const { args, client, server } = c;
  let bytes = client.subscriptions?.bytes ?? 0;
  for (let i = 1; i < args.count; i++) {
    if (kind === 'pattern') patternAt(args, i);
    const length = args.end(i) - args.start(i);
    if (length > MAPPED_NAME_BYTES_MAX) return c.replyError(CHANNEL_TOO_LONG);
    bytes += SUBSCRIPTION_BYTES + length;
  }
  const isSentinel = c.routing.mode === 'sentinel';
  const bytesMax = isSentinel ? SENTINEL_SUBSCRIPTION_BYTES_MAX : SUBSCRIPTION_BYTES_MAX;
  if (bytes > bytesMax) {
    return c.replyError(`ERR too many subscriptions: the limit is ${bytesMax} bytes per client`);
  }
  const { messages } = server;
  const subscriptions = (client.subscriptions ??= new ClientSubscriptions(
    c.receiver,
    c.routing.mode === 'moved',
  ));
  const counts: number[] = [];
  const names = namesOf(args, 1);
  for (const name of names) {
    subscriptionsOf(c).add(subscriptions, kind, name);
    counts.push(subscriptions.countShownFor(kind));
  }
  // Anything that is published after the reply must reach the client, so the reply waits until no node can
  // leave this one out unnoticed.
  if (!isSentinel) holdReplies(c, (done) => messages.announce(c.id, subscriptions, done));
  const w = beginChanges(c);
  names.forEach((name, i) => writeChange(w, c, SUBSCRIBED[kind], name, counts[i] as number));
  c.endReply(Outcome.ok);
}

function runUnsubscribe(c: CommandContext, kind: SubscriptionKind): void {
  const { args, client } = c;
  const { subscriptions } = client;
  const named = namesOf(args, 1);
  const names = named.length > 0 ? named : [...(subscriptions?.names[kind] ?? [])];
  const w = beginChanges(c);
  for (const name of names) {
    if (subscriptions !== null) subscriptionsOf(c).remove(subscriptions, kind, name);
    writeChange(w, c, UNSUBSCRIBED[kind], name, subscriptions?.countShownFor(kind) ?? 0);
  }
  if (names.length === 0)
    writeChange(w, c, UNSUBSCRIBED[kind], null, subscriptions?.countShownFor(kind) ?? 0);
  c.endReply(Outcome.ok);
}

/** As in Redis, subscription changes are sent like messages, even after CLIENT REPLY OFF. */
function beginChanges(c: CommandContext): ByteWriter {
  const { client } = c;
  const { replyForm } = client;
  client.replyForm = client.version;
  const w = c.beginReply();
  client.replyForm = replyForm;
  return w;
}

const SUBSCRIBED = { channel: 'subscribe', pattern: 'psubscribe', shardChannel: 'ssubscribe' } as const;
const UNSUBSCRIBED = {
  channel: 'unsubscribe',
  pattern: 'punsubscribe',
  shardChannel: 'sunsubscribe',
} as const;

function writeChange(
  w: ByteWriter,
  { client }: CommandContext,
  what: string,
  name: string | null,
  count: number,
): void {
  writePushHeader(w, client.version, 3);
  writeBulkBytes(w, what);
  if (name === null) writeNull(w, client.version);
  else writeBulkBytes(w, name);
  writeInt(w, count);
}

// PUBLISH.

/**
 * A subscriber that reads a key after receiving the message must see the publisher's earlier writes. The message
 * therefore waits until the connection's earlier writes have finished.
 */
function runPublish(c: CommandContext, kind: 'channel' | 'shardChannel'): void {
  const { args, server } = c;
  const { messages } = server;
  if (args.end(1) - args.start(1) > KEY_BYTES_MAX)
    return c.replyError(`ERR channel is longer than ${KEY_BYTES_MAX} bytes`);
  const origin = c.client.resumable?.nextMessageOrigin() ?? null;
  // A subscriber gets the reply before its own message, so the reply takes its place first.
  if (c.hasPendingWrites() || c.client.subscriptions !== null) {
    const [channel, message] = [copyOf(args, 1), copyOf(args, 2)];
    return c.replyLater((respond) => {
      if (isOverloaded(server)) return respond(errorResult(NOT_PUBLISHED));
      const count = messages.publish(kind, origin, channel, message, (later) => respond(countResult(later)));
      if (count !== DELIVERED_LATER) respond(countResult(count));
    });
  }
  if (isOverloaded(server)) return c.replyError(NOT_PUBLISHED);
  let reply: (result: Uint8Array) => void;
  const count = messages.publish(kind, origin, viewOf(args, 1), viewOf(args, 2), (later) =>
    reply(countResult(later)),
  );
  if (count === DELIVERED_LATER) return c.replyLater((respond) => (reply = respond));
  writeInt(c.beginReply(), count);
  c.endReply(Outcome.ok);
}

function isOverloaded({ messages, limitHits }: CommandContext['server']): boolean {
  if (messages.isOverloaded) limitHits.count('queued_messages');
  return messages.isOverloaded;
}

function viewOf(args: Arguments, index: number): Uint8Array {
  return args.bytes.subarray(args.start(index), args.end(index));
}

function copyOf(args: Arguments, index: number): Uint8Array {
  return copyBytes(args.bytes, args.start(index), args.end(index));
}

function countResult(count: number | null): Uint8Array {
  const w = new ByteWriter(9);
  if (count === null) putFailed(w, 'OUTCOME_UNKNOWN', NOT_CONFIRMED, 0);
  else putInt(w, count);
  return w.view();
}

function errorResult(text: string): Uint8Array {
  const w = new ByteWriter(128);
  putErrorText(w, text);
  return w.view();
}

// PUBSUB.

function runChannels(c: CommandContext, kind: SubscriptionKind): void {
  const { args } = c;
  if (args.count > 3) {
    return c.replyErrorBytes(
      `ERR unknown subcommand or wrong number of arguments for '${quoted(args, 1)}'. Try PUBSUB HELP.`,
    );
  }
  const pattern = args.count === 3 ? patternAt(args, 2) : null;
  const glob = pattern === null ? null : new Glob(pattern);
  replyWithListing(c, kind, glob, (w, names) => {
    writeArray(w, names.size);
    for (const name of names) writeBulkBytes(w, name);
  });
}

/**
 * Collects the channels or patterns that have subscribers, and then sends the reply. Collecting them may take many
 * event loop turns, and the connection's next commands wait until it is done.
 */
function replyWithListing(
  c: CommandContext,
  kind: SubscriptionKind,
  glob: Glob | null,
  write: (w: ByteWriter, names: ReadonlySet<string>) => void,
): void {
  const reply = c.replyOnceDone();
  c.server.messages.listNames(c.routing.scope, kind, glob, (listing) =>
    reply((w) => {
      if (typeof listing === 'string') {
        writeError(w, LISTING_ERRORS[listing]);
        return Outcome.error;
      }
      write(w, listing);
      return Outcome.ok;
    }),
  );
}

function runSubscriberCounts(c: CommandContext, kind: SubscriptionKind): void {
  const { args, server } = c;
  const names = namesOf(args, 2);
  if (names.some(({ length }) => length > MAPPED_NAME_BYTES_MAX)) return c.replyError(CHANNEL_TOO_LONG);
  c.replyLater((respond) =>
    server.messages.countSubscribers(c.routing.scope, kind, names, (counts) => {
      const w = new ByteWriter(256);
      if (counts === null) {
        putErrorText(w, TIMED_OUT);
        return respond(w.view());
      }
      putArray(w, names.length * 2);
      for (const name of names) {
        putBytes(w, bytesOfName(name));
        putInt(w, counts.get(name) ?? 0);
      }
      respond(w.view());
    }),
  );
}

function runPatternCount(c: CommandContext): void {
  replyWithListing(c, 'pattern', null, (w, names) => writeInt(w, names.size));
}

const HELP = [
  'PUBSUB <subcommand> [<arg> [value] [opt] ...]. Subcommands are:',
  'CHANNELS [<pattern>]',
  '    List the channels that have subscribers. A glob pattern filters the list.',
  'NUMPAT',
  '    Count the patterns that clients are subscribed to.',
  'NUMSUB [<channel> ...]',
  "    Count each channel's subscribers. Clients that used PSUBSCRIBE are not counted.",
  'SHARDCHANNELS [<pattern>]',
  '    List the shard channels that have subscribers. A glob pattern filters the list.',
  'SHARDNUMSUB [<shardchannel> ...]',
  "    Count each shard channel's subscribers.",
  'HELP',
  '    Show this list of subcommands.',
];

function runHelp(c: CommandContext): void {
  const w = c.beginReply();
  writeArray(w, HELP.length);
  for (const line of HELP) writeSimple(w, line);
  c.endReply(Outcome.ok);
}

const PUBSUB_SUBCOMMANDS: readonly Subcommand[] = [
  { name: 'channels', run: (c) => runChannels(c, 'channel') },
  { name: 'numsub', run: (c) => runSubscriberCounts(c, 'channel') },
  { name: 'numpat', run: runPatternCount },
  { name: 'shardchannels', run: (c) => runChannels(c, 'shardChannel') },
  { name: 'shardnumsub', run: (c) => runSubscriberCounts(c, 'shardChannel') },
  { name: 'help', run: runHelp },
];

const PUBSUB = {
  group: 'pubsub',
  since: '2.0.0',
  complexity: 'O(N) for N names',
} as const;
const SUBSCRIBE = { ...PUBSUB, runsWhenSubscribed: true } as const;
const SHARD_CHANNELS = { since: '7.0.0' } as const;
const PUBLISH = {
  ...PUBSUB,
  publishes: true,
  complexity: 'O(N+M) for N subscribers and M patterns',
} as const;

export const PUBSUB_COMMANDS: readonly NodeCommand[] = [
  {
    ...SUBSCRIBE,
    name: 'subscribe',
    summary: 'Subscribe to channels',
    run: (c) => runSubscribe(c, 'channel'),
  },
  {
    ...SUBSCRIBE,
    name: 'unsubscribe',
    summary: 'Unsubscribe from channels',
    run: (c) => runUnsubscribe(c, 'channel'),
  },
  {
    ...SUBSCRIBE,
    name: 'psubscribe',
    summary: 'Subscribe to the channels that match patterns',
    run: (c) => runSubscribe(c, 'pattern'),
  },
  {
    ...SUBSCRIBE,
    name: 'punsubscribe',
    summary: 'Unsubscribe from patterns',
    run: (c) => runUnsubscribe(c, 'pattern'),
  },
  {
    ...SUBSCRIBE,
    ...SHARD_CHANNELS,
    name: 'ssubscribe',
    summary: 'Subscribe to shard channels',
    run: (c) => runSubscribe(c, 'shardChannel'),
  },
  {
    ...SUBSCRIBE,
    ...SHARD_CHANNELS,
    name: 'sunsubscribe',
    summary: 'Unsubscribe from shard channels',
    run: (c) => runUnsubscribe(c, 'shardChannel'),
  },
  {
    ...PUBLISH,
    name: 'publish',
    summary: 'Publish a message to a channel',
    run: (c) => runPublish(c, 'channel'),
  },
  {
    ...PUBLISH,
    name: 'spublish',
    since: '7.0.0',
    summary: 'Publish a message to a shard channel',
    run: (c) => runPublish(c, 'shardChannel'),
  },
  {
    ...PUBSUB,
    name: 'pubsub',
    since: '2.8.0',
    summary: 'List channels and count subscribers across the cluster',
    subcommands: PUBSUB_SUBCOMMANDS,
  },
];
