/**
 * The requests that wait for their keys to be moved into one shard (docs/decisions/0136-automatic-placement.md). The
 * coordinator is asked repeatedly until the shard map has the keys together, so it needn't remember anything.
 */
import {
  areTogether,
  LINK_PARTS_MAX,
  linkIdOf,
  type LinkedKeys,
  type LinkOwner,
  type MonoMs,
} from '../../base/index.js';
import { KvError, putErrorText, readKeysApart, REMOTE_KEY_BYTES_MAX, Tag } from '../../protocol/index.js';
import { linkOfDeclaredKeys, withKnownUser } from '../../kv/index.js';
import type { ShardMap } from '../../topology/index.js';
import type { HeldRequest } from '../client-queue.js';
import { divide, parse } from '../fan-out/division.js';
import { resultOf } from '../fan-out/results.js';
import type { CommandReplies } from '../pending/command-replies.js';
import type { PendingTable } from '../pending/pending-table.js';
import { scriptAt } from './script-trials.js';

const ASK_AGAIN_MS = 250;
/** For this long after a rejection, requests with the same link fail without waiting. */
const REJECTION_KEPT_MS = 1000;
/** A script's keys are also placed if its runs on them copy `REMOTE_KEY_BYTES_MAX` in total within this time. */
const COPY_WINDOW_MS = 60_000;
/** Smaller copies don't count, because they cost less than the rest of their transaction. */
const COPY_BYTES_MIN = 16 * 1024;
const COPYING_LINKS_MAX = 1024;
/** At most this many unrelated keys are placed for one request, which takes four moves. */
const LARGEST_KEYS_MAX = 1 + 4 * (LINK_PARTS_MAX - 1);
const TOO_LARGE = Uint8Array.of(Tag.error, KvError.tooLargeAcrossShards);

export interface Placer {
  /** The setting `shards.autoPlace`. */
  isOn(): boolean;
  /** Asks the coordinator to place the keys. The request may get lost. `onRejected` may be called from inside this call. */
  request(link: LinkedKeys, onRejected: (why: string) => void): void;
}

/** The keys that a request needs in one shard. */
export interface Need {
  readonly link: LinkedKeys;
  /** The error of a script that used an undeclared key. Undefined if the request was too large. */
  readonly text?: string | undefined;
}

export interface PlacementWaitsDeps {
  readonly table: PendingTable;
  readonly replies: CommandReplies;
  readonly placer: Placer;
  readonly map: () => ShardMap;
  readonly now: () => MonoMs;
}

/** The requests with one link. */
interface Wait {
  readonly link: LinkedKeys;
  /** By the requests' handles. */
  readonly requests: Map<number, { readonly need: Need; readonly onTogether: () => void }>;
  checkedMap: ShardMap | null;
  askedAtMs: MonoMs;
  rejection: string | null;
}

export class PlacementWaits {
  private readonly waits = new Map<string, Wait>();
  /** By `linkIdOf`, since `copyWindowMs`. */
  private readonly copiedBytes = new Map<string, number>();
  private copyWindowMs: MonoMs = -Infinity;

  constructor(private readonly deps: PlacementWaitsDeps) {}

  /** If not, the request fails with `errorOf`. */
  mayWait(link: LinkedKeys): boolean {
    return this.deps.placer.isOn() && this.rejectionOf(link) === null;
  }

  errorOf({ link, text }: Need, rejection = this.rejectionOf(link)): Uint8Array {
    if (text === undefined) return TOO_LARGE;
    const why = rejection === null ? '' : ` (not done automatically, because ${rejection})`;
    return resultOf((w) => putErrorText(w, text + why));
  }

  private rejectionOf(link: LinkedKeys): string | null {
    const wait = this.waits.get(linkIdOf(link));
    return wait === undefined || this.deps.now() - wait.askedAtMs >= REJECTION_KEPT_MS
      ? null
      : wait.rejection;
  }

  /** A later poll calls `onTogether`, or fails the request if the coordinator refuses. Its deadline still applies. */
  wait(handle: number, need: Need, onTogether: () => void): void {
    const { link } = need;
    const id = linkIdOf(link);
    const wait = this.waits.get(id) ?? {
      link,
      requests: new Map(),
      checkedMap: null,
      askedAtMs: -Infinity,
      rejection: null,
    };
    wait.rejection = null;
    wait.requests.set(handle, { need, onTogether });
    this.waits.set(id, wait);
  }

  /** Without this, a queue whose scripts declare all their keys would copy its whole backlog for every job. */
  onTransaction({ request, division }: HeldRequest, user: LinkOwner | undefined): void {
    const { placer, now } = this.deps;
    const bytes = typeof division === 'string' ? 0 : (division.remote?.copiedBytes ?? 0);
    if (bytes < COPY_BYTES_MIN || scriptAt(request, 0, request.length) < 0 || !placer.isOn()) return;
    const link = linkOfRequest(request, user);
    if (link === null) return;
    if (now() - this.copyWindowMs >= COPY_WINDOW_MS || this.copiedBytes.size >= COPYING_LINKS_MAX) {
      this.copyWindowMs = now();
      this.copiedBytes.clear();
    }
    const id = linkIdOf(link);
    const total = bytes + (this.copiedBytes.get(id) ?? 0);
    this.copiedBytes.set(id, total % REMOTE_KEY_BYTES_MAX);
    if (total >= REMOTE_KEY_BYTES_MAX) placer.request(link, () => undefined);
  }

  has(handle: number): boolean {
    return [...this.waits.values()].some(({ requests }) => requests.has(handle));
  }

  poll(): void {
    if (this.waits.size === 0) return;
    const { table, replies, placer } = this.deps;
    const [map, nowMs] = [this.deps.map(), this.deps.now()];
    for (const [id, wait] of this.waits) {
      const { link, requests, rejection } = wait;
      const isTogether = wait.checkedMap !== map && areTogether(link, map.placements);
      wait.checkedMap = map;
      for (const [handle, { need, onTogether }] of requests) {
        const pendingIndex = table.indexOf(handle);
        if (pendingIndex >= 0 && !isTogether && rejection === null) continue;
        requests.delete(handle);
        if (pendingIndex < 0) continue;
        if (isTogether) onTogether();
        else replies.replySoon(handle, this.errorOf(need, rejection));
      }
      if (requests.size === 0) {
        if (isTogether || nowMs - wait.askedAtMs >= REJECTION_KEPT_MS) this.waits.delete(id);
      } else if (nowMs - wait.askedAtMs >= ASK_AGAIN_MS) {
        wait.askedAtMs = nowMs;
        placer.request(link, (why) => (wait.rejection = why));
      }
    }
  }
}

/** Returns the keys whose placement would fix the error of a cross-shard transaction, or else the client's error. */
export function needOfTransaction(
  held: HeldRequest,
  error: Uint8Array,
  user: LinkOwner | undefined,
): Need | Uint8Array {
  const apart = readKeysApart(error, 0, error.length);
  if (apart === null && error[1] !== KvError.tooLargeAcrossShards) return error;
  if (apart?.wasTogether === false) return { ...apart, link: withKnownUser(apart.link, user) };
  // If a script's own keys are together, it is another command of its transaction that needs copies of remote keys.
  const { request, origin } = held;
  const map = held.map as ShardMap;
  if (divide(request, origin, map) === 'severalShards') {
    const link = linkOfRequest(request, user) ?? (apart === null ? linkOfLargestKeys(held, user) : null);
    if (link !== null && !areTogether(link, map.placements)) return { link, text: apart?.text };
  }
  return apart === null ? error : resultOf((w) => putErrorText(w, apart.text));
}

/**
 * For a request with more unrelated keys than a link can name. Each attempt brings the next largest keys to the largest one,
 * until the others can be copied. Returns null if that would take too many placements.
 */
function linkOfLargestKeys({ division }: HeldRequest, user: LinkOwner | undefined): LinkedKeys | null {
  if (typeof division === 'string' || division.remote === undefined || user === undefined) return null;
  const keys = [...division.remote.keys.values()].sort((a, b) => b.sizeBytes - a.sizeBytes);
  const otherBytes = keys.splice(LARGEST_KEYS_MAX).reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
  if (otherBytes > REMOTE_KEY_BYTES_MAX || division.remote.copiedBytes <= REMOTE_KEY_BYTES_MAX) return null;
  const apart = keys.filter(({ slot }, at) => at === 0 || slot !== keys[0]?.slot);
  return linkOfDeclaredKeys(apart.slice(0, LINK_PARTS_MAX), user);
}

function linkOfRequest(request: Uint8Array, user: LinkOwner | undefined): LinkedKeys | null {
  const { keys, nested } = parse(request);
  return user === undefined ? null : linkOfDeclaredKeys(nested?.flatMap((each) => each.keys) ?? keys, user);
}
