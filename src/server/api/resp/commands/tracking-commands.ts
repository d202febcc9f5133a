/** The CLIENT subcommands for client-side caching: TRACKING, CACHING, TRACKINGINFO and GETREDIR. */
import {
  isWord,
  NOT_AN_INTEGER,
  Outcome,
  parseInteger,
  PATTERN_BYTES_MAX,
  SYNTAX_ERROR,
  textOf,
  writeArray,
  writeBulk,
  writeBulkText,
  writeInt,
  writeMap,
  writeSet,
  type Arguments,
} from '../../../../shard/protocol/index.js';
import type { CommandContext, CommandServer, Subcommand } from '../command-context.js';
import { holdReplies } from '../pubsub/hold-replies.js';
import { bytesOfName } from '../pubsub/subscriptions.js';
import { TrackingClient, type TrackingOptions } from '../pubsub/tracking-client.js';
import { TRACKED_PREFIXES_MAX } from '../limits.js';

const OTHER_MODE =
  'before disabling tracking for this client, and then re-enabling it with a different mode.';
const NO_OVERLAP = 'Prefixes for a single client must not overlap.';

function runTracking(c: CommandContext): void {
  const { args, client, server } = c;
  const isOn = isWord(args, 2, 'on');
  const options = readOptions(c);
  if (options === null) return;
  if (!isOn && !isWord(args, 2, 'off')) return c.replyError(SYNTAX_ERROR);
  const before = client.tracking;
  if (isOn) {
    const problem = problemOf(options, before?.options ?? null);
    if (problem !== '') return c.replyErrorBytes(`ERR ${problem}`);
  }
  if (!isOn) {
    if (before !== null) server.tracking.remove(before);
    client.tracking = null;
    return c.replyOk();
  }
  const prefixes = [...(before?.options.prefixes ?? []), ...options.prefixes];
  const all = options.isBroadcast && prefixes.length === 0 ? [''] : prefixes;
  before?.configure({ ...options, prefixes: all });
  const tracking = before ?? new TrackingClient({ ...options, prefixes: all }, client, c.receiver);
  client.tracking = tracking;
  // The client relies on invalidations as soon as it gets the reply, so wait until all shard leaders are sending
  // changes.
  holdReplies(c, (done) => server.tracking.add(tracking, done));
  c.replyOk();
}

/**
 * Looks up the client that REDIRECT names, which may be connected to another node. This is the CLIENT command's
 * `prepare` function, so it runs before the command.
 */
export function findRedirect({ redirects }: CommandServer, args: Arguments, done: () => void): boolean {
  if (!isWord(args, 1, 'tracking')) return true;
  for (let i = 3; i + 1 < args.count; i++) {
    if (isWord(args, i, 'prefix')) i++;
    else if (isWord(args, i, 'redirect'))
      return redirects.search(parseInteger(args.bytes, args.start(i + 1), args.end(i + 1)), done);
  }
  return true;
}

/** If an option is invalid, replies with an error and returns null. */
function readOptions(c: CommandContext): TrackingOptions | null {
  const { args, server } = c;
  const fail = (text: string): null => {
    c.replyError(text);
    return null;
  };
  let redirect: TrackingOptions['redirect'] = null;
  const prefixes = new Set<string>();
  const flags = { bcast: false, optin: false, optout: false, noloop: false };
  for (let i = 3; i < args.count; i++) {
    const hasMore = i + 1 < args.count;
    const flag = (['bcast', 'optin', 'optout', 'noloop'] as const).find((word) => isWord(args, i, word));
    if (flag !== undefined) flags[flag] = true;
    else if (isWord(args, i, 'prefix') && hasMore) {
      const prefix = textOf(args, ++i, PATTERN_BYTES_MAX + 1);
      const count = prefixes.add(prefix).size + (c.client.tracking?.options.prefixes.length ?? 0);
      if (count > TRACKED_PREFIXES_MAX || prefix.length > PATTERN_BYTES_MAX) {
        return fail(
          `ERR a client can track at most ${TRACKED_PREFIXES_MAX} prefixes of at most ${PATTERN_BYTES_MAX} bytes each`,
        );
      }
    } else if (isWord(args, i, 'redirect') && hasMore) {
      i++;
      if (redirect !== null) return fail('ERR A client can only redirect to a single other client');
      const id = parseInteger(args.bytes, args.start(i), args.end(i));
      if (Number.isNaN(id)) return fail(NOT_AN_INTEGER);
      redirect = server.redirects.find(id);
      if (redirect === null) return fail('ERR The client ID you want redirect to does not exist');
    } else return fail(SYNTAX_ERROR);
  }
  const { bcast, optin, optout, noloop } = flags;
  return {
    isBroadcast: bcast,
    prefixes: [...prefixes],
    optIn: optin,
    optOut: optout,
    noLoop: noloop,
    redirect,
  };
}

function problemOf(wanted: TrackingOptions, present: TrackingOptions | null): string {
  const { isBroadcast, optIn, optOut, prefixes } = wanted;
  if (!isBroadcast && prefixes.length > 0) return 'PREFIX option requires BCAST mode to be enabled';
  if (present !== null && present.isBroadcast !== isBroadcast) {
    return `You can't switch BCAST mode on/off ${OTHER_MODE}`;
  }
  if (isBroadcast && (optIn || optOut)) return 'OPTIN and OPTOUT are not compatible with BCAST';
  if (optIn && optOut) return "You can't specify both OPTIN mode and OPTOUT mode";
  if (present !== null && ((optIn && present.optOut) || (optOut && present.optIn))) {
    return `You can't switch OPTIN/OPTOUT mode ${OTHER_MODE}`;
  }
  for (const [i, prefix] of prefixes.entries()) {
    const overlaps = (other: string): boolean => other.startsWith(prefix) || prefix.startsWith(other);
    const old = present?.prefixes.find(overlaps);
    if (old !== undefined)
      return `Prefix '${prefix}' overlaps with an existing prefix '${old}'. ${NO_OVERLAP}`;
    const other = prefixes.slice(i + 1).find(overlaps);
    if (other !== undefined) {
      return `Prefix '${prefix}' overlaps with another provided prefix '${other}'. ${NO_OVERLAP}`;
    }
  }
  return '';
}

function runCaching(c: CommandContext): void {
  const { tracking } = c.client;
  if (tracking === null) {
    return c.replyError(
      'ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled',
    );
  }
  const { optIn, optOut } = tracking.options;
  if (isWord(c.args, 2, 'yes')) {
    if (!optIn) {
      return c.replyError('ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.');
    }
    tracking.caching = 'yes';
  } else if (isWord(c.args, 2, 'no')) {
    if (!optOut) {
      return c.replyError('ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.');
    }
    tracking.caching = 'no';
  } else return c.replyError(SYNTAX_ERROR);
  c.replyOk();
}

function runTrackingInfo(c: CommandContext): void {
  const { tracking, version } = c.client;
  const options = tracking?.options;
  const flags = [tracking === null ? 'off' : 'on'];
  if (options?.isBroadcast === true) flags.push('bcast');
  if (options?.optIn === true) flags.push('optin');
  if (tracking?.caching === 'yes') flags.push('caching-yes');
  if (options?.optOut === true) flags.push('optout');
  if (tracking?.caching === 'no') flags.push('caching-no');
  if (options?.noLoop === true) flags.push('noloop');
  if (tracking?.isRedirectBroken === true) flags.push('broken_redirect');
  const prefixes = options?.prefixes ?? [];
  const w = c.beginReply();
  writeMap(w, version, 3);
  writeBulkText(w, 'flags');
  writeSet(w, version, flags.length);
  for (const flag of flags) writeBulkText(w, flag);
  writeBulkText(w, 'redirect');
  writeInt(w, redirectIdOf(c));
  writeBulkText(w, 'prefixes');
  writeArray(w, prefixes.length);
  for (const prefix of prefixes) writeBulk(w, bytesOfName(prefix), 0, prefix.length);
  c.endReply(Outcome.ok);
}

function runGetRedirect(c: CommandContext): void {
  writeInt(c.beginReply(), redirectIdOf(c));
  c.endReply(Outcome.ok);
}

/** Returns -1 if tracking is off, and 0 if there is no redirect. */
function redirectIdOf({ client: { tracking } }: CommandContext): number {
  return tracking === null ? -1 : (tracking.options.redirect?.id ?? 0);
}

export const TRACKING_SUBCOMMANDS: readonly Subcommand[] = [
  { name: 'tracking', run: runTracking },
  { name: 'caching', run: runCaching },
  { name: 'trackinginfo', run: runTrackingInfo },
  { name: 'getredir', run: runGetRedirect },
];
