/**
 * The cluster's addresses, DNS records and services. They are published in a file that pod-network.cjs reads inside
 * each container. Pods see addresses in 10.x.y.0/24, and their sockets really use 127.x.y.0/24.
 */
import { renameSync, writeFileSync } from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import path from 'node:path';

import type { Service } from './resources.js';

const PRELOAD = path.resolve('test/support/kubernetes/pod-network.cjs');
/** Derived from the process ID, so that concurrent runs can use the same ports. */
const SUBNET = `10.${1 + ((process.pid >> 8) % 254)}.${process.pid & 255}.`;
const KUBELET_IP = `${SUBNET}1`;

export interface Endpoint {
  readonly name: string;
  readonly ip: string;
  readonly subdomain: string | undefined;
  readonly isReady: boolean;
  hasLabels(labels: Service['spec']['selector']): boolean;
  portNumber(port: number | string): number | undefined;
}

export class Network {
  private lastHost = 1;
  private readonly serviceIps = new Map<string, string>();

  constructor(
    private readonly file: string,
    private readonly namespace: string,
  ) {}

  /** Addresses are never reused, so a recreated pod always has a new one. */
  allocateIp(): string {
    if (++this.lastHost > 254) throw new Error('the simulated cluster has run out of addresses');
    return SUBNET + String(this.lastHost);
  }

  /** The variables that connect a Node.js process to this network. */
  environmentOf(podIp: string): Record<string, string> {
    return {
      NODE_OPTIONS: `--require ${JSON.stringify(PRELOAD)} --disable-warning=DEP0111`,
      LOCALDOMAIN: `${this.namespace}.svc.cluster.local svc.cluster.local cluster.local`,
      RES_OPTIONS: 'ndots:5',
      POD_NETWORK: JSON.stringify({ file: this.file, podIp, namespace: this.namespace }),
    };
  }

  publish(services: readonly Service[], pods: readonly Endpoint[]): void {
    const names: Record<string, string[]> = {};
    const routes: Record<string, { ip: string; port: number | undefined }[]> = {};
    for (const { metadata, spec } of services) {
      const domain = `${metadata.name}.${this.namespace}.svc.cluster.local`;
      const published = pods.filter(
        (pod) => pod.hasLabels(spec.selector) && (pod.isReady || spec.publishNotReadyAddresses === true),
      );
      if (spec.clusterIP === 'None') {
        if (published.length > 0) names[domain] = published.map(({ ip }) => ip);
        for (const { name, ip, subdomain } of published)
          if (subdomain === metadata.name) names[`${name}.${domain}`] = [ip];
        continue;
      }
      const serviceIp = this.serviceIps.get(domain) ?? this.allocateIp();
      this.serviceIps.set(domain, serviceIp);
      names[domain] = [serviceIp];
      for (const { port, targetPort = port } of spec.ports) {
        routes[`${serviceIp}:${port}`] = published
          .map((pod) => ({ ip: pod.ip, port: pod.portNumber(targetPort) }))
          .filter((backend) => backend.port !== undefined);
      }
    }
    writeFileSync(`${this.file}.new`, JSON.stringify({ names, services: routes }));
    renameSync(`${this.file}.new`, this.file);
  }
}

/** Sends a GET request as the kubelet does: from outside the pod, without credentials, and trusting any certificate. */
export function httpProbe(url: string, timeoutMs: number): Promise<boolean> {
  const toReal = (ip: string): string => ip.replace(/^10\./, '127.');
  const { protocol, host, hostname } = new URL(url);
  const options = {
    hostname: toReal(hostname),
    localAddress: toReal(KUBELET_IP),
    headers: { host },
    agent: false,
    rejectUnauthorized: false,
    signal: AbortSignal.timeout(timeoutMs),
  };
  return new Promise((resolve) => {
    (protocol === 'https:' ? https : http)
      .get(url, options, (response) => {
        response.on('error', () => undefined).resume();
        resolve(response.statusCode !== undefined && response.statusCode < 400);
      })
      .on('error', () => resolve(false));
  });
}
