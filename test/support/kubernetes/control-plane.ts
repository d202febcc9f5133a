/**
 * A real Kubernetes control plane on 127.0.0.1: etcd, kube-apiserver and kube-controller-manager. It has no scheduler
 * and no kubelet, so pods are created but never run, and tests report their status.
 */
import { spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { request } from 'node:https';
import os from 'node:os';
import path from 'node:path';

import { freePorts } from '../../../chaos/processes/own-ports.js';
import { hasTool, Running, until } from '../../../chaos/processes/process-cluster.js';
import { TestAuthority } from '../certificates.js';

export const CONTROL_PLANE_MISSING =
  'etcd, kube-apiserver or kube-controller-manager is not installed (conda-forge: etcd, kubernetes-server)';
const CONTROLLERS = 'statefulset,job,disruption,serviceaccount,garbagecollector,pvc-protection';

export function hasControlPlane(): boolean {
  return ['etcd', 'kube-apiserver', 'kube-controller-manager'].every(hasTool);
}

export interface Reply {
  readonly status: number;
  readonly text: string;
}

export class ControlPlane {
  private readonly directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-control-plane-'));
  /** The variables with which a client connects, and keeps its cache out of the home directory. */
  readonly env = {
    KUBECONFIG: path.join(this.directory, 'kubeconfig'),
    KUBECACHEDIR: path.join(this.directory, 'cache'),
  };
  private readonly token = randomUUID();
  private readonly processes: Running[] = [];
  private server = '';
  private ca = '';

  async start(): Promise<void> {
    const [apiPort, clientPort, peerPort] = await freePorts(3);
    const { cert, key, ca } = await (await TestAuthority.create()).issue(['127.0.0.1']);
    this.server = `https://127.0.0.1:${apiPort}`;
    this.ca = ca;
    const kubeconfig = {
      'current-context': 'test',
      contexts: [{ name: 'test', context: { cluster: 'test', user: 'test' } }],
      clusters: [{ name: 'test', cluster: { server: this.server, 'certificate-authority': 'ca' } }],
      users: [{ name: 'test', user: { token: this.token } }],
    };
    const tokens = `${this.token},test,test,system:masters\n`;
    for (const [name, text] of Object.entries({
      cert,
      key,
      ca,
      tokens,
      kubeconfig: JSON.stringify(kubeconfig),
    }))
      writeFileSync(path.join(this.directory, name), text, { mode: 0o600 });

    const etcd = `http://127.0.0.1:${clientPort}`;
    this.launch('etcd', {
      'listen-client-urls': etcd,
      'advertise-client-urls': etcd,
      'listen-peer-urls': `http://127.0.0.1:${peerPort}`,
      'unsafe-no-fsync': true,
    });
    this.launch('kube-apiserver', {
      'etcd-servers': etcd,
      'bind-address': '127.0.0.1',
      'advertise-address': '127.0.0.1',
      'endpoint-reconciler-type': 'none',
      'secure-port': apiPort,
      'tls-cert-file': 'cert',
      'tls-private-key-file': 'key',
      'token-auth-file': 'tokens',
      'authorization-mode': 'RBAC',
      'service-cluster-ip-range': '10.96.0.0/16',
      'service-account-issuer': this.server,
      'service-account-key-file': 'cert',
      'service-account-signing-key-file': 'key',
      'feature-gates': 'PodTopologyLabelsAdmission=true',
    });
    await until(async () => {
      const exited = this.processes.find(({ isEnded }) => isEnded);
      if (exited !== undefined)
        throw new Error(`${exited.process.spawnfile} exited: ${exited.err.slice(-2000)}`);
      return (await this.send('GET', '/readyz').catch(() => null))?.status === 200;
    }, 'kube-apiserver is ready');
    this.launch('kube-controller-manager', {
      kubeconfig: this.env.KUBECONFIG,
      controllers: CONTROLLERS,
      'leader-elect': false,
      'secure-port': 0,
    });
  }

  send(method: string, url: string, body?: object): Promise<Reply> {
    const headers = {
      authorization: `Bearer ${this.token}`,
      'content-type': method === 'PATCH' ? 'application/merge-patch+json' : 'application/json',
    };
    return new Promise((resolve, reject) => {
      request(this.server + url, { method, headers, ca: this.ca, agent: false }, (reply) => {
        reply
          .toArray()
          .then((parts) => resolve({ status: reply.statusCode ?? 0, text: parts.join('') }), reject);
      })
        .on('error', reject)
        .end(JSON.stringify(body));
    });
  }

  /** Like `send`, but parses the reply and throws unless it is a success. */
  async call<T>(method: string, url: string, body?: object): Promise<T> {
    const { status, text } = await this.send(method, url, body);
    if (status >= 300) throw new Error(`${method} ${url} failed with ${status}: ${text}`);
    return JSON.parse(text) as T;
  }

  async close(): Promise<void> {
    for (const running of this.processes) await running.kill();
    rmSync(this.directory, { recursive: true, force: true });
  }

  private launch(program: string, flags: Readonly<Record<string, unknown>>): void {
    const args = Object.entries(flags).map(([name, value]) => `--${name}=${String(value)}`);
    this.processes.push(new Running(spawn(program, args, { cwd: this.directory })));
  }
}
