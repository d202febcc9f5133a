/**
 * The requests that wait for their keys to be moved into one shard (docs/design/moving-keys.md#automatic-placement). The
 * coordinator is asked repeatedly until the shard map has the keys together, so it needn't remember anything.
 */
import {
  areTogether,
  linkIdOf,
  type LinkedKeys,
  type LinkOwner,
  type MonoMs,
} from '../../../foundation/base/index.js';
import { KvError, putErrorText, readKeysApart, Tag } from '../../../shard/protocol/index.js';
import { linkOfDeclaredKeys, withKnownUser } from '../../../shard/kv/index.js';
import type { ShardMap } from '../../../foundation/topology/index.js';
import type { HeldRequest } from '../client-queue.js';
import { divide, parse } from '../fan-out/division.js';
import { resultOf } from '../fan-out/results.js';
import type { CommandReplies } from '../pending/command-replies.js';
import type { PendingTable } from '../pending/pending-table.js';

const ASK_AGAIN_MS = 250;
/** For this long after a rejection, requests with the same link fail without waiting. */
const REJECTION_KEPT_MS = 1000;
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
    const link = linkOfRequest(request, user);
    if (link !== null && !areTogether(link, map.placements)) return { link, text: apart?.text };
  }
  return apart === null ? error : resultOf((w) => putErrorText(w, apart.text));
}

function linkOfRequest(request: Uint8Array, user: LinkOwner | undefined): LinkedKeys | null {
  const { keys, nested } = parse(request);
  return user === undefined ? null : linkOfDeclaredKeys(nested?.flatMap((each) => each.keys) ?? keys, user);
}
