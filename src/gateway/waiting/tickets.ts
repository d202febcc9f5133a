/**
 * The tickets of this node's blocked clients. A ticket is a client's place in line for keys in one shard. Parking a
 * ticket registers it with that shard's leader (wait-queues.ts). Any message may be lost, so a client must not rely on
 * a ticket unless `isParked` is true.
 *
 *   idle --park--> asked --the leader confirms--> parked
 *    ^---------------'------------------------------'  woken, rejected, leader changed, or messages lost
 */
import { ByteReader, ByteWriter, EMPTY_BYTES, type GroupId, type NodeId } from '../../base/index.js';
import { BusTopic, type BusListener } from '../bus/cluster-bus.js';
import type { ClusterDirectory } from '../gateway-port.js';
import { TICKET_BYTES_MAX, TicketUpdate, type TicketBus } from './ticket-messages.js';

/** Keeps ticket IDs far apart after a restart, so that a leader doesn't confuse old tickets with new ones. */
const IDS_PER_START = 0x9e3779b1;

export interface TicketHolder {
  /**
   * The key at `keyIndex` has elements available. If `hasFailed` is true, the client's command would get an error on
   * that key instead. The ticket is idle again.
   */
  onWoken(ticket: Ticket, keyIndex: number, hasFailed: boolean): void;
  /** The ticket is idle again. If `hasNewLeader` is true, the holder can try to park it again immediately. */
  onTicketLost(hasNewLeader: boolean): void;
}

export class Ticket {
  state: 'idle' | 'asked' | 'parked' = 'idle';
  /** The ticket's position in line. It is preserved when the ticket is parked again, even with another leader. */
  rank = 0;
  /** 0 until the ticket is first parked. */
  id = 0;
  /** The leader with which the ticket was last parked, or 0 if no leader was reachable. */
  node: NodeId = 0;

  constructor(
    readonly holder: TicketHolder,
    readonly shard: GroupId,
    readonly database: number,
    /** The maximum number of elements that the client takes. */
    readonly count: number,
  ) {}

  get isParked(): boolean {
    return this.state === 'parked';
  }
}

export interface TicketsDeps {
  readonly bus: TicketBus;
  readonly directory: Pick<ClusterDirectory, 'leaderOf' | 'onChange'>;
  readonly bootNumber: number;
}

export class Tickets implements BusListener {
  /** Oldest first. */
  private readonly tickets = new Map<number, Ticket>();
  /** The last known leader of each shard that has had tickets. */
  private readonly leaders = new Map<GroupId, NodeId>();
  private lastId: number;
  private readonly w = new ByteWriter(256);
  private readonly reader = new ByteReader(EMPTY_BYTES);

  constructor(private readonly deps: TicketsDeps) {
    this.lastId = Math.imul(deps.bootNumber, IDS_PER_START) >>> 0;
    deps.bus.listen([BusTopic.ticketUpdate], this);
    deps.directory.onChange(() => this.followLeaders());
  }

  /**
   * Parks or renews the ticket. `conditions` says what the client waits for, encoded as the arguments of the internal
   * `readiness` command (kv/commands/waiting.ts).
   */
  park(ticket: Ticket, conditions: Uint8Array): void {
    const { w } = this;
    const { shard } = ticket;
    if (ticket.id === 0) {
      do this.lastId = (this.lastId + 1) >>> 0;
      while (this.lastId === 0 || this.tickets.has(this.lastId));
      this.tickets.set((ticket.id = this.lastId), ticket);
    }
    const node = conditions.length > TICKET_BYTES_MAX ? 0 : this.leaderOf(shard);
    if (node !== ticket.node) this.withdraw(ticket);
    if (!this.leaders.has(shard)) this.leaders.set(shard, node);
    if (node === 0) return;
    ticket.node = node;
    if (ticket.state === 'idle') ticket.state = 'asked';
    w.reset();
    w.u32(ticket.id);
    w.u32(shard);
    w.u8(ticket.database);
    w.u64(ticket.rank);
    w.u32(Math.min(ticket.count, 0xffff_ffff));
    w.bytes(conditions);
    this.deps.bus.send(node, BusTopic.ticketPark, w);
  }

  /** The client has stopped waiting. If it had been woken, the next client in line gets its turn. */
  leave(ticket: Ticket): void {
    this.withdraw(ticket);
    this.tickets.delete(ticket.id);
    ticket.id = 0;
  }

  private withdraw(ticket: Ticket): void {
    const { w } = this;
    if (ticket.node !== 0) {
      w.reset();
      w.u32(ticket.id);
      this.deps.bus.send(ticket.node, BusTopic.ticketLeave, w);
    }
    ticket.node = 0;
    ticket.state = 'idle';
  }

  onMessage(from: NodeId, _topic: number, bytes: Uint8Array, start: number, end: number): void {
    const r = this.reader.reset(bytes, start, end);
    const ticket = this.tickets.get(r.u32());
    if (ticket?.node !== from) return;
    const update = r.u8();
    const rank = r.u64();
    ticket.rank ||= rank;
    ticket.state = update === TicketUpdate.parked ? 'parked' : 'idle';
    if (update === TicketUpdate.refused) ticket.holder.onTicketLost(false);
    else if (update !== TicketUpdate.parked)
      ticket.holder.onWoken(ticket, r.u32(), update === TicketUpdate.failed);
  }

  onGap(node: NodeId): void {
    for (const ticket of [...this.tickets.values()]) {
      if (ticket.node !== node) continue;
      ticket.state = 'idle';
      ticket.holder.onTicketLost(true);
    }
  }

  onLinkUp(): void {
    this.followLeaders();
  }

  private leaderOf(shard: GroupId): NodeId {
    const node = this.deps.directory.leaderOf(shard);
    return node !== 0 && this.deps.bus.reaches(node) ? node : 0;
  }

  private followLeaders(): void {
    const changed = new Set<GroupId>();
    for (const [shard, node] of this.leaders) if (this.leaderOf(shard) !== node) changed.add(shard);
    if (changed.size === 0) return;
    for (const shard of changed) this.leaders.set(shard, this.leaderOf(shard));
    for (const ticket of [...this.tickets.values()]) {
      if (!changed.has(ticket.shard) || ticket.node === this.leaders.get(ticket.shard)) continue;
      this.withdraw(ticket);
      ticket.holder.onTicketLost(true);
    }
  }
}
