/** The names of groups in messages for operators. */
import { META_GROUP, type GroupId } from '../../foundation/base/index.js';

const NAMES_MAX = 16;

/** Names only a limited number of groups, because health checks run often. */
export function nameGroups(groups: readonly GroupId[]): string[] {
  const names = groups
    .slice(0, NAMES_MAX)
    .map((group) => (group === META_GROUP ? 'the meta group' : `shard ${group}`));
  return groups.length > NAMES_MAX ? [...names, `${groups.length - NAMES_MAX} more`] : names;
}
