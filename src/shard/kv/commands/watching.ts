/** The internal commands behind WATCH, and the check of their stamps (docs/design/transactions.md#watch). */
import {
  integerAt,
  KvError,
  MARKER_COMMAND_ID,
  MarkerAction,
  putError,
  putNil,
  putOk,
  putWatchStamp,
  reject,
  STAMP_BYTES,
  StampKind,
  SYNTAX_ERROR,
  Tag,
  type WatchStamp,
} from '../../protocol/index.js';
import { STREAM, watchedVersionOf } from '../../store/index.js';
import { MARKER_LEASE_MS } from '../state/key-watches.js';
import type { CommandContext } from './command-context.js';
import { key, type CommandDefinition } from './command.js';

/** Looks up the key, which doesn't count as a use of it. */
function stampKindOfKey(c: CommandContext): number {
  c.state.countReads(false);
  if (!c.find(1, false)) return StampKind.missing;
  return c.state.found.type === STREAM.code ? StampKind.stream : StampKind.version;
}

function putStamp({ state, out, request }: CommandContext, kind: number, markerId: number): void {
  out.u8(Tag.bytes);
  out.u32(STAMP_BYTES);
  putWatchStamp(out, {
    value: kind === StampKind.version ? watchedVersionOf(state.found, state.timestampMs) : markerId,
    kind,
    watchedMs: Math.floor(Math.max(request.nowMs, state.timestampMs)),
    swapCount: state.watches.swapCounts[state.database] as number,
  });
}

function runWatchStamp(c: CommandContext): void {
  const kind = stampKindOfKey(c);
  if (kind === StampKind.version) putStamp(c, kind, 0);
  else putNil(c.out);
}

function runWatchMarker(c: CommandContext): void {
  const { args, state, out } = c;
  const { watches, database, timestampMs } = state;
  const [action, id, owner] = [integerAt(args, 2), integerAt(args, 3), integerAt(args, 4)];
  if (id <= 0 || !Number.isSafeInteger(id) || owner !== owner >>> 0) reject(SYNTAX_ERROR);
  if (action < MarkerAction.create || action > MarkerAction.remove) reject(SYNTAX_ERROR);
  const kind = stampKindOfKey(c);
  const name = args.bytes.subarray(args.start(1), args.end(1));
  const marker = watches.find(id, database, name, 0, name.length);
  if (action !== MarkerAction.create) {
    if (marker !== undefined && action === MarkerAction.renew) watches.renew(marker, timestampMs);
    else if (marker !== undefined) watches.remove(marker);
    return putOk(out);
  }
  if (kind !== StampKind.version && marker === undefined) {
    if (watches.withId(id) !== undefined || !watches.hasRoom(owner, name.length, c.state.roomToKeep))
      return putError(out, KvError.markersFull);
    watches.add({ id, database, key: name }, owner, false, timestampMs + MARKER_LEASE_MS);
  }
  putStamp(c, kind, id);
}

/** Whether the key that was just looked up has changed since its stamp was taken. Null if the shard can't know. */
export function hasChangedSince(c: CommandContext, exists: boolean, stamp: WatchStamp): boolean | null {
  const { database, found, timestampMs } = c.state;
  const watches = c.outerWatches ?? c.state.watches;
  if (stamp.watchedMs < watches.rewoundMs) return null;
  if (exists === (stamp.kind === StampKind.missing)) return true;
  const { keyBytes, keyStart, keyEnd } = c.command;
  if (stamp.kind !== StampKind.version)
    return watches.find(stamp.value, database, keyBytes, keyStart, keyEnd)?.isSet ?? null;
  return (
    stamp.value !== watchedVersionOf(found, timestampMs) || stamp.swapCount !== watches.swapCounts[database]
  );
}

const INTERNAL = { group: 'transactions', since: '2.2.0', isInternal: true } as const;

export const WATCH_COMMANDS: readonly CommandDefinition[] = [
  {
    ...INTERNAL,
    id: 124,
    name: 'watch-stamp',
    arity: 2,
    flags: ['readonly', 'fast'],
    keys: [key(1, 'RO access')],
    summary: "KEY: the key's stamp, or nil if it needs a marker",
    run: runWatchStamp,
  },
  {
    ...INTERNAL,
    id: MARKER_COMMAND_ID,
    name: 'watch-marker',
    arity: 5,
    flags: ['write', 'fast'],
    keys: [key(1, 'RO access')],
    growth: null,
    summary: 'KEY ACTION ID OWNER: create, renew or remove a marker',
    run: runWatchMarker,
  },
];
