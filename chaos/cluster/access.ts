/**
 * How chaos clients connect to the cluster. With `--secure`, they use TLS and authenticate. The harness is `admin`, and
 * the workers use an account with ACL rules, so that each of their commands and scripts is checked. Only health checks
 * remain unencrypted.
 */
import { writeFileSync } from 'node:fs';

import { issueCertificate, makeAuthority } from '../../src/adapters/certificates/index.js';
import {
  authorizationOf,
  createChannelCredentials,
  createGrpcControlClient,
  loadClientCertificates,
} from '../../src/adapters/index.js';
import type { UsersRequest } from '../../src/foundation/ports/index.js';
import type { ConnectOptions } from '../../src/roots/sdk.js';
import { RespClient } from '../clients/resp-client.js';
import type { Sandbox } from '../processes/process-cluster.js';
import { PROXY_HOST } from './links.js';

const ADMIN = { user: 'admin', password: 'password of the harness' };
const WORKER = { user: 'worker', password: 'password of the workers' };
const DAYS = 30;

export interface ClusterAccess {
  readonly serverFlags: readonly string[];
  readonly encryptsDisks: boolean;
  /** The flags for `quorate init`. */
  readonly commandFlags: readonly string[];
  /** The users to add before the clients start. */
  readonly users: readonly UsersRequest[];
  /** The headers that the harness sends when it requests a node's metrics. */
  readonly httpHeaders: Readonly<Record<string, string>>;
  readonly sdkOptions: Partial<ConnectOptions>;
  readonly createControl: () => ReturnType<typeof createGrpcControlClient>;
  readonly connectResp: (address: string) => Promise<RespClient>;
  readonly proxyFlags: readonly string[];
  /** Connects to `quorate proxy`, whose own port has no TLS. */
  readonly connectProxy: (address: string) => Promise<RespClient>;
}

export const OPEN_ACCESS: ClusterAccess = {
  serverFlags: [],
  encryptsDisks: false,
  commandFlags: [],
  users: [],
  httpHeaders: {},
  sdkOptions: {},
  createControl: () => createGrpcControlClient(),
  connectResp: (address) => RespClient.connect(address),
  proxyFlags: [],
  connectProxy: (address) => RespClient.connect(address),
};

export async function secureAccess(sandbox: Sandbox): Promise<ClusterAccess> {
  const authority = await makeAuthority('chaos', DAYS);
  const ca = authority.cert;
  const node = await issueCertificate(authority, {
    name: 'node',
    hosts: ['127.0.0.1', PROXY_HOST],
    days: DAYS,
  });
  for (const [name, text] of Object.entries({ ...node, ca, password: ADMIN.password }))
    writeFileSync(sandbox.path(name), text);
  const credentials = createChannelCredentials(loadClientCertificates({ ca }));
  const rules = ['on', `>${WORKER.password}`, 'role=writer'];
  return {
    serverFlags:
      '--tls-cert cert --tls-key key --tls-ca ca --tls-http off --auth-admin-password-file password'.split(
        ' ',
      ),
    encryptsDisks: true,
    commandFlags: '--tls-ca ca --user admin --password-file password'.split(' '),
    users: [{ action: 'setUser', name: WORKER.user, rules, tokenName: '', lifetimeMs: 0 }],
    httpHeaders: { authorization: `Basic ${btoa(`${ADMIN.user}:${ADMIN.password}`)}` },
    sdkOptions: { tls: { ca }, ...WORKER },
    createControl: () =>
      createGrpcControlClient(() => ({ credentials, isOptional: false }), authorizationOf(ADMIN)),
    connectResp: (address) => RespClient.connect(address, ca).then(logIn),
    proxyFlags: ['--tls-ca', 'ca'],
    connectProxy: (address) => RespClient.connect(address).then(logIn),
  };
}

/** Like client libraries, this doesn't wait for the reply to AUTH. If the login fails, the following commands fail too. */
function logIn(client: RespClient): RespClient {
  client.call('AUTH', WORKER.user, WORKER.password).catch(() => undefined);
  return client;
}
