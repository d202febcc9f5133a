/** The formats that nodes use to authenticate each other: key offers and join tokens. */
import {
  ByteReader,
  ByteWriter,
  encodeUtf8,
  equalBytes,
  type NodeId,
} from '../../../foundation/base/index.js';
import { SECRET_STAGES, type SecretStage } from '../../../foundation/ports/index.js';

// ---- key offer --------------------------------------------------------------------------------------------------
//
// A key offer is the first message that each side sends on a connection between nodes. The two offers determine which
// key both sides must prove that they have (docs/design/security.md#node-authentication). An offer contains no secrets. Its
// layout is in docs/internals/formats-wire.md.

/**
 * The first bytes of an offer. A build that doesn't expect an offer reads them as a frame length of 1.4 GB, and rejects
 * the connection. The digits are the format number (docs/internals/formats.md), so builds with different formats can't
 * connect to each other.
 */
export const OFFER_MAGIC = encodeUtf8('QN25');
export const NAME_DIGEST_BYTES = 16;
export const CHALLENGE_BYTES = 32;
export const OFFER_BYTES = 114;

const Flag = { isOpen: 1, isFetch: 2, hasToken: 4 } as const;
const FLAGS_MAX = 7;

export interface KeyOffer {
  /** This side accepts a connection without a key, if the other side does too. */
  readonly isOpen: boolean;
  /** The connecting node (the dialer) only wants to fetch the cluster secret from the accepting node (the listener). */
  readonly isFetch: boolean;
  /** Null if this side has no secret, in which case `secretId` and `cluster` are meaningless. */
  readonly stage: SecretStage | null;
  readonly nodeId: NodeId;
  readonly wallMs: number;
  /** A digest of the cluster id. */
  readonly cluster: Uint8Array;
  readonly secretId: Uint8Array;
  readonly tokenId: Uint8Array | null;
  /** A digest of the listener's address, as this side knows it. */
  readonly address: Uint8Array;
  readonly challenge: Uint8Array;
}

export type KeyRejection =
  | 'no_token'
  | 'unknown_token'
  | 'expired_token'
  | 'other_secret'
  | 'other_address'
  | 'other_cluster';

export type KeyChoice =
  | { readonly kind: 'secret' | 'none' }
  | { readonly kind: 'token'; readonly tokenId: Uint8Array }
  | { readonly kind: 'rejected'; readonly reason: KeyRejection };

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

/** Returns null if the bytes aren't a valid offer. */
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

/**
 * Chooses the key for a connection. Both sides compute the same result, and neither can force a key that the other
 * side's offer doesn't allow.
 */
export function chooseKey(dialer: KeyOffer, listener: KeyOffer): KeyChoice {
  const areOpen = dialer.isOpen && listener.isOpen;
  const isOneCluster =
    dialer.stage !== null && listener.stage !== null && equalBytes(dialer.cluster, listener.cluster);
  if (!areOpen && !equalBytes(dialer.address, listener.address)) return rejected('other_address');
  if (dialer.isFetch && !isOneCluster) return rejected('other_cluster');
  if (isOneCluster && equalBytes(dialer.secretId, listener.secretId)) return { kind: 'secret' };
  const areAgreed = dialer.stage === 'agreed' && listener.stage === 'agreed';
  if (areAgreed && isOneCluster) return rejected('other_secret');
  const tokenIds = [dialer.tokenId, listener.tokenId].filter((id) => id !== null);
  const shared = tokenIds.filter((id) => knowsToken(dialer, id) && knowsToken(listener, id));
  const tokenId = shared.find((id) => expiresMsOf(id) > Math.max(dialer.wallMs, listener.wallMs));
  if (tokenId !== undefined) return { kind: 'token', tokenId };
  if (areOpen) return { kind: 'none' };
  if (areAgreed) return rejected('other_cluster');
  if (shared.length > 0) return rejected('expired_token');
  return rejected(lacksToken(dialer) || lacksToken(listener) ? 'no_token' : 'unknown_token');
}

/** Whether this side has neither the agreed secret nor a token from an operator. */
export function lacksToken({ stage, tokenId }: KeyOffer): boolean {
  return stage !== 'agreed' && (tokenId === null || isImplicitToken(tokenId));
}

function knowsToken({ tokenId, stage, secretId }: KeyOffer, id: Uint8Array): boolean {
  return (
    (tokenId !== null && equalBytes(tokenId, id)) ||
    (stage === 'agreed' && equalBytes(secretId, issuerOf(id)))
  );
}

function rejected(reason: KeyRejection): KeyChoice {
  return { kind: 'rejected', reason };
}

// ---- join token -------------------------------------------------------------------------------------------------
//
// A join token's text is `quorate-join-`, its id in hexadecimal, a dot, and its key in hexadecimal. The id is public
// and consists of:
//
//   8 bytes: id of the cluster secret that the key is derived from, or zeros
//   | u64 expiration (Unix ms) | 8 random bytes

export const SECRET_KEY_BYTES = 32;
export const SECRET_ID_BYTES = 8;
export const TOKEN_NONCE_BYTES = 8;
export const TOKEN_ID_BYTES = SECRET_ID_BYTES + 8 + TOKEN_NONCE_BYTES;
export const TOKEN_VALID_MS_MAX = 365 * 86_400_000;
/** The latest time that a `Date` can represent. */
const WALL_MS_MAX = 8.64e15;
const TOKEN = /^quorate-join-([0-9a-f]{48})\.([0-9a-f]{64})$/;

export interface JoinToken {
  readonly id: Uint8Array;
  readonly key: Uint8Array;
}

/** `issuer` is the id of the cluster secret, or null if the token is for a cluster that hasn't been created yet. */
export function encodeTokenId(issuer: Uint8Array | null, expiresMs: number, nonce: Uint8Array): Uint8Array {
  const w = new ByteWriter(TOKEN_ID_BYTES);
  w.bytes(issuer ?? new Uint8Array(SECRET_ID_BYTES));
  w.u64(expiresMs);
  w.bytes(nonce);
  return w.take();
}

/**
 * The id of an *implicit token*, which no operator has passed: the nodes of one supervisor or process share it, or it is
 * derived from the admin password. It is a token for a new cluster that never expires.
 */
export function implicitTokenId(nonce: Uint8Array): Uint8Array {
  return encodeTokenId(null, WALL_MS_MAX, nonce);
}

export function isImplicitToken(tokenId: Uint8Array): boolean {
  return expiresMsOf(tokenId) === WALL_MS_MAX;
}

export function issuerOf(tokenId: Uint8Array): Uint8Array {
  return tokenId.subarray(0, SECRET_ID_BYTES);
}

export function expiresMsOf(tokenId: Uint8Array): number {
  return readWallMs(new ByteReader(tokenId, SECRET_ID_BYTES));
}

/** Reads a time and clamps it, so that any eight bytes result in a printable date. */
export function readWallMs(r: ByteReader): number {
  return Math.max(0, Math.min(WALL_MS_MAX, Number(r.i64())));
}

export function formatJoinToken({ id, key }: JoinToken): string {
  return `quorate-join-${id.toHex()}.${key.toHex()}`;
}

/** Returns null if the text isn't a token. Surrounding whitespace is ignored. */
export function parseJoinToken(text: string): JoinToken | null {
  const [, id, key] = TOKEN.exec(text.trim()) ?? [];
  return id === undefined || key === undefined
    ? null
    : { id: Uint8Array.fromHex(id), key: Uint8Array.fromHex(key) };
}
