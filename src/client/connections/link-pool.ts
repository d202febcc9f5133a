/**
 * Holds the streams to all nodes, and chooses a stream for each shard's operations. It prefers an open stream to the
 * leader, then any open stream (every node serves every key), then whichever stream opens first.
 *
 * The addresses that nodes advertise may not be reachable from the client, as with container addresses seen from the
 * host. So the client also uses its configured endpoints, usually first the one that sent the shard map. If a stream
 * hasn't opened after `TRY_NEXT_ADDRESS_MS`, the pool also tries another address. It keeps retrying the leader's
 * address in the background.
 */
import type { GroupId, MonoMs } from '../../base/index.js';
import { NodeLink, type NodeLinkOwner, type NodeLinkPorts } from './node-link.js';
import type { RouteTable } from './routing.js';

/** A stream that hasn't opened after this time is abandoned, and retried later. */
const OPEN_MS_MAX = 1000;
/** How long to wait for an address that has never been reached before also trying another. */
const TRY_NEXT_ADDRESS_MS = 100;
/** A node that has pending operations and sends nothing for this long is avoided where possible. */
const SILENT_MS_MAX = 1000;
/**
 * A node that has announced a large response gets extra time to send it at this rate (1 MB/s). Otherwise the client
 * would abandon the transfer, and every retry would end the same way.
 */
const SLOW_LINK_BYTES_PER_MS = 1000;

export class LinkPool {
  /** Keyed by address. Retired and spare streams use other keys, so `check` closes them once they are idle. */
  private readonly links = new Map<string, NodeLink>();
  private retiredCount = 0;
  private turn: number;
  /** The address that sent the last shard map, which is therefore known to be reachable. */
  mapAddress = '';
  private checkedAt: MonoMs = -Infinity;

  constructor(
    private readonly ports: NodeLinkPorts,
    private readonly routes: RouteTable,
    private readonly endpoints: readonly string[],
    private readonly owner: NodeLinkOwner,
  ) {
    this.turn = ports.entropy.u32() % 0xffff;
  }

  /**
   * Returns the stream for the shard's operations, or null if no stream is open yet. In that case, call again when
   * `owner.onRoom` is called, or at the time that `nextOpenAt` returns. `present` is the stream that the shard has been
   * using. That stream is kept as long as it is usable, unless the leader's stream is usable or about to open.
   */
  choose(shard: GroupId, present: NodeLink | null, now: MonoMs): NodeLink | null {
    const address = this.routes.leaderAddress(shard);
    const leader = address === '' ? null : this.linkTo(address);
    if (leader !== null) {
      if (leader.isUsable) return leader;
      if (leader.mayOpen(now)) leader.open(now);
      if (isWorthWaitingFor(leader, now)) return null;
    }
    if (present?.isUsable) return present;
    const other = this.anyUsable();
    if (other !== null) return other;
    this.openAnother(now);
    if (this.isOpening) return null;
    // An unresponsive node is better than no node.
    const last = leader ?? present;
    return last?.state === 'open' && !last.isRetired ? last : null;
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
   * Like `choose`, for reads that any replica can serve. It prefers a follower's node to the leader's node. `present`
   * is kept as long as it is usable and its node has a replica of the shard.
   */
  chooseReplica(shard: GroupId, present: NodeLink | null, now: MonoMs): NodeLink | null {
    const addresses = this.routes.replicaAddresses(shard);
    if (present?.isUsable && addresses.includes(present.address)) return present;
    const followers = addresses.length - 1;
    const first = followers > 0 ? this.turn++ % followers : 0;
    for (let i = 0; i < followers; i++) {
      const link = this.linkTo(addresses[(first + i) % followers] as string);
      if (link.isUsable) return link;
      if (link.mayOpen(now)) link.open(now);
      if (isWorthWaitingFor(link, now)) return null;
    }
    return this.choose(shard, null, now);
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
    if (spare.mayOpen(now)) spare.open(now);
    if (spare.isUsable) return spare;
    return isWorthWaitingFor(spare, now) ? null : chosen;
  }

  /**
   * The earliest time at which `choose` may open another stream. If it is Infinity, wait for `owner.onRoom` instead.
   */
  nextOpenAt(now: MonoMs): MonoMs {
    let at = Infinity;
    for (const link of this.links.values()) {
      if (link.state === 'open') continue;
      const nextAttemptAt = link.state === 'opening' ? link.openingSince + TRY_NEXT_ADDRESS_MS : link.retryAt;
      if (nextAttemptAt > now && nextAttemptAt < at) at = nextAttemptAt;
    }
    return at;
  }

  /**
   * Closes streams that are unneeded or take too long to open, and marks unresponsive nodes. Call it several times per
   * second.
   */
  check(now: MonoMs): void {
    const wanted = new Set(this.addresses());
    // If this process was blocked, the responses that arrived meanwhile haven't been read yet.
    const wasBlocked = now - this.checkedAt >= SILENT_MS_MAX;
    this.checkedAt = now;
    for (const [key, link] of [...this.links]) {
      const silentMsMax = SILENT_MS_MAX + link.arrivingBytes / SLOW_LINK_BYTES_PER_MS;
      if (link.state === 'opening' && now - link.openingSince >= OPEN_MS_MAX) {
        link.lose(`no connection within ${OPEN_MS_MAX} ms`);
      } else if (link.state === 'open' && link.sentCount > 0 && now - link.waitingSince >= silentMsMax) {
        if (!link.isSuspect && !wasBlocked) this.suspect(link);
      } else if (link.isSuspect && link.sentCount === 0) {
        link.lose('the node stopped responding'); // with nothing in flight, no response could show that it has recovered
      }
      if (link.sentCount === 0 && !wanted.has(key)) {
        link.close();
        this.links.delete(key);
      }
    }
  }

  /** A node that is cut off from the others still accepts a new stream, so that stream must not attract its former shards. */
  private suspect(link: NodeLink): void {
    link.isSuspect = true;
    this.routes.forgetLeader(link.address);
  }

  /**
   * Replaces a stream that is full of operations on a busy shard, so that the node's other shards aren't held up. The old
   * stream is closed once its operations have finished, and their shard sends nothing until then.
   */
  retire(link: NodeLink): void {
    link.isRetired = true;
    for (const [key, other] of this.links) if (other === link) this.links.delete(key);
    this.links.set(`retired ${++this.retiredCount}`, link);
  }

  get isOpening(): boolean {
    for (const link of this.links.values()) if (link.state === 'opening') return true;
    return false;
  }

  *[Symbol.iterator](): IterableIterator<NodeLink> {
    yield* this.links.values();
  }

  close(): void {
    for (const link of this.links.values()) link.close();
    this.links.clear();
  }

  private linkTo(address: string, key = address): NodeLink {
    let link = this.links.get(key);
    if (link === undefined) {
      link = new NodeLink(address, this.ports, this.owner);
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
      if (!link.isUsable) continue;
      if (link.address === this.mapAddress || this.routes.isNodeAddress(link.address)) return link;
      other ??= link;
    }
    return other;
  }

  /**
   * Opens one more stream, unless one was opened a moment ago. It prefers the address that sent the map, then the
   * address with the fewest recent failures. A node that is cut off still sends maps, so it loses that preference once it
   * has been suspect. An endpoint that no node advertises may be the only reachable address, so it gets the
   * preference back while another stream is slow to open.
   */
  private openAnother(now: MonoMs): void {
    for (const { state, openingSince } of this.links.values()) {
      if (state === 'opening' && now - openingSince < TRY_NEXT_ADDRESS_MS) return;
    }
    const mayBeOnlyAddress = this.isOpening && !this.routes.isNodeAddress(this.mapAddress);
    const addresses = this.addresses();
    const first = this.turn++;
    let best: NodeLink | null = null;
    for (let i = 0; i < addresses.length; i++) {
      const link = this.linkTo(addresses[(first + i) % addresses.length] as string);
      if (!link.mayOpen(now)) continue;
      if (best === null || link.recentFailures(now) < best.recentFailures(now)) best = link;
      if (link.address === this.mapAddress && (mayBeOnlyAddress || !link.wasSuspect)) {
        best = link;
        break;
      }
    }
    best?.open(now);
  }

  private addresses(): readonly string[] {
    return [...new Set([...this.routes.nodeAddresses(), ...this.endpoints])];
  }
}

/** Whether the stream is likely to open in a moment. A reachable address responds within a round trip or two. */
function isWorthWaitingFor(link: NodeLink, now: MonoMs): boolean {
  return (
    link.state === 'opening' &&
    link.recentFailures(now) === 0 &&
    now - link.openingSince < TRY_NEXT_ADDRESS_MS
  );
}
