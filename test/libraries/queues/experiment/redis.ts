/**
 * Redis for the queue experiment, configured to lose as little as it can without changes to the clients: three copies,
 * an fsync for every write, no writes without a replica, and three Sentinels that fail over after three seconds.
 */
import { spawn } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';

import { RespClient, type Reply } from '../../../../chaos/clients/resp-client.js';
import { callerAddress, Links, PROXY_HOST } from '../../../../chaos/cluster/links.js';
import { freePorts } from '../../../../chaos/processes/own-ports.js';
import { Running, until, type Sandbox } from '../../../../chaos/processes/process-cluster.js';
import { AS_SERVER, OLD_PROGRAM } from '../../../support/clients/old-redis.js';
import { Balancer } from '../../../support/processes/balancer.js';
import { changeLinks, FAULT_MS, NODES } from '../../../support/processes/failovers.js';
import type { Fault, System } from './system.js';
import { holdFault, pace } from '../../../support/real-time.mjs';

const DURABLE = ['save ""', 'appendonly yes', 'appendfsync always'];
const REPLICATED = ['min-replicas-to-write 1', 'min-replicas-max-lag 1', 'repl-diskless-sync-delay 0'];
const GROUP = 'queues';
const FOLLOW_MS = 20;

async function startServer(
  sandbox: Sandbox,
  port: number,
  settings: readonly string[],
  flags: readonly string[] = [],
): Promise<Running> {
  const directory = sandbox.path(`redis-${port}`);
  mkdirSync(directory, { recursive: true });
  const lines = [`port ${port}`, 'bind 127.0.0.1', 'protected-mode no', `dir ${directory}`, ...settings];
  writeFileSync(`${directory}/redis.conf`, lines.join('\n'));
  const server = new Running(spawn(OLD_PROGRAM, [`${directory}/redis.conf`, ...flags], AS_SERVER));
  sandbox.alsoKill(server.pid);
  await server.untilPrinted(flags.includes('--sentinel') ? '+monitor' : 'Ready to accept connections');
  return server;
}

async function ask(port: number, ...words: string[]): Promise<Reply> {
  const client = await RespClient.connect(`127.0.0.1:${port}`);
  return client.call(...words).finally(() => client.close());
}

/** Without faults it is a single server, which is the fastest durable setup. */
export async function startRedis(sandbox: Sandbox, fault: Fault): Promise<System> {
  if (fault === 'none') {
    const [port = 0] = await freePorts(1);
    await startServer(sandbox, port, DURABLE);
    return { producerPort: port, workerPort: port, prepareFault: null, close: () => undefined };
  }
  const ports = await freePorts(2 * NODES.length);
  const system = new ReplicatedRedis(sandbox, fault, ports, await Balancer.start(ports[0] ?? 0));
  await system.start();
  return system;
}

/** Each node has a server and a Sentinel. All clients use the primary, so it is the victim of every fault. */
class ReplicatedRedis implements System {
  private readonly links = new Links();
  private readonly servers = new Map<number, Running>();
  private primary = 1;

  constructor(
    private readonly sandbox: Sandbox,
    private readonly fault: Fault,
    private readonly ports: readonly number[],
    private readonly balancer: Balancer,
  ) {}

  get producerPort(): number {
    return this.balancer.port;
  }

  get workerPort(): number {
    return this.balancer.port;
  }

  /** A proxy would delay replication, so it is used only for partitions. */
  private get host(): string {
    return this.fault === 'partition' ? PROXY_HOST : '127.0.0.1';
  }

  private serverPort(node: number): number {
    return this.ports[node - 1] ?? 0;
  }

  private sentinelPort(node: number): number {
    return this.ports[NODES.length + node - 1] ?? 0;
  }

  async start(): Promise<void> {
    for (const node of NODES) {
      for (const port of [this.serverPort(node), this.sentinelPort(node)]) await this.links.add(port, node);
      await this.startNode(node);
    }
    await until(() => this.hasReplicas(), 'both replicas are online');
    for (const node of NODES) {
      const settings = [
        `bind-source-addr ${callerAddress(node)}`,
        `sentinel announce-ip ${this.host}`,
        `sentinel monitor ${GROUP} ${this.host} ${this.serverPort(1)} 2`,
        `sentinel down-after-milliseconds ${GROUP} 3000`,
        `sentinel failover-timeout ${GROUP} 5000`,
      ];
      await startServer(this.sandbox, this.sentinelPort(node), settings, ['--sentinel']);
    }
    // The loop ends when the Sentinels are killed after the run.
    this.followSentinels().catch(() => undefined);
    await this.untilHealthy();
  }

  prepareFault(): Promise<() => Promise<string>> {
    return Promise.resolve(async () => {
      const victim = this.primary;
      if (this.fault === 'kill') {
        await this.servers.get(victim)?.kill();
        await this.untilReplaced(victim);
        await this.startNode(victim);
      } else {
        changeLinks(this.links, victim, 'cut');
        await Promise.all([this.untilReplaced(victim), holdFault(FAULT_MS)]);
        changeLinks(this.links, victim, 'heal');
      }
      await this.untilHealthy();
      return `node ${victim}, the primary`;
    });
  }

  close(): void {
    this.balancer.close();
    this.links.close();
  }

  private async startNode(node: number): Promise<void> {
    const settings = [
      ...DURABLE,
      ...REPLICATED,
      `bind-source-addr ${callerAddress(node)}`,
      `replica-announce-ip ${this.host}`,
      ...(node === this.primary ? [] : [`replicaof ${this.host} ${this.serverPort(this.primary)}`]),
    ];
    this.servers.set(node, await startServer(this.sandbox, this.serverPort(node), settings));
  }

  /** Moves the clients as soon as any Sentinel names a newer primary. On a busy machine that may also happen without a fault. */
  private async followSentinels(): Promise<void> {
    const sentinels = await Promise.all(
      NODES.map((node) => RespClient.connect(`127.0.0.1:${this.sentinelPort(node)}`)),
    );
    for (let knownEpoch = 0; ; await pace(FOLLOW_MS)) {
      for (const sentinel of sentinels) {
        const fields = (await sentinel.call('SENTINEL', 'MASTER', GROUP)) as string[];
        const epoch = Number(fields[fields.indexOf('config-epoch') + 1]);
        if (epoch <= knownEpoch) continue;
        knownEpoch = epoch;
        const [, port] = (await sentinel.call('SENTINEL', 'GET-MASTER-ADDR-BY-NAME', GROUP)) as string[];
        this.primary = this.ports.indexOf(Number(port)) + 1;
        this.balancer.targetPort = Number(port);
        this.balancer.disconnectClients();
      }
    }
  }

  private untilReplaced(victim: number): Promise<void> {
    return until(() => this.primary !== victim, 'Sentinel promotes a replica');
  }

  private async hasReplicas(): Promise<boolean> {
    const info = await ask(this.serverPort(this.primary), 'INFO', 'replication');
    return String(info).match(/state=online/g)?.length === NODES.length - 1;
  }

  private async untilHealthy(): Promise<void> {
    const expected = (): string =>
      `status=ok,address=${this.host}:${this.serverPort(this.primary)},slaves=2,sentinels=3`;
    const agrees = async (node: number): Promise<boolean> =>
      String(await ask(this.sentinelPort(node), 'INFO', 'sentinel')).includes(expected());
    await until(
      async () => (await Promise.all([this.hasReplicas(), ...NODES.map(agrees)])).every(Boolean),
      'both replicas are online, and all Sentinels agree',
    );
  }
}
