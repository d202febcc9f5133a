/** Runs a real `quorate proxy` in a sandbox, which kills it when it closes. */
import { freePorts } from './own-ports.js';
import type { Running, Sandbox } from './process-cluster.js';

export interface ProxyProcess {
  readonly running: Running;
  /** Where applications connect, unless the flags include `--listen`. */
  readonly port: number;
  readonly address: string;
  /** The base URL of `/metrics`, `/healthz` and `/readyz`. */
  readonly url: string;
}

/** `nodes` are Redis addresses. Resolves once the proxy is listening. */
export async function startProxy(
  sandbox: Sandbox,
  nodes: readonly string[],
  flags: readonly string[] = [],
): Promise<ProxyProcess> {
  const [port = 0, httpPort = 0] = await freePorts(2);
  const [address, http] = [`127.0.0.1:${port}`, `127.0.0.1:${httpPort}`];
  const running = sandbox.start([
    'proxy',
    '--nodes',
    nodes.join(','),
    '--listen',
    address,
    '--http',
    http,
    ...flags,
  ]);
  await running.untilPrinted('the proxy is listening');
  return { running, port, address, url: `http://${http}` };
}
