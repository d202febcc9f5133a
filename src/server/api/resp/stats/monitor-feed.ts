/**
 * Sends every command to the MONITOR clients on this and other nodes
 * (docs/design/clients.md#one-server-behind-a-shared-address). Other nodes get one cluster bus message per line of
 * MONITOR output, with this topic and payload:
 *
 *   monitorLine   the line, as UTF-8
 *
 * A script's commands are reported by the replica that runs it. They aren't part of its result, which is replicated
 * state and counts against the work budget, so results are the same with and without a monitor. A leader change may
 * lose or repeat such lines.
 */
import { decodeUtf8, encodeUtf8, type NodeId } from '../../../../foundation/base/index.js';
import type { Clock, Timers } from '../../../../foundation/ports/index.js';
import { TokenBucket } from '../../../access/index.js';
import {
  BusTopic,
  Interest,
  type BusListener,
  type Interests,
  type MessageBus,
} from '../../../../cluster/bus/index.js';
import type { Scope } from '../listener-routing.js';

const MICROSECOND_DIGITS = 6;
/** Lines beyond this rate aren't sent to other nodes, because the lines use the same link as commands. */
const SENT_BYTES_PER_SECOND = 8 * 1024 * 1024;
/** The size limit for the lines that `onCommandInApply` has queued to be sent later. */
const WAITING_BYTES_MAX = 4 * 1024 * 1024;

/** A MONITOR client. If it reads too slowly, it is disconnected like any other client. */
export interface MonitoringClient {
  readonly routing: { readonly scope: Scope };
  sendMonitorLine(line: string): void;
}

export class MonitorFeed implements BusListener {
  /** Whether any client is monitoring this node. If not, commands needn't be reported. */
  isActive = false;
  private readonly clients = new Set<MonitoringClient>();
  private readonly allowance = new TokenBucket(1);
  private waiting: string[] = [];
  private waitingBytes = 0;

  constructor(
    private readonly clock: Clock,
    private readonly timers: Timers,
    private readonly bus: MessageBus,
    private readonly interests: Interests,
  ) {
    this.allowance.setRate(SENT_BYTES_PER_SECOND);
    bus.listen([BusTopic.monitorLine], this);
    interests.onChange(() => this.updateActive());
  }

  /**
   * Subscribes to the other nodes' lines. Returns true if all those nodes have already acknowledged the subscription.
   * Otherwise calls `done` once they have.
   */
  announce(done: () => void): boolean {
    return this.interests.add(Interest.commands, done);
  }

  add(client: MonitoringClient): void {
    this.clients.add(client);
    this.updateActive();
  }

  remove(client: MonitoringClient): void {
    if (!this.clients.delete(client)) return;
    this.updateActive();
    this.withdrawIfUnused();
  }

  /** `origin` is the database and address of the client that sent the command, and `args` are the quoted arguments. */
  onCommand(origin: string, args: string): void {
    this.flush();
    this.send(this.lineOf(origin, args));
  }

  /** Whether `onCommandInApply` may be called. */
  get takesMore(): boolean {
    return this.isActive && this.waitingBytes < WAITING_BYTES_MAX;
  }

  /**
   * Like `onCommand`, but sends the line later. Sending may close connections, which must not happen while an entry is
   * being applied.
   */
  onCommandInApply(origin: string, args: string): void {
    const line = this.lineOf(origin, args);
    if (this.waiting.push(line) === 1) this.timers.soon(() => this.flush());
    this.waitingBytes += line.length;
  }

  onMessage(_from: NodeId, _topic: number, bytes: Uint8Array, start: number, end: number): void {
    const line = decodeUtf8(bytes, start, end);
    for (const client of this.clients) if (client.routing.scope === 'cluster') client.sendMonitorLine(line);
    this.withdrawIfUnused();
  }

  private lineOf(origin: string, args: string): string {
    const micros = Math.floor(this.clock.wallMs() * 1000);
    const seconds = Math.floor(micros / 1e6);
    const fraction = String(micros % 1e6).padStart(MICROSECOND_DIGITS, '0');
    return `${seconds}.${fraction} [${origin}] ${args}`;
  }

  private flush(): void {
    const { waiting } = this;
    if (waiting.length === 0) return;
    this.waiting = [];
    this.waitingBytes = 0;
    for (const line of waiting) this.send(line);
  }

  private send(line: string): void {
    for (const client of this.clients) client.sendMonitorLine(line);
    const nodes = this.interests.nodesWanting(Interest.commands);
    if (nodes.length === 0 || this.allowance.isEmpty(this.clock.monoMs())) return;
    const bytes = encodeUtf8(line);
    this.allowance.take(bytes.length);
    for (const node of nodes) this.bus.send(node, BusTopic.monitorLine, bytes);
  }

  private updateActive(): void {
    this.isActive = this.clients.size > 0 || this.interests.nodesWanting(Interest.commands).length > 0;
  }

  private withdrawIfUnused(): void {
    for (const { routing } of this.clients) if (routing.scope === 'cluster') return;
    this.interests.remove(Interest.commands);
  }
}
