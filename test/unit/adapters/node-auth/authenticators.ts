/** Authenticators with a fixed clock and seeded challenges. */
import { SocketAuthenticator } from '../../../../src/adapters/node-auth/socket-authenticator.js';
import { MetricsRegistry, Prng } from '../../../../src/foundation/base/index.js';
import type { JoinToken } from '../../../../src/replication/codec/index.js';
import type { ClusterSecret, Logger, SecretStage } from '../../../../src/foundation/ports/index.js';
import { SeededEntropy } from '../../../sim/world/ports.js';
import { silentLogger } from '../../../support/silent-logger.js';

export const NOW_MS = 1_800_000_000_000;
export const ADDRESS = 'n1:7650';

export function secretOf(drawnBy: number, stage: SecretStage = 'agreed', clusterId = 'c'): ClusterSecret {
  return { clusterId, stage, drawnBy, key: Uint8Array.from({ length: 32 }, (_, i) => i * 7 + drawnBy) };
}

export interface Server {
  readonly secret?: ClusterSecret;
  readonly token?: JoinToken;
  readonly isLocal?: boolean;
  /** The cluster requires a login. */
  readonly isClosed?: boolean;
  readonly passwordKey?: Uint8Array;
  readonly wallMs?: number;
  readonly logger?: Logger;
}

export function authenticatorOf(
  {
    secret,
    token,
    isLocal = false,
    isClosed = false,
    passwordKey,
    wallMs = NOW_MS,
    logger = silentLogger,
  }: Server,
  seed = 1,
): SocketAuthenticator {
  const clock = { monoMs: () => 0, wallMs: () => wallMs };
  const deps = { clock, entropy: new SeededEntropy(new Prng(seed)), logger, metrics: new MetricsRegistry() };
  const authenticator = new SocketAuthenticator(
    { ...deps, token: token ? () => token : null, isLocal },
    null,
  );
  authenticator.setLocalPolicy({ isOpen: () => !isClosed, passwordKey: () => passwordKey ?? null });
  authenticator.setCredentials({ address: ADDRESS, nodeId: secret ? seed : 0, secret: secret ?? null });
  return authenticator;
}
