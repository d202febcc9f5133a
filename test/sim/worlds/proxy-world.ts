/** A cluster (of three nodes by default) behind a proxy, with scripted clients and control over the proxy's connections. */
import { TOO_MANY_CLIENTS } from '../../../src/server/api/resp/server.js';
import { must } from '../../../src/foundation/base/index.js';
import type { ByteStream } from '../../../src/foundation/ports/index.js';
import type { ProxyOptions } from '../../../src/proxy/index.js';
import { encodeRequest, RespReplies, type RespReply } from '../clients/resp-replies.js';
import type { ClusterOptions, Machine } from '../world/cluster.js';
import { startSimProxy, type SimProxy } from '../world/proxy.js';
import { PlainWorld } from './plain-world.js';

/** An address that leads to the nodes in turn. */
export const BALANCER = 'balancer:7379';

export class ProxyWorld extends PlainWorld {
  readonly sidecar: SimProxy;
  /** How many more bytes reach the proxy on its clients' links. The rest is lost. */
  replyBytesLeft = Infinity;
  /** If set, the next node that gets the scripts is at its connection limit for them from then on. */
  full: { address?: string } | null = null;
  /** The links on which the proxy has begun a resumable connection. */
  readonly links: { readonly address: string; readonly stream: ByteStream }[] = [];

  constructor(
    options: Partial<ProxyOptions> = {},
    seed = 1,
    feed?: ClusterOptions['feed'],
    { shards = 2, replicas = 3, nodes = 3 } = {},
  ) {
    super(shards, seed, { feed, replicas, nodes });
    const { addresses } = this.cluster;
    let turn = 0;
    this.sidecar = startSimProxy(
      this,
      { seeds: addresses.slice(0, 1), ...options },
      (connect) => (to, handler) => {
        const address = to === BALANCER ? (addresses[turn++ % addresses.length] as string) : to;
        let isResumable = false;
        let isCut = false;
        const stream = connect(address, {
          onData: (bytes) => {
            if (!isResumable) return handler.onData(bytes);
            const kept = bytes.subarray(0, isCut ? 0 : this.replyBytesLeft);
            isCut = kept.length < bytes.length;
            this.replyBytesLeft -= kept.length;
            if (kept.length > 0) handler.onData(kept);
          },
          onDrain: () => handler.onDrain(),
          onClose: () => handler.onClose(),
          onError: (problem) => handler.onError(problem),
        });
        const write = stream.write.bind(stream);
        stream.write = (bytes) => {
          if (!isResumable && Buffer.from(bytes).includes('BEGIN')) {
            isResumable = true;
            this.links.push({ address, stream });
          }
          if (this.full === null || isResumable || !Buffer.from(bytes).includes('SCRIPT'))
            return write(bytes);
          if ((this.full.address ??= address) !== address) return write(bytes);
          this.loop.schedule(this.loop.owner(), 1, () => handler.onData(TOO_MANY_CLIENTS));
          return true;
        };
        return stream;
      },
    );
  }

  connect(address = this.sidecar.address): ScriptedClient {
    return new ScriptedClient(this, address);
  }

  /** The node of the newest link. */
  get usedMachine(): Machine {
    return this.machineAt(this.links.at(-1));
  }

  machineAt(link: { readonly address: string } | undefined): Machine {
    return must(this.cluster.machines[this.cluster.addresses.indexOf(link?.address ?? '')], 'machine');
  }

  /** The size of the replies to SESSION HEALTH, CLUSTER and BEGIN, which a new link gets first. */
  get greetingBytes(): number {
    return `+OK\r\n:${this.number('SESSION', 'CLUSTER')}\r\n+OK\r\n`.length;
  }

  /** Kills the node of the newest link, and restarts it once the others have taken over. */
  failOver(): void {
    const machine = this.usedMachine;
    this.cluster.crash(machine, 'kill');
    this.replyBytesLeft = Infinity;
    this.run(5_000);
    this.cluster.start(machine);
    this.until('ready', 30_000, () => (this.cluster.ready ? null : 'not ready'));
  }

  /** Kills all nodes at once, and starts them again. */
  restartAll(): void {
    for (const machine of this.cluster.machines) this.cluster.crash(machine, 'kill');
    this.replyBytesLeft = Infinity;
    this.run(1_000);
    for (const machine of this.cluster.machines) this.cluster.start(machine);
    this.until('ready', 30_000, () => (this.cluster.ready ? null : 'not ready'));
  }

  /** Sends commands and lets them run, but only this many bytes of the replies arrive. */
  loseReplies(client: ScriptedClient, commands: readonly string[], afterBytes = 0): void {
    this.replyBytesLeft = afterBytes;
    client.send(...commands);
    this.run(300);
  }

  metric(name: string): number {
    const { metrics } = this.sidecar;
    return metrics.gaugeValues(`proxy_${name}`)[0] ?? metrics.sum(`proxy_${name}`);
  }
}

/** Commands are words separated by spaces, and replies are text such as `[a 1 nil]`. */
export class ScriptedClient {
  readonly stream: ByteStream;
  readonly replies: string[] = [];
  readonly pushes: string[] = [];
  isClosed = false;

  constructor(
    private readonly world: PlainWorld,
    address: string,
  ) {
    const parser = new RespReplies();
    this.stream = world.network.connectStream(world.loop.owner(), address, {
      onData: (bytes) => {
        for (const reply of parser.push(bytes))
          (reply.kind === 'push' ? this.pushes : this.replies).push(show(reply));
      },
      onDrain: () => undefined,
      onClose: () => void (this.isClosed = true),
    });
  }

  send(...commands: string[]): void {
    this.stream.write(Buffer.concat(commands.map((command) => encodeRequest(command.split(' ')))));
  }

  take(count: number): string[] {
    this.world.until('replies', 60_000, () =>
      this.replies.length >= count ? null : `only ${this.replies.slice(-9).join()}`,
    );
    return this.replies.splice(0, count);
  }

  ask(...commands: string[]): string[] {
    this.send(...commands);
    return this.take(commands.length);
  }

  untilClosed(): void {
    this.world.until('closed', 90_000, () => (this.isClosed ? null : 'open'));
  }
}

function show(reply: RespReply): string {
  if ('items' in reply) return `[${reply.items.map(show).join(' ')}]`;
  return reply.kind === 'int' ? String(reply.value) : (reply.text ?? 'nil');
}
