/** Which servers accept each other, and what an attacker gains by recording, changing or relaying a handshake. */
import { readFileSync } from 'node:fs';
import { inspect } from 'node:util';
import { expect, test } from 'vitest';
import { crc32 } from '../../../../src/adapters/hashes.js';
import { KeyExchange, type Outcome } from '../../../../src/adapters/node-auth/handshake.js';
import { createImplicitToken, type Dial } from '../../../../src/adapters/node-auth/keyring.js';
import { decodeUtf8, encodeUtf8, must, Prng } from '../../../../src/foundation/base/index.js';
import { formatJoinToken, parseJoinToken } from '../../../../src/replication/codec/index.js';
import { decodeSecretFile, encodeSecretFile } from '../../../../src/replication/storage/secret-file.js';
import { SeededEntropy } from '../../../sim/world/ports.js';
import { foundingToken, shakeHands, type Side } from '../../../support/handshakes.js';
import { ADDRESS, authenticatorOf, NOW_MS, secretOf, type Server } from './authenticators.js';

const MEMBER = { secret: secretOf(1) };
const TOKEN = must(parseJoinToken(authenticatorOf(MEMBER).createToken(NOW_MS + 1) ?? ''), 'a token');
const FIRST = { token: foundingToken('a', NOW_MS + 1) };
const JOINED = { secret: secretOf(4, 'proposed'), token: TOKEN };
const PROPOSING = { secret: secretOf(2, 'proposed') };
const LOCAL = { isLocal: true };
const CLOSED = { ...LOCAL, isClosed: true };
const WITH_PASSWORD = { ...CLOSED, passwordKey: secretOf(8).key };
const IMPLICIT = {
  token: must(parseJoinToken(createImplicitToken(new SeededEntropy(new Prng(1)))), 'a token'),
};

function sides(dialer: Server, listener: Server, how: Partial<Dial> = {}): [Side, Side] {
  const dial = { address: ADDRESS, isFetch: false, isCertified: false, ...how };
  const [first, second] = [authenticatorOf(dialer, 2), authenticatorOf(listener, 1)];
  return [(send) => first.dial(dial, send), (send) => second.listen('n2', dial.isCertified, send)];
}

function nameOf(outcome: Outcome | null): string {
  return outcome?.kind === 'rejected' ? outcome.reason : (outcome?.kind ?? 'waits');
}

function flipped(bytes: Uint8Array, at: number): Uint8Array {
  return bytes.map((byte, i) => (i === at ? byte ^ 1 : byte));
}

test.for<[string, string, Server, Server, Partial<Dial>?]>([
  ['the same secret', 'accepted', MEMBER, MEMBER],
  ['a token of the cluster', 'accepted', { token: TOKEN }, MEMBER],
  ['a token of the cluster at the listener', 'accepted', MEMBER, JOINED],
  ['the same first token', 'accepted', FIRST, FIRST],
  ['nothing, on loopback', 'accepted', { isLocal: true }, { ...MEMBER, isLocal: true }],
  ['the certificate of a node', 'accepted', {}, MEMBER, { isCertified: true }],
  ['nothing, on loopback with logins', 'no_token', LOCAL, { ...MEMBER, ...CLOSED }],
  ['logins, and a listener with nothing', 'no_token', { ...MEMBER, ...CLOSED }, LOCAL],
  [
    'nothing, for the secret of a cluster with logins',
    'no_token',
    { ...PROPOSING, ...LOCAL },
    { ...MEMBER, ...CLOSED },
    { isFetch: true },
  ],
  ['the secret, and no news of the logins', 'accepted', { ...MEMBER, ...LOCAL }, { ...MEMBER, ...CLOSED }],
  [
    'a certificate, on loopback with logins',
    'accepted',
    LOCAL,
    { ...MEMBER, ...CLOSED },
    { isCertified: true },
  ],
  ['the same admin password', 'accepted', WITH_PASSWORD, WITH_PASSWORD],
  ['another admin password', 'wrong_proof', { ...CLOSED, passwordKey: secretOf(9).key }, WITH_PASSWORD],
  ['an admin password that no longer counts', 'no_token', WITH_PASSWORD, { ...MEMBER, ...CLOSED }],
  ['the same implicit token', 'accepted', { ...LOCAL, ...IMPLICIT }, { ...MEMBER, ...CLOSED, ...IMPLICIT }],
  ['nothing, on loopback with an implicit token', 'accepted', LOCAL, { ...MEMBER, ...LOCAL, ...IMPLICIT }],
  ['nothing', 'no_token', {}, MEMBER],
  ['nothing, before init', 'no_token', {}, {}],
  ['a listener with nothing', 'no_token', MEMBER, { isLocal: true }],
  ['nothing, on loopback where tokens are used', 'no_token', {}, { ...MEMBER, ...FIRST, isLocal: true }],
  ['nothing, for the secret', 'no_token', PROPOSING, MEMBER, { isFetch: true }],
  ['another token', 'unknown_token', FIRST, MEMBER],
  [
    'an old token and a clock that was set back',
    'expired_token',
    { token: TOKEN },
    { ...MEMBER, wallMs: NOW_MS + 1 },
  ],
  [
    'a token with a modified expiry',
    'wrong_proof',
    { token: { ...TOKEN, id: flipped(TOKEN.id, 9) } },
    MEMBER,
  ],
  [
    'the id of a token without its key',
    'wrong_proof',
    { token: { ...TOKEN, key: new Uint8Array(32) } },
    MEMBER,
  ],
  ['another secret', 'other_secret', { secret: secretOf(2) }, MEMBER],
  ['another cluster', 'other_cluster', { secret: secretOf(2, 'agreed', 'd') }, MEMBER],
  [
    'a handshake that is passed on from another address',
    'other_address',
    MEMBER,
    MEMBER,
    { address: 'x:7650' },
  ],
])('%s: %s', ([, expected, dialer, listener, how]) => {
  const shaken = shakeHands(...sides(dialer, listener, how));
  expect([nameOf(shaken.dialer), nameOf(shaken.listener)]).toEqual([expected, expected]);
});

test.for([0, 1])('recorded messages of side %i are rejected by the other side', (side) => {
  const both = sides(MEMBER, MEMBER);
  const { messages } = shakeHands(...both);
  const again = shakeHands(...both, (message, i) => (i % 2 === side ? (messages[i] ?? message) : message));
  expect(nameOf(side === 0 ? again.listener : again.dialer)).toBe('wrong_proof');
});

test('a dialer rejects its own messages', () => {
  let last: Uint8Array;
  const { dialer } = shakeHands(...sides(MEMBER, MEMBER), (message, i) =>
    i % 2 === 0 ? (last = message) : last,
  );
  expect(nameOf(dialer)).toBe('wrong_proof');
});

test('a fetch delivers the secret, and no key is on the wire', () => {
  const { dialer, messages } = shakeHands(...sides(JOINED, MEMBER, { isFetch: true }));
  expect(dialer).toEqual({ kind: 'fetched', fetched: { from: 1, ...MEMBER } });
  for (const { key } of [MEMBER.secret, JOINED.secret, TOKEN])
    expect(messages.map((bytes) => bytes.toHex()).join('')).not.toContain(key.subarray(0, 8).toHex());
});

test('no byte of a fetch can be changed, and without a proof the listener sends only its offer and zeros', () => {
  const both = sides(JOINED, MEMBER, { isFetch: true });
  for (const [number, { length }] of shakeHands(...both).messages.entries()) {
    for (let at = 0; at < length; at++) {
      const { dialer, messages } = shakeHands(...both, (message, i) =>
        i === number ? flipped(message, at) : message,
      );
      expect(nameOf(dialer)).not.toMatch(/fetched|accepted/);
      if (number < 3) expect(messages[3]?.some((byte) => byte !== 0)).not.toBe(true);
    }
  }
});

test('a public key that would make the shared key known is rejected', () => {
  expect(new KeyExchange().encrypt(new Uint8Array(32), TOKEN.key, MEMBER.secret.key)).toBeNull();
});

test('a dump of an authenticator shows no key', () => {
  expect(inspect(authenticatorOf(JOINED), { depth: null, showHidden: true })).not.toMatch(/\bkey:/);
});

test('a rejection counts toward a recovery only if it may come from a cluster member', () => {
  const rejectionsBy = (listener: Server): string[] => {
    const own = authenticatorOf(MEMBER);
    shakeHands(
      (send) => own.dial({ address: ADDRESS, isFetch: false, isCertified: false }, send),
      sides({}, listener)[1],
    );
    return own.rejectionsByMembers();
  };
  expect(rejectionsBy({ secret: secretOf(2) })).toHaveLength(1);
  expect([...rejectionsBy({}), ...rejectionsBy({ secret: secretOf(2, 'agreed', 'd') })]).toEqual([]);
});

test('the handshake, a token and the file match their pinned bytes, and any corruption of the file is detected', () => {
  const file = decodeUtf8(encodeSecretFile(MEMBER.secret, crc32));
  const handshake = shakeHands(...sides({ token: TOKEN }, MEMBER)).messages.map((bytes) => bytes.toHex());
  const made = { file, token: formatJoinToken(TOKEN), handshake };
  expect(made).toEqual(JSON.parse(readFileSync('test/golden/cluster-secret-v25.json', 'utf8')));
  expect(decodeSecretFile(encodeUtf8(file), crc32)).toEqual(MEMBER.secret);
  for (let at = 0; at < file.length; at++)
    expect(decodeSecretFile(flipped(encodeUtf8(file), at), crc32)).toBeNull();
});
