/**
 * Hides clients' keys in the events about automatic placements. At cluster version 7 the meta group stores those events
 * with the keys, as release 0.1.0 does, and it keeps them after an upgrade. So they are hidden when they are read. Pure.
 */
import { HIDDEN_PREFIX } from '../../foundation/base/index.js';

/** Each pattern captures the text before the keys, their kind, their name, and the text after them. */
const PLACED = /^()(key|prefix) (.*)( is placed in shard \w+(?: \(automatic: [a-z -]+\))?)$/;
const REMOVED = /^()(key|prefix) (.*)( is no longer placed)$/;
const REMOVING = /^(plan \d+ \(place\) started: unplace )(key|prefix) (.*)()$/;

/**
 * `events` is oldest first. The event of a removal doesn't say who made the placement, so it keeps its prefix only if an
 * earlier event shows that an operator did.
 */
export function withoutPlacedKeys<Event extends { readonly kind: string; readonly text: string }>(
  events: readonly Event[],
): Event[] {
  const manual = new Set<string>();
  return events.map((event) => {
    const { kind, text } = event;
    const placed = kind === 'placement' ? PLACED.exec(text) : null;
    const match =
      placed ??
      (kind === 'placement' ? REMOVED.exec(text) : kind === 'plan_started' ? REMOVING.exec(text) : null);
    if (match === null) return event;
    const [, before = '', keys = '', name = '', after = ''] = match;
    if (placed !== null && after.endsWith(')')) manual.delete(`${keys} ${name}`);
    else if (placed !== null) manual.add(`${keys} ${name}`);
    return manual.has(`${keys} ${name}`)
      ? event
      : { ...event, text: `${before}${keys} ${HIDDEN_PREFIX}${after}` };
  });
}
