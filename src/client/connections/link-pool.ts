/**
 * Holds the streams to all nodes, and chooses a stream for each shard's operations. It prefers an open stream to the
 * leader, then any open stream (every node serves every key), then whichever stream opens first.
 *
 * The address book decides which address is next. If a stream hasn't opened after `TRY_NEXT_ADDRESS_MS`, the pool also
 * tries the one after it. It keeps retrying the preferred address in the background.
 */
import type { AddressBook, GroupId, MonoMs } from '../../foundation/base/index.js';
import { NodeLink, type NodeLinkOwner, type NodeLinkPorts } from './node-link.js';
import type { RouteTable } from './routing.js';

/** A stream that hasn't opened after this time is abandoned, and retried later. */
const OPEN_MS_MAX = 1000;
/** How long to wait for an address that has never been reached before also trying another. */
const TRY_NEXT_ADDRESS_MS = 100;
/** A node that has pending operations and sends nothing for this long is avoided where possible. */
export const SILENT_MS_MAX = 1000;
/**
 * A node that has announced a large response gets extra time to send it at this rate (1 MB/s). Otherwise the client
 * would abandon the transfer, and every retry would end the same way.
 */
export const SLOW_LINK_BYTES_PER_MS = 1000;

export class LinkPool {
  /** Keyed by address. Retired, spare and trial streams use other keys, so `check` closes them once they are idle. */
  private readonly links = new Map<string, NodeLink>();
  private retiredCount = 0;
  private turn: number;
  /** The stream that `openAnother` opened last. */
  private another: NodeLink | null = null;
  /** The address that sent the last shard map, which is therefore known to be reachable. */
  mapAddress = '';
  private checkedAt: MonoMs = -Infinity;

  constructor(
    private readonly ports: NodeLinkPorts,
    private readonly routes: RouteTable,
    private readonly book: AddressBook,
    private readonly owner: NodeLinkOwner,
  ) {
    this.turn = ports.entropy.u32() % 0xffff;
    book.silenceListeners.add((address) => this.onSilence(address));
  }

  /**
   * Returns the stream for the shard's operations, or null if no stream is open yet. In that case, call again when
   * `owner.onRoom` is called, or at the time that `nextOpenAt` returns. `present` is the stream that the shard has been
   * using. That stream is kept as long as it is usable, unless the leader's stream is usable or about to open.
   */
  choose(shard: GroupId, present: NodeLink | null, now: MonoMs): NodeLink | null {
    const leader = this.prefer(this.routes.leaderAddress(shard), now);
    if (leader !== undefined) return leader;
    if (present?.isUsable && !present.isTrial) return present;
    const other = this.anyUsable();
    if (other !== null) return other;
    this.openAnother(now);
    return this.lastResort(now);
  }

  /** Returns the address's stream if it is usable, null if it is about to be, and otherwise undefined. */
  private prefer(address: string, now: MonoMs): NodeLink | null | undefined {
    if (address === '') return undefined;
    const link = this.linkTo(address);
    if (link.isUsable) return link;
    link.open(now);
    return isWorthWaitingFor(link, now) ? null : undefined;
  }

  /** Once all addresses have failed, an unresponsive node is better than none. One that is cut off still serves stale reads. */
  private lastResort(now: MonoMs): NodeLink | null {
    let last: NodeLink | null = null;
    for (const known of this.book.inOrder()) {
      const link = this.linkTo(known.address);
      if (link.isOpening ? isWorthWaitingFor(link, now) : !known.hasFailedRecently(now)) return null;
      if (link.state === 'probing' || link.state === 'open') last ??= link;
    }
    if (last !== null) last.state = 'open';
    return last;
  }

  /** Like `choose`, but it prefers a replica in the client's zone. */
  chooseLocal(shard: GroupId, present: NodeLink | null, now: MonoMs): NodeLink | null {
    const local = this.preferAny(this.routes.localAddresses(shard), now);
    return local === undefined ? this.choose(shard, present, now) : local;
  }

  /** Like `prefer`, for each address in turn, beginning at index `first`. */
  private preferAny(addresses: readonly string[], now: MonoMs, first = 0): NodeLink | null | undefined {
    for (let i = 0; i < addresses.length; i++) {
      const link = this.prefer(addresses[(first + i) % addresses.length] as string, now);
      if (link !== undefined) return link;
    }
    return undefined;
  }

  /** Like `choose`, but returns a stream to one of the `avoided` addresses only if no other is usable or about to open. */
  chooseExcept(shard: GroupId, avoided: ReadonlySet<string>, now: MonoMs): NodeLink | null {
    const best = this.choose(shard, null, now);
    if (best === null || !avoided.has(best.address)) return best;
    const other = [...this].find(({ isUsable, address }) => isUsable && !avoided.has(address));
    if (other !== undefined) return other;
    this.openAnother(now);
    return [...this].some((link) => isWorthWaitingFor(link, now)) ? null : best;
  }

  /**
   * Like `choose`, for reads that any replica can serve. It prefers the client's zone, and then a follower's node to the
   * leader's node. `present` is kept as long as it is usable and its node has a replica of the shard.
   */
  chooseReplica(shard: GroupId, present: NodeLink | null, now: MonoMs): NodeLink | null {
    const local = this.preferAny(this.routes.localAddresses(shard), now);
    if (local !== undefined) return local;
    const addresses = this.routes.replicaAddresses(shard);
    if (present?.isUsable && !present.isTrial && addresses.includes(present.address)) return present;
    const follower = this.preferAny(addresses.slice(0, -1), now, this.turn++);
    return follower === undefined ? this.choose(shard, null, now) : follower;
  }

  /**
   * Returns the stream for independent reads, given the `chosen` one. A node stops reading a stream that is full of writes, so
   * the reads then use a spare stream to that node. They keep it while it is busy, since each change waits for their responses.
   */
  besideWrites(chosen: NodeLink, present: NodeLink | null, now: MonoMs): NodeLink | null {
    const isPaused = chosen.windows.isNodePaused;
    if (!isPaused && (present === chosen || present === null || present.sentCount === 0)) return chosen;
    const key = `spare ${chosen.address}`;
    if (!isPaused && present !== this.links.get(key)) return chosen;
    const spare = this.linkTo(chosen.address, key);
    spare.open(now);
    if (spare.isUsable) return spare;
    return isWorthWaitingFor(spare, now) ? null : chosen;
  }

  /** Returns the queue's own stream to this address, or null until it is usable. */
  forTrial(queueIndex: number, address: string, now: MonoMs): NodeLink | null {
    const link = this.linkTo(address, `trial ${queueIndex} ${address}`, true);
    link.open(now);
    return link.isUsable ? link : null;
  }

  /**
   * The earliest time at which `choose` may open another stream. If it is Infinity, wait for `owner.onRoom` instead.
   */
  nextOpenAt(now: MonoMs): MonoMs {
    let at = Infinity;
    for (const link of this.links.values()) {
      if (link.state === 'open') continue;
      const nextAttemptAt = link.isOpening ? link.openingSince + TRY_NEXT_ADDRESS_MS : link.known.retryAt;
      if (nextAttemptAt > now && nextAttemptAt < at) at = nextAttemptAt;
    }
    return at;
  }

  /**
   * Closes streams that are unneeded or take too long to open, and marks unresponsive nodes. Call it several times per
   * second.
   */
  check(now: MonoMs): void {
    const wanted = new Set(this.book.all.map(({ address }) => address));
    // If this process was blocked, the responses that arrived meanwhile haven't been read yet.
    const wasBlocked = now - this.checkedAt >= SILENT_MS_MAX;
    this.checkedAt = now;
    for (const [key, link] of [...this.links]) {
      const silentMsMax = SILENT_MS_MAX + link.arrivingBytes / SLOW_LINK_BYTES_PER_MS;
      if (link.isOpening && now - link.openingSince >= OPEN_MS_MAX) {
        link.lose(`no connection within ${OPEN_MS_MAX} ms`);
      } else if (link.state === 'open' && link.sentCount > 0 && now - link.waitingSince >= silentMsMax) {
        if (!link.isSuspect && !wasBlocked) this.book.onSilence(link.known, this.ports);
      }
      if (link.sentCount === 0 && !link.isOpening && !wanted.has(key)) {
        link.close();
        this.links.delete(key);
      }
    }
  }

  /** With nothing in flight, no response could show that a suspect stream has recovered. */
  closeSuspects(): void {
    for (const link of this)
      if (link.isSuspect && link.sentCount === 0) link.lose('the node stopped responding');
  }

  /** A node that is cut off from the others still accepts a new stream, so that stream must not attract its former shards. */
  private onSilence(address: string): void {
    for (const link of this) if (link.address === address && link.state === 'open') link.isSuspect = true;
    this.routes.forgetLeader(address);
  }

  /**
   * Replaces a stream that is near a proxy's size limit, or so full of operations on a busy shard that it holds up the node's
   * other shards. The old stream is closed once its operations have finished, and their queues send nothing until then.
   */
  retire(link: NodeLink): void {
    link.isRetired = true;
    for (const [key, other] of this.links) {
      // A burst could otherwise use up the connection's streams before the next `check`.
      const isDone = other !== link && other.isRetired && other.sentCount === 0;
      if (isDone) other.close();
      if (isDone || other === link) this.links.delete(key);
    }
    this.links.set(`retired ${++this.retiredCount}`, link);
  }

  get isOpening(): boolean {
    for (const link of this.links.values()) if (link.isOpening) return true;
    return false;
  }

  [Symbol.iterator](): IterableIterator<NodeLink> {
    return this.links.values();
  }

  close(): void {
    for (const link of this.links.values()) link.close();
    this.links.clear();
  }

  private linkTo(address: string, key = address, isTrial = false): NodeLink {
    let link = this.links.get(key);
    if (link === undefined) {
      link = new NodeLink(address, this.ports, this.book, this.owner, isTrial);
      this.links.set(key, link);
    }
    return link;
  }

  /**
   * Returns any usable stream. It prefers nodes in the shard map, because a configured endpoint may belong to a node
   * that was removed.
   */
  private anyUsable(): NodeLink | null {
    let other: NodeLink | null = null;
    for (const link of this.links.values()) {
      if (!link.isUsable || link.isTrial) continue;
      if (link.address === this.mapAddress || link.known.isAdvertised) return link;
      other ??= link;
    }
    return other;
  }

  /** Opens one more stream, unless it did so a moment ago. */
  private openAnother(now: MonoMs): void {
    if (this.another?.isOpening === true && now - this.another.openingSince < TRY_NEXT_ADDRESS_MS) return;
    const known = this.book.next(
      ({ address, retryAt }) => retryAt <= now && this.linkTo(address).state === 'idle',
    );
    this.another = known === undefined ? null : this.linkTo(known.address);
    this.another?.open(now);
  }
}

/** Whether the stream is likely to open in a moment. A reachable address responds within a round trip or two. */
function isWorthWaitingFor(link: NodeLink, now: MonoMs): boolean {
  return (
    link.isOpening && !link.known.hasFailedRecently(now) && now - link.openingSince < TRY_NEXT_ADDRESS_MS
  );
}
