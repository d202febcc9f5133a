/**
 * Decides which placements are in a user's shard map. An automatic placement contains text from clients' keys, so a user
 * gets only those that it needs to find the shards of its own keys. Pure.
 */
import { encodeUtf8, KeyPlacements, MatchBudget, type KeyPlacement } from '../../foundation/base/index.js';
import { KeyUse, type Permissions } from '../../shard/kv/acl/index.js';
import { commandNamed, COMMANDS } from '../../shard/kv/index.js';
import { ACTIONS } from './actions.js';

/** Both are immutable, and every page of a scan needs the result. */
const cache = new WeakMap<KeyPlacements, WeakMap<Permissions, KeyPlacements>>();

/** Backups and restores work on all keys, regardless of the user's key patterns. */
export function handlesAllKeys(user: Permissions): boolean {
  return user.allowsEverything || user.allows(ACTIONS.backup) || user.allows(ACTIONS.restore);
}

/** Returns `table` itself if nothing is hidden. Every key that the user may use has the same slot in both tables. */
export function visiblePlacements(table: KeyPlacements, user: Permissions): KeyPlacements {
  if (!table.hasAutomatic || handlesAllKeys(user)) return table;
  const byUser = cache.get(table) ?? new WeakMap<Permissions, KeyPlacements>();
  const visible = byUser.get(user) ?? withoutOthers(table, user);
  cache.set(table, byUser.set(user, visible));
  return visible;
}

function withoutOthers(table: KeyPlacements, user: Permissions): KeyPlacements {
  const all = COMMANDS.flatMap((command) => [command, ...command.subcommands]);
  const commands = [
    ...all.filter(({ keys }) => keys.length > 0),
    commandNamed('scan'),
    commandNamed('flushdb'),
  ];
  const grants = [
    ...new Set(commands.flatMap((command) => user.commandGrantsFor(command).map(({ grant }) => grant))),
  ];
  const isNeeded = ({ prefix, isExact }: KeyPlacement): boolean => {
    if (isExact !== true) return grants.some((grant) => grant.mayAllowKeysWith(prefix));
    const key = encodeUtf8(prefix);
    return grants.some((grant) => grant.allowsKey(KeyUse.none, key, 0, key.length, new MatchBudget()));
  };
  const kept = table.list.filter(
    (each) => each.automatic === undefined || each.database !== undefined || isNeeded(each),
  );
  return kept.length === table.list.length ? table : new KeyPlacements(kept);
}
