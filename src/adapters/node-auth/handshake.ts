/**
 * The handshake in which two nodes prove to each other that they have the same key
 * (docs/design/security.md#node-authentication):
 *
 *   dialer    offer
 *   listener  offer
 *   dialer    [public key] | MAC of "dialer", both offers, and the part in brackets
 *   listener  [public key | its secret, encrypted] | MAC of "listener", all earlier messages, and the part in brackets
 *
 * An offer (`KeyOffer`) identifies the cluster secret and join token that its sender has, without revealing them. The
 * two offers determine which key is used. The parts in brackets are present only when the dialer is a member that needs
 * to fetch the cluster secret from the listener. Each side is a generator that yields the number of bytes that it needs
 * next, so the same code runs on sockets and in the simulator.
 *
 * Invariant: until the dialer has proven that it has the key, the listener reads a fixed number of bytes, computes only
 * a few hashes, and sends nothing but its offer.
 */
import {
  createCipheriv,
  createDecipheriv,
  createHash,
  createHmac,
  createPublicKey,
  diffieHellman,
  generateKeyPairSync,
  hkdfSync,
  timingSafeEqual,
} from 'node:crypto';
import {
  ByteReader,
  ByteWriter,
  concatBytes,
  EMPTY_BYTES,
  equalBytes,
  must,
} from '../../foundation/base/index.js';
import {
  chooseKey,
  decodeOffer,
  encodeOffer,
  expiresMsOf,
  lacksToken,
  NAME_DIGEST_BYTES,
  OFFER_BYTES,
  SECRET_ID_BYTES,
  SECRET_KEY_BYTES,
  type JoinToken,
  type KeyChoice,
  type KeyOffer,
  type KeyRejection,
} from '../../replication/codec/index.js';
import type { ClusterSecret, FetchedSecret } from '../../foundation/ports/index.js';

export const MAC_BYTES = 32;
export const PUBLIC_KEY_BYTES = 32;
export const TAG_BYTES = 16;
/** Each key encrypts only one message, so a fixed nonce is safe. */
const NONCE = new Uint8Array(12);
/**
 * The listener's public key, followed by the encrypted payload: the id of the node that generated the secret (u32) and
 * the secret's key.
 */
const SEALED_BYTES = PUBLIC_KEY_BYTES + 4 + SECRET_KEY_BYTES + TAG_BYTES;

/**
 * This side's offer, and the secret and token that the offer refers to. They stay the same throughout the handshake.
 */
export interface OwnSide {
  readonly offer: KeyOffer;
  readonly secret: ClusterSecret | null;
  readonly token: JoinToken | null;
}

export type Outcome =
  | Rejection
  | { readonly kind: 'accepted'; readonly hasKey: boolean }
  /**
   * When the secret is fetched, the dialer's outcome is `fetched` and the listener's is `given`. The connection isn't
   * used afterward.
   */
  | { readonly kind: 'fetched'; readonly fetched: FetchedSecret }
  | { readonly kind: 'given' };

export type Handshake = Generator<number, Outcome, Uint8Array>;
export type Send = (bytes: Uint8Array) => void;

export function* dialerHandshake(own: OwnSide, send: Send): Handshake {
  const first = encodeOffer(own.offer);
  send(first);
  const second = yield OFFER_BYTES;
  const other = decodeOffer(second);
  if (other === null) return NO_PROOF;
  const choice = chooseKey(own.offer, other);
  if (choice.kind === 'rejected') return rejectionOf(choice.reason, own.offer, other);

  const key = keyOf(choice, own);
  const exchange = own.offer.isFetch ? new KeyExchange() : null;
  const third = signed(exchange?.publicKey ?? EMPTY_BYTES, key, 'dialer', [first, second]);
  send(third);
  const fourth = yield (exchange === null ? 0 : SEALED_BYTES) + MAC_BYTES;
  const sealed = verified(fourth, key, 'listener', [first, second, third]);
  if (sealed === null) return WRONG_PROOF;
  if (exchange === null) return { kind: 'accepted', hasKey: choice.kind !== 'none' };

  const salt = mac(key, 'fetch', first, second);
  const plain = exchange.decrypt(
    sealed.subarray(0, PUBLIC_KEY_BYTES),
    salt,
    sealed.subarray(PUBLIC_KEY_BYTES),
  );
  if (plain === null) return WRONG_PROOF;
  const r = new ByteReader(plain);
  const { clusterId } = must(own.secret, 'only members fetch the secret');
  const stage = must(other.stage, 'the secret is fetched only from members');
  const secret = { clusterId, stage, drawnBy: r.u32(), key: r.bytes(SECRET_KEY_BYTES) };
  return { kind: 'fetched', fetched: { from: other.nodeId, secret } };
}

export function* listenerHandshake(sideFor: (isFetch: boolean) => OwnSide, send: Send): Handshake {
  const first = yield OFFER_BYTES;
  const other = decodeOffer(first);
  if (other === null) return NO_PROOF;
  const { isFetch } = other;
  const own = sideFor(isFetch);
  const second = encodeOffer(own.offer);
  send(second);
  const choice = chooseKey(other, own.offer);
  if (choice.kind === 'rejected') return rejectionOf(choice.reason, own.offer, other);

  const third = yield (isFetch ? PUBLIC_KEY_BYTES : 0) + MAC_BYTES;
  const key = keyOf(choice, own);
  const publicKey = verified(third, key, 'dialer', [first, second]);
  const body = publicKey && (isFetch ? seal(own, publicKey, mac(key, 'fetch', first, second)) : EMPTY_BYTES);
  if (body === null) {
    // Sending zeros lets the dialer distinguish a wrong key from a broken connection.
    send(new Uint8Array((isFetch ? SEALED_BYTES : 0) + MAC_BYTES));
    return WRONG_PROOF;
  }
  send(signed(body, key, 'listener', [first, second, third]));
  return isFetch ? { kind: 'given' } : { kind: 'accepted', hasKey: choice.kind !== 'none' };
}

function keyOf(choice: Exclude<KeyChoice, { kind: 'rejected' }>, { secret, token }: OwnSide): Uint8Array {
  if (choice.kind === 'none') return new Uint8Array(SECRET_KEY_BYTES);
  if (choice.kind === 'token' && token !== null && equalBytes(token.id, choice.tokenId)) return token.key;
  const { key } = must(secret, 'the secret that was offered');
  return choice.kind === 'token' ? tokenKeyOf(key, choice.tokenId) : key;
}

function seal({ secret }: OwnSide, theirs: Uint8Array, salt: Uint8Array): Uint8Array | null {
  const { drawnBy, key } = must(secret, 'the secret that was offered');
  const w = new ByteWriter();
  w.u32(drawnBy);
  w.bytes(key);
  const exchange = new KeyExchange();
  const encrypted = exchange.encrypt(theirs, salt, w.view());
  return encrypted && concatBytes([exchange.publicKey, encrypted]);
}

function signed(body: Uint8Array, key: Uint8Array, role: string, earlier: readonly Uint8Array[]): Uint8Array {
  return concatBytes([body, mac(key, role, ...earlier, body)]);
}

/** Returns the message without its MAC, or null if the MAC is wrong. */
function verified(
  message: Uint8Array,
  key: Uint8Array,
  role: string,
  earlier: readonly Uint8Array[],
): Uint8Array | null {
  const body = message.subarray(0, -MAC_BYTES);
  return timingSafeEqual(message, signed(body, key, role, earlier)) ? body : null;
}

// Cryptography for connections between nodes. Each use of a key has its own label, so that no result is valid for
// another use.

export function mac(key: Uint8Array, label: string, ...parts: readonly Uint8Array[]): Uint8Array {
  const hmac = createHmac('sha256', key).update(`quorate ${label}\n`);
  for (const part of parts) hmac.update(part);
  return hmac.digest();
}

export function secretIdOf(secretKey: Uint8Array): Uint8Array {
  return mac(secretKey, 'secret id').subarray(0, SECRET_ID_BYTES);
}

export function tokenKeyOf(secretKey: Uint8Array, tokenId: Uint8Array): Uint8Array {
  return mac(secretKey, 'join token', tokenId);
}

export function digestOf(name: string): Uint8Array {
  return createHash('sha256').update(name).digest().subarray(0, NAME_DIGEST_BYTES);
}

/**
 * One side of an X25519 key exchange, used to encrypt one message with AES-256-GCM. `salt` binds it to its handshake.
 */
export class KeyExchange {
  private readonly pair = generateKeyPairSync('x25519');
  readonly publicKey = this.pair.publicKey
    .export({ type: 'spki', format: 'der' })
    .subarray(-PUBLIC_KEY_BYTES);

  /** Returns null if the other side's public key is invalid. */
  encrypt(theirs: Uint8Array, salt: Uint8Array, message: Uint8Array): Uint8Array | null {
    try {
      const cipher = createCipheriv('aes-256-gcm', this.sharedKey(theirs, salt), NONCE);
      return Buffer.concat([cipher.update(message), cipher.final(), cipher.getAuthTag()]);
    } catch {
      return null;
    }
  }

  /** Returns null if the message wasn't encrypted for this side. */
  decrypt(theirs: Uint8Array, salt: Uint8Array, encrypted: Uint8Array): Uint8Array | null {
    try {
      const cipher = createDecipheriv('aes-256-gcm', this.sharedKey(theirs, salt), NONCE);
      cipher.setAuthTag(encrypted.subarray(-TAG_BYTES));
      return Buffer.concat([cipher.update(encrypted.subarray(0, -TAG_BYTES)), cipher.final()]);
    } catch {
      return null;
    }
  }

  private sharedKey(theirs: Uint8Array, salt: Uint8Array): Uint8Array {
    const x = Buffer.from(theirs).toString('base64url');
    const publicKey = createPublicKey({ key: { kty: 'OKP', crv: 'X25519', x }, format: 'jwk' });
    const shared = diffieHellman({ privateKey: this.pair.privateKey, publicKey });
    return new Uint8Array(hkdfSync('sha256', shared, salt, 'quorate cluster secret', SECRET_KEY_BYTES));
  }
}

// Explains why two servers don't accept each other, and what the operator can do.

export interface Rejection {
  readonly kind: 'rejected';
  readonly reason: KeyRejection | 'wrong_proof' | 'no_proof';
  readonly text: string;
  /** The other side reports that it belongs to no cluster, or to a different one. */
  readonly isOutsideCluster?: boolean;
}

export const GIVE_TOKEN =
  'create one with `quorate join-token` (before `quorate init`, add --new-cluster and use the same token for all servers), ' +
  'and pass it with --join-token-file or QUORATE_JOIN_TOKEN';

export const NO_PROOF: Rejection = {
  kind: 'rejected',
  reason: 'no_proof',
  text: "the other side didn't authenticate: it isn't a node, or it runs a build with an incompatible format",
};

export const WRONG_PROOF: Rejection = {
  kind: 'rejected',
  reason: 'wrong_proof',
  text: "authentication failed: a join token wasn't copied correctly, the admin passwords differ, or the other side isn't a node in this cluster",
};

export function rejectionOf(reason: KeyRejection, own: KeyOffer, other: KeyOffer): Rejection {
  const isOutsideCluster = other.nodeId === 0 || reason === 'other_cluster';
  return { kind: 'rejected', reason, text: describe(reason, own, other), isOutsideCluster };
}

function describe(reason: KeyRejection, own: KeyOffer, other: KeyOffer): string {
  const isOwnFault = reason === 'no_token' ? lacksToken(own) : own.stage !== 'agreed';
  const who = isOwnFault ? 'this server' : 'the other server';
  switch (reason) {
    case 'no_token':
      return `${who} has neither the cluster secret nor a join token; ${GIVE_TOKEN}`;
    case 'unknown_token':
      return `${who}'s join token isn't valid for this cluster; ${GIVE_TOKEN}`;
    case 'expired_token': {
      const { tokenId } = isOwnFault ? own : other;
      const when = tokenId === null ? '' : ` at ${new Date(expiresMsOf(tokenId)).toISOString()}`;
      return `${who}'s join token expired${when}; ${GIVE_TOKEN}`;
    }
    case 'other_secret':
      return (
        'the two nodes have different cluster secrets; stop the one that differs from the rest, ' +
        'delete the cluster-secret file from its data directory, and start it with a join token'
      );
    case 'other_address':
      return 'the responding node advertises a different address than the one that was dialed; check --advertise-host and --join';
    case 'other_cluster':
      return 'the two servers are not members of the same cluster; check their addresses';
  }
}
