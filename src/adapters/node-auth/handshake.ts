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
import { timingSafeEqual } from 'node:crypto';
import { ByteReader, ByteWriter, concatBytes, EMPTY_BYTES, equalBytes, must } from '../../base/index.js';
import {
  chooseKey,
  decodeOffer,
  encodeOffer,
  SECRET_KEY_BYTES,
  OFFER_BYTES,
  type JoinToken,
  type KeyChoice,
  type KeyOffer,
} from '../../codec/index.js';
import type { ClusterSecret, FetchedSecret } from '../../ports/index.js';
import { KeyExchange, mac, MAC_BYTES, PUBLIC_KEY_BYTES, TAG_BYTES, tokenKeyOf } from './keys.js';
import { NO_PROOF, refusalOf, WRONG_PROOF, type Refusal } from './refusals.js';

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
