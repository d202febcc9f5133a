/**
 * The first message of each side of a connection between nodes, and the choice of the key that both have to prove
 * (docs/decisions/0046-cluster-secret.md). An offer holds nothing that is secret. docs/formats-wire.md lists its bytes.
 */
import { ByteReader, ByteWriter, encodeUtf8, equalBytes, type NodeId } from '../../base/index.js';
import { SECRET_STAGES, type SecretStage } from '../../ports/index.js';
import { expiresMsOf, issuerOf, readWallMs, SECRET_ID_BYTES, TOKEN_ID_BYTES } from './join-token.js';

/**
 * As the beginning of a frame these bytes would be a length of 1.4 GB, which no build accepts. The digit is the format
 * (docs/formats.md), so builds with different formats can't connect to each other.
 */
export const OFFER_MAGIC = encodeUtf8('QNA3');
export const NAME_DIGEST_BYTES = 16;
export const CHALLENGE_BYTES = 32;
export const OFFER_BYTES = 114;

const Flag = { isOpen: 1, isFetch: 2, hasToken: 4 } as const;
const FLAGS_MAX = 7;

export interface KeyOffer {
  /** This side does without a key, if the other one does too. */
  readonly isOpen: boolean;
  /** The connection is for fetching the listener's secret, and for nothing else. */
  readonly isFetch: boolean;
  /** Null: this side has no secret, and `secretId` and `cluster` mean nothing. */
  readonly stage: SecretStage | null;
  readonly nodeId: NodeId;
  readonly wallMs: number;
  /** A digest of the cluster's id. */
  readonly cluster: Uint8Array;
  readonly secretId: Uint8Array;
  readonly tokenId: Uint8Array | null;
  /** A digest of the listener's address, as this side knows it. */
  readonly address: Uint8Array;
  readonly challenge: Uint8Array;
}

export type KeyRefusal =
  | 'no_token'
  | 'unknown_token'
  | 'expired_token'
  | 'other_secret'
  | 'other_address'
  | 'other_cluster';

export type KeyChoice =
  | { readonly kind: 'secret' | 'none' }
  | { readonly kind: 'token'; readonly tokenId: Uint8Array }
  | { readonly kind: 'refused'; readonly reason: KeyRefusal };

export function encodeOffer(offer: KeyOffer): Uint8Array {
  const { isOpen, isFetch, stage, tokenId } = offer;
  const w = new ByteWriter(OFFER_BYTES);
  w.bytes(OFFER_MAGIC);
  w.u8((isOpen ? Flag.isOpen : 0) | (isFetch ? Flag.isFetch : 0) | (tokenId === null ? 0 : Flag.hasToken));
  w.u8(stage === null ? 0 : SECRET_STAGES.indexOf(stage) + 1);
  w.u32(offer.nodeId);
  w.u64(offer.wallMs);
  w.bytes(offer.cluster);
  w.bytes(offer.secretId);
  w.bytes(tokenId ?? new Uint8Array(TOKEN_ID_BYTES));
  w.bytes(offer.address);
  w.bytes(offer.challenge);
  return w.take();
}

/** Returns null when the bytes are no offer. */
export function decodeOffer(bytes: Uint8Array): KeyOffer | null {
  const r = new ByteReader(bytes);
  if (bytes.length !== OFFER_BYTES || !equalBytes(r.view(OFFER_MAGIC.length), OFFER_MAGIC)) return null;
  const [flags, stage] = [r.u8(), r.u8()];
  if (flags > FLAGS_MAX || stage > SECRET_STAGES.length) return null;
  const offer = {
    isOpen: (flags & Flag.isOpen) !== 0,
    isFetch: (flags & Flag.isFetch) !== 0,
    stage: SECRET_STAGES[stage - 1] ?? null,
    nodeId: r.u32(),
    wallMs: readWallMs(r),
    cluster: r.bytes(NAME_DIGEST_BYTES),
    secretId: r.bytes(SECRET_ID_BYTES),
    tokenId: r.bytes(TOKEN_ID_BYTES),
    address: r.bytes(NAME_DIGEST_BYTES),
    challenge: r.bytes(CHALLENGE_BYTES),
  };
  return (flags & Flag.hasToken) === 0 ? { ...offer, tokenId: null } : offer;
}

/** Both sides compute the same. Whatever one side claims, it gets no choice that the offer of the other doesn't allow. */
export function chooseKey(dialer: KeyOffer, listener: KeyOffer): KeyChoice {
  const areOpen = dialer.isOpen && listener.isOpen;
  const isOneCluster =
    dialer.stage !== null && listener.stage !== null && equalBytes(dialer.cluster, listener.cluster);
  if (!areOpen && !equalBytes(dialer.address, listener.address)) return refused('other_address');
  if (dialer.isFetch && !isOneCluster) return refused('other_cluster');
  if (isOneCluster && equalBytes(dialer.secretId, listener.secretId)) return { kind: 'secret' };
  const areAgreed = dialer.stage === 'agreed' && listener.stage === 'agreed';
  if (areAgreed && isOneCluster) return refused('other_secret');
  const tokenIds = [dialer.tokenId, listener.tokenId].filter((id) => id !== null);
  const shared = tokenIds.filter((id) => knowsToken(dialer, id) && knowsToken(listener, id));
  const tokenId = shared.find((id) => expiresMsOf(id) > Math.max(dialer.wallMs, listener.wallMs));
  if (tokenId !== undefined) return { kind: 'token', tokenId };
  if (areOpen) return { kind: 'none' };
  if (areAgreed) return refused('other_cluster');
  if (shared.length > 0) return refused('expired_token');
  const lacksToken = [dialer, listener].some((side) => side.stage !== 'agreed' && side.tokenId === null);
  return refused(lacksToken ? 'no_token' : 'unknown_token');
}

function knowsToken({ tokenId, stage, secretId }: KeyOffer, id: Uint8Array): boolean {
  return (
    (tokenId !== null && equalBytes(tokenId, id)) ||
    (stage === 'agreed' && equalBytes(secretId, issuerOf(id)))
  );
}

function refused(reason: KeyRefusal): KeyChoice {
  return { kind: 'refused', reason };
}
