/** The harness's access to an existing cluster, through the admin API and the Redis protocol. */
import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import type { ConnectionOptions } from 'node:tls';

import {
  authorizationOf,
  createChannelCredentials,
  createGrpcControlClient,
  loadClientCertificates,
} from '../../src/adapters/index.js';
import { readTlsOptions } from '../../src/client/index.js';
import type { NodeStatus } from '../../src/cluster/membership/node-status.js';
import type { ClusterResponse, ControlMethod, ControlMethods } from '../../src/foundation/ports/index.js';
import type { ConnectOptions } from '../../src/roots/sdk.js';
import { RespClient } from '../clients/resp-client.js';
import type { RespConnection } from '../clients/workers.js';
import { findZombies } from '../verdict/check-zombies.js';

const CALL_MS = 5_000;
const VERIFY_MS = 20_000;

export class RunningCluster {
  readonly control: ReturnType<typeof createGrpcControlClient>;
  /** The reason for the most recent failed call. */
  lastFailure = '';
  private readonly respTls: ConnectionOptions | undefined;
  private readonly connections = new Set<RespClient>();
  private askedPlace = 0;

  constructor(
    readonly endpoints: readonly string[],
    private readonly access: Partial<ConnectOptions>,
  ) {
    const files = typeof access.tls === 'object' ? readTlsOptions(access.tls) : null;
    const credentials = files && createChannelCredentials(loadClientCertificates(files));
    this.control = createGrpcControlClient(
      () => credentials && { credentials, isOptional: false },
      authorizationOf(access),
    );
    const read = (file?: string): Buffer | undefined => (file === undefined ? undefined : readFileSync(file));
    this.respTls = files ? { ca: read(files.ca), cert: read(files.cert), key: read(files.key) } : undefined;
  }

  /**
   * Sends the request once to one node. After a failure, the next call goes to another node. Returns null if the
   * request was rejected or got no response.
   */
  async ask<M extends ControlMethod>(
    method: M,
    request: ControlMethods[M]['request'],
    deadlineMs = CALL_MS,
  ): Promise<ControlMethods[M]['response'] | null> {
    const place = this.askedPlace;
    const reply = await this.askAt(this.endpoints[place] as string, method, request, deadlineMs);
    if (reply === null) this.askedPlace = (place + 1) % this.endpoints.length;
    return reply;
  }

  /** Like `ask`, but tries each node in turn. The call must be safe to repeat. */
  async askAny<M extends ControlMethod>(
    method: M,
    request: ControlMethods[M]['request'],
    deadlineMs = CALL_MS,
  ): Promise<ControlMethods[M]['response'] | null> {
    for (let left = this.endpoints.length; left > 0; left--) {
      const reply = await this.ask(method, request, deadlineMs);
      if (reply !== null) return reply;
    }
    return null;
  }

  fetchStatus(): Promise<ClusterResponse | null> {
    return this.askAny('cluster', { forwarded: false });
  }

  /** Returns null if no node responds. */
  async setting(name: string): Promise<string | null> {
    return (await this.askAny('config', { action: 'get', name, value: '' }))?.settings[0]?.value ?? null;
  }

  /** Describes the shards whose replicas differ. */
  async verify(shards: readonly number[]): Promise<string[]> {
    const problems: string[] = [];
    for (const group of shards) {
      const reply = await this.askAny('verify', { group, timeoutMs: VERIFY_MS }, VERIFY_MS + CALL_MS);
      if (reply === null) problems.push(`shard ${group}: not verified: ${this.lastFailure}`);
      for (const { node, verdict, detail } of reply?.replicas ?? [])
        if (verdict !== 'equal') problems.push(`shard ${group} on node ${node}: ${verdict} ${detail}`);
    }
    return problems;
  }

  /** Describes the outdated state that nodes currently have. */
  async zombies(): Promise<string[]> {
    const seen = await this.fetchStatus();
    if (seen === null) return ['no node reports the cluster status'];
    const nodes: NodeStatus[] = [];
    for (const { id, state, addresses } of seen.nodes) {
      if (state === 'removed') continue;
      const reply = await this.askAt(addresses.grpc, 'status', {}, CALL_MS);
      if (reply === null) return [`node ${id} does not respond`];
      nodes.push(JSON.parse(reply.json) as NodeStatus);
    }
    return findZombies(nodes, seen.shards);
  }

  /** Connects with the command's TLS settings and credentials. Rejects if the node doesn't accept them in time. */
  async connectResp(address: string): Promise<RespConnection> {
    const { user, password, token } = this.access;
    const secret = token ?? password;
    const connecting = RespClient.connect(address, this.respTls);
    const greeting = connecting.then((client) =>
      secret === undefined ? client.call('PING') : client.call('AUTH', ...(user ? [user] : []), secret),
    );
    const reply = await Promise.race([greeting, sleep(CALL_MS, null, { ref: false })]);
    if (typeof reply !== 'string') {
      connecting.then((client) => client.close()).catch(() => undefined);
      throw new Error(`${address} rejected the harness's login`);
    }
    const client = await connecting;
    this.connections.add(client);
    return {
      call: (...words) => client.call(...words),
      close: () => {
        this.connections.delete(client);
        client.close();
      },
    };
  }

  /** Destroys the harness's own Redis connections, even if requests are in flight. Returns how many there were. */
  disconnect(): number {
    const count = this.connections.size;
    for (const client of this.connections) client.close();
    this.connections.clear();
    return count;
  }

  close(): void {
    this.disconnect();
    this.control.close();
  }

  private askAt<M extends ControlMethod>(
    address: string,
    method: M,
    request: ControlMethods[M]['request'],
    deadlineMs: number,
  ): Promise<ControlMethods[M]['response'] | null> {
    return new Promise((resolve) =>
      this.control.call(address, method, request, deadlineMs, (failure, response) => {
        if (failure) this.lastFailure = failure.message;
        resolve(response);
      }),
    );
  }
}
