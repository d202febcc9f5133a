/**
 * The handshake by which two nodes prove a key to each other (docs/decisions/0046-cluster-secret.md):
 *
 *   dialer    offer
 *   listener  offer
 *   dialer    [public key] | MAC of "dialer", both offers, and what precedes it here
 *   listener  [public key | its secret, encrypted] | MAC of "listener", all earlier messages, and what precedes it here
 *
 * The parts in brackets are there only when the dialer fetches the secret. Each side is a generator that yields how many bytes
 * it needs next, so the same code runs on sockets and in the simulator.
 *
 * Invariant: until the dialer has proven the key, the listener reads a fixed number of bytes, computes only a few hashes, and
 * sends nothing but its offer.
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
import { ByteReader, ByteWriter, concatBytes, EMPTY_BYTES, equalBytes, must } from '../../base/index.js';
import {
  chooseKey,
  decodeOffer,
  encodeOffer,
  expiresMsOf,
  NAME_DIGEST_BYTES,
  OFFER_BYTES,
  SECRET_ID_BYTES,
  SECRET_KEY_BYTES,
  type JoinToken,
  type KeyChoice,
  type KeyOffer,
  type KeyRefusal,
} from '../../codec/index.js';
import type { ClusterSecret, FetchedSecret } from '../../ports/index.js';

export const MAC_BYTES = 32;
export const PUBLIC_KEY_BYTES = 32;
export const TAG_BYTES = 16;
/** Each key encrypts one message, so the nonce needn't change. */
const NONCE = new Uint8Array(12);
/** The listener's public key, and encrypted: u32 the node that drew the secret | its key. */
const SEALED_BYTES = PUBLIC_KEY_BYTES + 4 + SECRET_KEY_BYTES + TAG_BYTES;

/** An offer with the keys that it names. They stay the same for the whole handshake. */
export interface OwnSide {
  readonly offer: KeyOffer;
  readonly secret: ClusterSecret | null;
  readonly token: JoinToken | null;
}

export type Outcome =
  | Refusal
  | { readonly kind: 'accepted'; readonly hasKey: boolean }
  /** The two ends of a fetch. The connection is of no further use. */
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
  if (choice.kind === 'refused') return refusalOf(choice.reason, own.offer, other);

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
  const { clusterId } = must(own.secret, 'only members fetch');
  const stage = must(other.stage, 'only members are fetched from');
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
  if (choice.kind === 'refused') return refusalOf(choice.reason, own.offer, other);

  const third = yield (isFetch ? PUBLIC_KEY_BYTES : 0) + MAC_BYTES;
  const key = keyOf(choice, own);
  const publicKey = verified(third, key, 'dialer', [first, second]);
  const body = publicKey && (isFetch ? seal(own, publicKey, mac(key, 'fetch', first, second)) : EMPTY_BYTES);
  if (body === null) {
    // Zeros let the dialer tell a wrong key from a broken connection.
    send(new Uint8Array((isFetch ? SEALED_BYTES : 0) + MAC_BYTES));
    return WRONG_PROOF;
  }
  send(signed(body, key, 'listener', [first, second, third]));
  return isFetch ? { kind: 'given' } : { kind: 'accepted', hasKey: choice.kind !== 'none' };
}

function keyOf(choice: Exclude<KeyChoice, { kind: 'refused' }>, { secret, token }: OwnSide): Uint8Array {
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

/** Returns the message without its MAC; null when that is wrong. */
function verified(
  message: Uint8Array,
  key: Uint8Array,
  role: string,
  earlier: readonly Uint8Array[],
): Uint8Array | null {
  const body = message.subarray(0, -MAC_BYTES);
  return timingSafeEqual(message, signed(body, key, role, earlier)) ? body : null;
}

// The cryptography of connections between nodes. Each use of a key has a label of its own, so that no result fits another use.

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

/** One side of an X25519 exchange, for one message with AES-256-GCM. `salt` ties it to its handshake. */
export class KeyExchange {
  private readonly pair = generateKeyPairSync('x25519');
  readonly publicKey = this.pair.publicKey
    .export({ type: 'spki', format: 'der' })
    .subarray(-PUBLIC_KEY_BYTES);

  /** Returns null when the other side's public key can't be used. */
  encrypt(theirs: Uint8Array, salt: Uint8Array, message: Uint8Array): Uint8Array | null {
    try {
      const cipher = createCipheriv('aes-256-gcm', this.sharedKey(theirs, salt), NONCE);
      return Buffer.concat([cipher.update(message), cipher.final(), cipher.getAuthTag()]);
    } catch {
      return null;
    }
  }

  /** Returns null when the message was not encrypted for this side. */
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

// Says in words why two servers don't accept each other, and what the operator can do.

export interface Refusal {
  readonly kind: 'refused';
  readonly reason: KeyRefusal | 'wrong_proof' | 'no_proof';
  readonly text: string;
  /** The other side says that it is a member of no cluster, or of another one. */
  readonly isStranger?: boolean;
}

export const GIVE_TOKEN =
  'make one with `quorate join-token` (before `quorate init`: with --new-cluster, the same for all servers), ' +
  'and give it by --join-token-file or QUORATE_JOIN_TOKEN';

export const NO_PROOF: Refusal = {
  kind: 'refused',
  reason: 'no_proof',
  text: 'the other side offers no proof: it is not a node, or it runs a build with an incompatible format',
};

export const WRONG_PROOF: Refusal = {
  kind: 'refused',
  reason: 'wrong_proof',
  text: 'a proof is wrong: a join token was not copied correctly, or the other side is no node of this cluster',
};

export function refusalOf(reason: KeyRefusal, own: KeyOffer, other: KeyOffer): Refusal {
  const isStranger = other.nodeId === 0 || reason === 'other_cluster';
  return { kind: 'refused', reason, text: describe(reason, own, other), isStranger };
}

function describe(reason: KeyRefusal, own: KeyOffer, other: KeyOffer): string {
  const isOwnFault = own.stage !== 'agreed' && (reason !== 'no_token' || own.tokenId === null);
  const who = isOwnFault ? 'this server' : 'the other server';
  switch (reason) {
    case 'no_token':
      return `${who} has neither the cluster secret nor a join token; ${GIVE_TOKEN}`;
    case 'unknown_token':
      return `the join token of ${who} is not one of this cluster; ${GIVE_TOKEN}`;
    case 'expired_token': {
      const { tokenId } = isOwnFault ? own : other;
      const when = tokenId === null ? '' : ` at ${new Date(expiresMsOf(tokenId)).toISOString()}`;
      return `the join token of ${who} expired${when}; ${GIVE_TOKEN}`;
    }
    case 'other_secret':
      return (
        'the two nodes have different cluster secrets; stop the one that differs from the rest, ' +
        'remove the file cluster-secret from its data directory, and start it with a join token'
      );
    case 'other_address':
      return 'the node that answers advertises another address than the one that was dialled; check --advertise-host and --join';
    case 'other_cluster':
      return 'the two servers are not members of the same cluster; check their addresses';
  }
}
