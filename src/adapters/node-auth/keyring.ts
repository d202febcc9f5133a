/**
 * Holds a server's keys (the cluster secret and its join token), decides what it offers in the handshake between nodes,
 * and reports rejections. It doesn't use sockets: socket-authenticator.ts adds those, and the simulator adds its own
 * network.
 */
import { readFileSync } from 'node:fs';
import { type MetricsRegistry, type MonoMs } from '../../foundation/base/index.js';
import {
  CHALLENGE_BYTES,
  encodeTokenId,
  expiresMsOf,
  formatJoinToken,
  implicitTokenId,
  isImplicitToken,
  parseJoinToken,
  SECRET_ID_BYTES,
  SECRET_KEY_BYTES,
  TOKEN_NONCE_BYTES,
  type JoinToken,
} from '../../replication/codec/index.js';
import type {
  Clock,
  Entropy,
  FetchedSecret,
  LocalPolicy,
  Logger,
  NodeAuthenticator,
  NodeCredentials,
} from '../../foundation/ports/index.js';
import { JOIN_TOKEN_VARIABLE } from '../../foundation/settings/index.js';
import { textOfFile, whyUnusable } from '../../foundation/base/text-files/index.js';
import {
  dialerHandshake,
  digestOf,
  GIVE_TOKEN,
  listenerHandshake,
  mac,
  NO_PROOF,
  secretIdOf,
  tokenKeyOf,
  type Handshake,
  type OwnSide,
  type Rejection,
  type Send,
} from './handshake.js';

/**
 * How long a rejection is reported as a problem. A rejected node redials every second, so a problem that persists keeps
 * causing new rejections.
 */
const PROBLEM_MS = 10_000;
const PROBLEMS_MAX = 64;
/** Each reason is logged at most once per interval, regardless of the number of addresses. */
const WARN_EVERY_MS = 60_000;
/** Offers are public, so this id is the same for all passwords. */
const PASSWORD_TOKEN_ID = implicitTokenId(new Uint8Array(TOKEN_NONCE_BYTES));
const OPEN_POLICY: LocalPolicy = { isOpen: () => true, passwordKey: () => null };

export interface KeyringDeps {
  /** Null if the server was started without a token. */
  readonly token: TokenSource | null;
  /** Only programs on this machine can reach the server. */
  readonly isLocal: boolean;
  /** The peer port uses TLS. */
  readonly hasCertificate: boolean;
  readonly clock: Clock;
  readonly entropy: Entropy;
  readonly logger: Logger;
  readonly metrics: MetricsRegistry;
}

export interface Dial {
  readonly address: string;
  readonly isFetch: boolean;
  /** The other side presented a node certificate. */
  readonly isCertified: boolean;
}

export abstract class Keyring implements NodeAuthenticator {
  /** A native private field, so that dumping this object never shows the secret. */
  #credentials: NodeCredentials = { address: '', nodeId: 0, secret: null };
  #policy = OPEN_POLICY;
  private clusterTime: Clock;
  private readonly rejectedAt = new Map<string, Rejection & { readonly atMs: MonoMs }>();
  private readonly warnedAtMs = new Map<string, MonoMs>();

  constructor(private readonly deps: KeyringDeps) {
    this.clusterTime = deps.clock;
  }

  abstract fetchSecret(address: string, done: (fetched: FetchedSecret | null) => void): void;

  abstract closeUnproven(): void;

  setLocalPolicy(policy: LocalPolicy): void {
    this.#policy = policy;
  }

  setClusterTime(clock: Clock): void {
    this.clusterTime = clock;
  }

  nodePassword(): string | null {
    const { secret } = this.#credentials;
    return secret?.stage === 'agreed' ? mac(secret.key, 'node password').toHex() : null;
  }

  setCredentials(credentials: NodeCredentials): void {
    this.#credentials = credentials;
    this.rejectedAt.clear();
  }

  createToken(expiresMs: number): string | null {
    const { secret } = this.#credentials;
    if (secret?.stage !== 'agreed') return null;
    const id = encodeTokenId(secretIdOf(secret.key), expiresMs, this.deps.entropy.bytes(TOKEN_NONCE_BYTES));
    return formatJoinToken({ id, key: tokenKeyOf(secret.key, id) });
  }

  problems(): string[] {
    const own = this.tokenProblem();
    return own === null ? this.rejections(true) : [`${own}; ${GIVE_TOKEN}`];
  }

  rejectionsByMembers(): string[] {
    return this.rejections(false);
  }

  private rejections(includesOtherClusters: boolean): string[] {
    const sinceMs = this.deps.clock.monoMs() - PROBLEM_MS;
    return [...this.rejectedAt]
      .filter(
        ([, { atMs, isOutsideCluster }]) =>
          atMs > sinceMs && (includesOtherClusters || isOutsideCluster !== true),
      )
      .map(([address, { text }]) => `can't connect to ${address}: ${text}`);
  }

  *dial({ address, isFetch, isCertified }: Dial, send: Send): Handshake {
    const side = this.side(address, isFetch, this.isOpen(isCertified));
    const outcome = yield* dialerHandshake(side, send);
    this.rejectedAt.delete(address);
    // Don't report `other_cluster` if this dial was to fetch the cluster secret. Right after `quorate init`, some
    // members don't know about the new cluster yet.
    if (outcome.kind !== 'rejected' || (isFetch && outcome.reason === 'other_cluster')) return outcome;
    if (this.rejectedAt.size >= PROBLEMS_MAX) this.rejectedAt.clear();
    this.rejectedAt.set(address, { ...outcome, atMs: this.deps.clock.monoMs() });
    this.report('to', address, outcome);
    return outcome;
  }

  *listen(from: string, isCertified: boolean, send: Send): Handshake {
    const sideFor = (isFetch: boolean): OwnSide =>
      this.side(this.#credentials.address, isFetch, this.isOpen(isCertified));
    const outcome = yield* listenerHandshake(sideFor, send);
    // The node may have closed since it sent its offer.
    if (outcome.kind === 'accepted' && !outcome.hasKey && !this.isOpen(isCertified)) return NO_PROOF;
    const isEarly = this.#credentials.nodeId === 0;
    if (outcome.kind !== 'rejected' || (isEarly && outcome.reason === 'other_cluster')) return outcome;
    this.report('from', from, outcome);
    return outcome;
  }

  /** Whether the other side can connect without the cluster secret or a join token. */
  private isOpen(isCertified: boolean): boolean {
    const token = this.deps.token?.();
    const requiresToken = token !== undefined && (typeof token === 'string' || !isImplicitToken(token.id));
    return !requiresToken && (isCertified || (this.deps.isLocal && this.#policy.isOpen()));
  }

  private offeredToken(): JoinToken | null {
    const token = this.deps.token?.();
    if (token !== undefined) return typeof token === 'string' ? null : token;
    const key = this.#policy.passwordKey();
    return key && { id: PASSWORD_TOKEN_ID, key: tokenKeyOf(key, PASSWORD_TOKEN_ID) };
  }

  protected report(direction: 'from' | 'to', address: string, { reason, text }: Rejection): void {
    const { metrics, clock, logger } = this.deps;
    metrics
      .counter(
        'peer_authentication_failures_total',
        'Connections between nodes that were closed because authentication failed.',
        { reason },
      )
      .inc();
    const kind = `${direction} ${reason}`;
    if (clock.monoMs() - (this.warnedAtMs.get(kind) ?? -Infinity) < WARN_EVERY_MS) return;
    this.warnedAtMs.set(kind, clock.monoMs());
    logger.warn('a connection between nodes was rejected', { [direction]: address, reason, text });
  }

  /**
   * Returns what is wrong with this server's join token, or null. A node needs no token once it has the cluster secret
   * that the members have agreed on.
   */
  private tokenProblem(): string | null {
    const stage = this.#credentials.secret?.stage;
    if (stage === 'agreed') return null;
    const token = this.deps.token?.();
    if (token === undefined)
      return !this.deps.isLocal && !this.deps.hasCertificate
        ? 'this server has neither the cluster secret nor a join token'
        : null;
    if (typeof token === 'string') return token;
    const expiresMs = expiresMsOf(token.id);
    if (expiresMs > this.clusterTime.wallMs()) return null;
    return `this server's join token expired at ${new Date(expiresMs).toISOString()}`;
  }

  private side(address: string, isFetch: boolean, isOpen: boolean): OwnSide {
    const { nodeId, secret } = this.#credentials;
    const token = this.offeredToken();
    const offer = {
      isOpen,
      isFetch,
      stage: secret?.stage ?? null,
      nodeId,
      wallMs: Math.floor(this.clusterTime.wallMs()),
      cluster: digestOf(secret?.clusterId ?? ''),
      secretId: secret === null ? new Uint8Array(SECRET_ID_BYTES) : secretIdOf(secret.key),
      tokenId: token?.id ?? null,
      address: digestOf(address),
      challenge: this.deps.entropy.bytes(CHALLENGE_BYTES),
    };
    return { offer, secret, token };
  }
}

/**
 * Generates a token for the nodes of one supervisor or process, with which they can join each other even if their
 * cluster requires a login. Unlike an operator's token, it doesn't make a node reject other servers.
 */
export function createImplicitToken(entropy: Entropy): string {
  const id = implicitTokenId(entropy.bytes(TOKEN_NONCE_BYTES));
  return formatJoinToken({ id, key: entropy.bytes(SECRET_KEY_BYTES) });
}

/** The file is read at most once per interval, however many connections arrive. */
const READ_EVERY_MS = 1000;

/** Returns the token, or a sentence that explains why there is none. */
export type TokenSource = () => JoinToken | string;

/**
 * Reads a server's join token from a file or the environment. The token isn't a setting, because settings are logged
 * and stored. The file is reread while the server runs, so an expired token can be replaced without a restart.
 *
 * Returns null if no token was configured. Deletes the environment variable, because Node.js diagnostic reports include
 * the environment.
 */
export function openTokenSource(
  file: string,
  environment: Record<string, string | undefined>,
  clock: Clock,
): TokenSource | null {
  const text = environment[JOIN_TOKEN_VARIABLE] ?? '';
  delete environment[JOIN_TOKEN_VARIABLE];
  if (text !== '') {
    const token = parseJoinToken(text) ?? `${JOIN_TOKEN_VARIABLE} doesn't contain a join token`;
    return () => token;
  }
  if (file === '') return null;
  let last = { token: readToken(file), atMs: clock.monoMs() };
  return () => {
    if (clock.monoMs() - last.atMs >= READ_EVERY_MS) last = { token: readToken(file), atMs: clock.monoMs() };
    return last.token;
  };
}

function readToken(file: string): JoinToken | string {
  try {
    return parseJoinToken(textOfFile(readFileSync(file))) ?? `the file ${file} doesn't contain a join token`;
  } catch (error) {
    return `can't read the join token in ${file} (${whyUnusable(error)})`;
  }
}
