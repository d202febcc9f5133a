/**
 * A shard's replicated record of links (foundation/base/linked-keys.ts): the keys that have to be placed before the
 * shard is split, and the automatic placements that are still in use.
 *
 * The record is bounded, and ignores links that don't fit. Their keys are placed when a script next misses them.
 */
import {
  AUTOMATIC_PLACEMENTS_MAX,
  ByteWriter,
  linkIdOf,
  putLinks,
  recentLinks,
  type KeyPlacement,
  type LinkedKeys,
} from '../../../foundation/base/index.js';
import { Digest } from '../../store/index.js';

/** The minimum interval between renewals of a link's timestamp. */
export const LINK_RENEW_MS = 3_600_000;
/**
 * These limits don't count the links that record a placement's use. A user has more links than placements, so that a script
 * with a prefix for each ID reaches its cap, and gets the common prefix, before the shard splits.
 */
export const LINKS_MAX = 120;
export const OWNER_LINKS_MAX = 80;

/** An immutable record of links, in the order of their last renewal. */
export class KeyLinks {
  readonly digest = new Digest();
  private readonly placementUses = new WeakMap<KeyPlacement, number>();

  constructor(readonly list: readonly LinkedKeys[]) {
    const w = new ByteWriter(64);
    putLinks(w, list);
    this.digest.begin();
    this.digest.bytes(w.buffer, 0, w.length);
    this.digest.end();
    this.digest.forget();
  }

  /** Adds the links, and drops those that have expired at `nowMs`. */
  with(added: readonly LinkedKeys[], nowMs: number): KeyLinks {
    return new KeyLinks(recentLinks(added, nowMs).reduce(withLink, recentLinks(this.list, nowMs)));
  }

  /** When the automatic placement was last used, or -Infinity. */
  usedMsOf(placement: KeyPlacement): number {
    return this.placementUses.get(placement) ?? this.findUse(placement);
  }

  private findUse(placement: KeyPlacement): number {
    const id = linkIdOf(useOf(placement, 0));
    const usedMs = this.list.find((link) => idOf(link) === id)?.usedMs ?? -Infinity;
    this.placementUses.set(placement, usedMs);
    return usedMs;
  }
}

export const NO_LINKS = new KeyLinks([]);

/** Returns the link that records a use of an automatic placement. */
export function useOf({ database, prefix, isExact = false }: KeyPlacement, usedMs: number): LinkedKeys {
  return {
    databases: 1 << (database ?? 0),
    parts: [{ prefix, isExact }],
    owner: 0,
    ownedPrefixes: [''],
    isForSize: false,
    needsFirstSlot: false,
    isPlaced: true,
    usedMs,
  };
}

const ids = new WeakMap<LinkedKeys, string>();

function idOf(link: LinkedKeys): string {
  let id = ids.get(link);
  if (id === undefined) ids.set(link, (id = linkIdOf(link)));
  return id;
}

function withLink(list: readonly LinkedKeys[], link: LinkedKeys): readonly LinkedKeys[] {
  const known = list.find((each) => idOf(each) === idOf(link));
  if (known !== undefined)
    return known.usedMs >= link.usedMs ? list : [...list.filter((each) => each !== known), link];
  const ofKind = list.filter(({ isPlaced }) => isPlaced === link.isPlaced);
  if (link.isPlaced) {
    const oldest = ofKind.length >= AUTOMATIC_PLACEMENTS_MAX ? ofKind[0] : null;
    return [...list.filter((each) => each !== oldest), link];
  }
  const own = ofKind.filter(({ owner }) => owner === link.owner);
  return own.length >= OWNER_LINKS_MAX || ofKind.length >= LINKS_MAX ? list : [...list, link];
}
