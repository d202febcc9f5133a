/** The proxy as a whole: its clients, the memory limit, metrics and shutdown. */
import { BUFFERS } from '../foundation/base/index.js';
import { TOO_MANY_CLIENTS } from '../server/api/index.js';
import type { ByteStream, StreamHandler } from '../foundation/ports/index.js';
import { ClientConnection, type ClientHost } from './client-connection.js';
import { Nodes } from './nodes.js';
import { TICK_MS, type ProxyOptions, type ProxyPorts } from './options.js';
import { PopHold } from './pop-hold.js';
import { Scripts } from './scripts.js';
import { SessionEnder } from './session-ender.js';
import type { CloseReason, Upstream, UpstreamDeps } from './upstream.js';

/** How long a shutdown waits for replies, and how long it may take in all. */
const DRAIN_MS_MAX = 10_000;
const STOP_MS_MAX = 15_000;
const FAILED_HELP = 'Commands that had no reply when the proxy gave up on their connection';

export class RespProxy implements ClientHost {
  readonly nodes: Nodes;
  readonly ender: SessionEnder;
  readonly scripts: Scripts;
  readonly byClientId = new Map<string, Upstream>();
  readonly counters: UpstreamDeps['counters'];
  readonly popHold = new PopHold();
  readonly active = new Set<ClientConnection>();
  private readonly clients = new Set<ClientConnection>();
  private bufferedBytes = 0;
  private isEvictionDue = false;
  private onStopped: (() => void) | null = null;
  private stoppingMs = 0;
  private wasListingDue = false;

  constructor(
    readonly ports: ProxyPorts,
    readonly options: ProxyOptions,
  ) {
    const { metrics } = ports;
    this.nodes = new Nodes(ports, options);
    this.ender = new SessionEnder(ports, this.nodes);
    this.scripts = new Scripts(ports);
    this.counters = {
      commands: metrics.counter('proxy_commands_total', 'Commands that applications sent to the proxy'),
      reconnects: metrics.counter(
        'proxy_reconnects_total',
        'Working connections to nodes that the proxy lost or left',
      ),
      resendRequests: metrics.counter(
        'proxy_resend_requests_total',
        'Times that a node asked the proxy to send commands again',
      ),
      sessions: metrics.counter('proxy_sessions_total', 'Sessions that nodes created for the proxy'),
      unknown: metrics.counter('proxy_failed_commands_total', FAILED_HELP, { outcome: 'unknown' }),
      unsent: metrics.counter('proxy_failed_commands_total', FAILED_HELP, { outcome: 'not_run' }),
    };
    metrics.gaugeValue(
      'proxy_clients',
      'Connections from applications to the proxy',
      () => this.clients.size,
    );
    metrics.gaugeValue(
      'proxy_buffered_bytes',
      "Commands, replies and connection state in the proxy's buffers",
      () => this.bufferedBytes,
    );
    metrics.gaugeValue(
      'proxy_ending_sessions',
      'Abandoned sessions that the proxy has yet to end',
      () => this.ender.count,
    );
    metrics.gauge(
      'proxy_node_connections',
      "The proxy's connections to each address, without health checks",
      () => this.nodes.all.map(({ address, users }) => ({ labels: { address }, value: users })),
    );
    metrics.gaugeValue('proxy_ready', '1 if the proxy knows a healthy node and is not shutting down', () =>
      Number(this.problem === ''),
    );
    this.tick();
  }

  get isStopping(): boolean {
    return this.onStopped !== null;
  }

  get isMemoryLow(): boolean {
    return this.bufferedBytes > this.options.bufferBytesMax / 2;
  }

  /** Why the proxy isn't ready, or an empty string. */
  get problem(): string {
    if (this.isStopping) return 'the proxy is shutting down';
    if (this.nodes.hasHealthy) return '';
    return this.nodes.all
      .map(({ address, problem }) => `${address}: ${problem || 'no reply yet'}`)
      .join('\n');
  }

  accept(stream: ByteStream): StreamHandler {
    if (this.clients.size >= this.options.clientsMax) {
      this.onAborted('too_many_clients');
      stream.write(TOO_MANY_CLIENTS);
      stream.destroy();
      return { onData: () => undefined, onDrain: () => undefined, onClose: () => undefined };
    }
    const client = new ClientConnection(stream, this);
    this.clients.add(client);
    return client;
  }

  /** Lets commands in flight and open transactions finish, cancels blocked commands, and closes all connections. */
  stop(done: () => void): void {
    this.onStopped = done;
    for (const client of this.clients) client.advance();
  }

  remove(client: ClientConnection): void {
    this.clients.delete(client);
  }

  onAborted(reason: CloseReason | 'too_many_clients'): void {
    this.ports.metrics
      .counter('proxy_closed_clients_total', "Applications' connections that the proxy had to close", {
        reason,
      })
      .inc();
  }

  holdPops(): number {
    if (!this.popHold.isActive)
      this.ports.timers.soon(() => this.clients.forEach((client) => client.advance()));
    return this.popHold.begin();
  }

  addBufferedBytes(bytes: number): void {
    this.bufferedBytes += bytes;
    if (this.bufferedBytes <= this.options.bufferBytesMax || this.isEvictionDue) return;
    this.isEvictionDue = true;
    this.ports.timers.soon(() => this.evict());
  }

  /** Flow control never holds up an incomplete command, which could deadlock. So the largest clients may have to go. */
  private evict(): void {
    for (const client of [...this.clients].sort((a, b) => b.bufferedBytes - a.bufferedBytes)) {
      if (this.bufferedBytes <= this.options.bufferBytesMax) break;
      this.ports.logger.warn('closing a client because the buffers are full', {
        bufferedBytes: client.bufferedBytes,
      });
      client.abort('memory');
    }
    this.isEvictionDue = false;
  }

  private tick(): void {
    if (this.onStopped !== null) {
      this.stoppingMs += TICK_MS;
      if (this.stoppingMs >= DRAIN_MS_MAX) for (const client of this.clients) client.abort('shutdown');
      if (this.clients.size + this.ender.count === 0 || this.stoppingMs >= STOP_MS_MAX) {
        this.nodes.close();
        this.ender.close();
        this.scripts.close();
        return this.onStopped();
      }
    }
    if (this.popHold.isActive) this.popHold.tick([...this.active].some((client) => client.isStalled));
    this.nodes.tick();
    this.ender.tick();
    this.scripts.tick();
    for (const client of this.nodes.takeChange() ? this.clients : this.active) client.tick();
    if (this.active.size === 0 && BUFFERS.keptBytes > 0) BUFFERS.clear();
    if (this.nodes.isListingDue && !this.wasListingDue) this.offerListing();
    this.wasListingDue = this.nodes.isListingDue;
    this.ports.timers.after(TICK_MS, () => this.tick());
  }

  /** No active client has asked for the list of nodes. If no idle one can either, the next one that can will. */
  private offerListing(): void {
    for (const client of this.clients) {
      if (!this.nodes.isListingDue) return;
      if (!this.active.has(client)) client.tick();
    }
  }
}
