/**
 * Goal: only the intended peer is accepted. It must be the node's latest start, belong to this cluster and have a known
 * version.
 */
import { describe, expect, it } from 'vitest';
import { ByteWriter, KNOWN_VERSIONS } from '../../../../../src/foundation/base/index.js';
import {
  decodeHello,
  decodeWelcome,
  encodeHello,
  encodeWelcome,
  HandshakeGuard,
  type Hello,
} from '../../../../../src/replication/codec/index.js';
import type { PeerIdentity } from '../../../../../src/foundation/ports/index.js';

const one: PeerIdentity = { clusterId: 'alpha', nodeId: 1, bootNumber: 3, nonce: 'n-one' };
const two: PeerIdentity = { clusterId: 'alpha', nodeId: 2, bootNumber: 5, nonce: 'n-two' };

function helloOf(identity: PeerIdentity, wanted = 1): Hello {
  return new HandshakeGuard(identity).hello('raft', wanted);
}

describe('the handshake', () => {
  it('names the caller, the wanted node and the node that answers', () => {
    const w = new ByteWriter();
    const hello = new HandshakeGuard(two).hello('forward', 1);
    expect(decodeHello(encodeHello(w, hello))).toEqual(hello);
    const guard = new HandshakeGuard(one);
    const verdict = guard.checkHello(hello);
    expect(verdict).toEqual({ kind: 'accepted', isNewStart: true });
    const welcome = decodeWelcome(encodeWelcome(w, guard.welcome(verdict)));
    expect(welcome).toEqual({
      rejected: null,
      text: '',
      versions: KNOWN_VERSIONS,
      version: KNOWN_VERSIONS.min,
      identity: one,
    });
    expect(new HandshakeGuard(two).checkWelcome(1, welcome).kind).toBe('accepted');
  });

  it('rejects another cluster, naming both ids', () => {
    const verdict = new HandshakeGuard(one).checkHello(helloOf({ ...two, clusterId: 'beta' }));
    expect(verdict).toMatchObject({ kind: 'rejected', reason: 'WRONG_CLUSTER' });
    expect(JSON.stringify(verdict)).toMatch(/beta.*alpha/);
  });

  it('rejects a call meant for another node at this address, on both sides', () => {
    expect(new HandshakeGuard(one).checkHello(helloOf(two, 3))).toMatchObject({ reason: 'WRONG_NODE' });
    const guard = new HandshakeGuard(one);
    const welcome = new HandshakeGuard(two).welcome({ kind: 'accepted', isNewStart: true });
    expect(guard.checkWelcome(3, welcome)).toMatchObject({ reason: 'WRONG_NODE' });
  });

  it('rejects an earlier start of a node, whichever side knows the later one', () => {
    const guard = new HandshakeGuard(one);
    const welcome = new HandshakeGuard(two).welcome({ kind: 'accepted', isNewStart: true });
    expect(guard.checkWelcome(2, welcome)).toMatchObject({ kind: 'accepted', isNewStart: true });
    expect(guard.checkHello(helloOf(two))).toMatchObject({ kind: 'accepted', isNewStart: false });
    expect(guard.checkHello(helloOf({ ...two, bootNumber: 4 }))).toMatchObject({
      reason: 'OLD_DATA_DIRECTORY',
    });
    expect(guard.isCurrent(2, 5)).toBe(true);
    expect(guard.isCurrent(2, 4)).toBe(false);
  });

  it('rejects two copies of one directory: the same boot number with a different nonce', () => {
    const guard = new HandshakeGuard(one);
    guard.checkHello(helloOf(two));
    expect(guard.checkHello(helloOf({ ...two, nonce: 'copy' }))).toMatchObject({
      reason: 'OLD_DATA_DIRECTORY',
    });
    expect(guard.checkHello(helloOf({ ...one, nonce: 'copy' }))).toMatchObject({
      reason: 'OLD_DATA_DIRECTORY',
    });
  });

  it('rejects a start that is old according to the meta group, without any contact with the newer one', () => {
    const guard = new HandshakeGuard(one);
    expect(guard.setRegisteredStart(2, { bootNumber: 6, nonce: 'later' })).toBe(false);
    expect(guard.checkHello(helloOf(two))).toMatchObject({ reason: 'OLD_DATA_DIRECTORY' });
    expect(guard.checkHello(helloOf({ ...two, bootNumber: 6 }))).toMatchObject({
      reason: 'OLD_DATA_DIRECTORY',
    });
    expect(guard.checkHello(helloOf({ ...two, bootNumber: 7 })).kind).toBe('accepted');
  });

  it('accepts the copy that the meta group has registered, whichever connected first', () => {
    const guard = new HandshakeGuard(one);
    guard.checkHello(helloOf({ ...two, nonce: 'copy' }));
    expect(guard.setRegisteredStart(2, two)).toBe(true);
    expect(guard.checkHello(helloOf({ ...two, nonce: 'copy' }))).toMatchObject({
      reason: 'OLD_DATA_DIRECTORY',
    });
    expect(guard.checkHello(helloOf(two))).toMatchObject({ kind: 'accepted', isNewStart: true });
  });

  it('defers a later start while the earlier one is connected, until the meta group has the later one', () => {
    let speaks = true;
    const guard = new HandshakeGuard(one, undefined, undefined, () => speaks);
    guard.checkHello(helloOf(two));
    const later = { ...two, bootNumber: 6, nonce: 'later' };
    expect(guard.checkHello(helloOf(later))).toMatchObject({ kind: 'rejected', reason: 'UNAVAILABLE' });
    expect(guard.checkHello(helloOf(two)), 'the one that speaks').toMatchObject({ kind: 'accepted' });
    guard.setRegisteredStart(2, later);
    expect(guard.checkHello(helloOf(later))).toMatchObject({ kind: 'accepted', isNewStart: true });
    speaks = false;
    const last = { ...two, bootNumber: 7, nonce: 'last' };
    expect(guard.checkHello(helloOf(last)), 'after an end').toMatchObject({ kind: 'accepted' });
  });

  it('accepts the start that the meta group has again, once a copy that connected meanwhile is gone', () => {
    let speaks = false;
    const guard = new HandshakeGuard(one, undefined, undefined, () => speaks);
    guard.setRegisteredStart(2, two);
    expect(guard.checkHello(helloOf({ ...two, bootNumber: 6, nonce: 'copy' })).kind).toBe('accepted');
    speaks = true;
    expect(guard.checkHello(helloOf(two))).toMatchObject({ reason: 'OLD_DATA_DIRECTORY' });
    speaks = false;
    expect(guard.checkHello(helloOf(two))).toMatchObject({ kind: 'accepted', isNewStart: true });
  });

  it('rejects a removed node with a distinct error, however often it has restarted since', () => {
    const guard = new HandshakeGuard(one);
    guard.checkHello(helloOf(two));
    expect(guard.setRegisteredStart(2, 'removed')).toBe(true);
    const verdict = guard.checkHello(helloOf({ ...two, bootNumber: 99 }));
    expect(verdict).toMatchObject({ kind: 'rejected', reason: 'NODE_REMOVED' });
    const welcome = decodeWelcome(encodeWelcome(new ByteWriter(), guard.welcome(verdict)).slice());
    expect(new HandshakeGuard(two).checkWelcome(1, welcome)).toMatchObject({ reason: 'NODE_REMOVED' });
  });

  it('remembers only the nodes of the meta group, and a few that are joining', () => {
    const guard = new HandshakeGuard(one);
    const kindOf = (nodeId: number): string => guard.checkHello(helloOf({ ...two, nodeId })).kind;
    for (let nodeId = 2; nodeId < 258; nodeId++) expect(kindOf(nodeId)).toBe('accepted');
    expect([kindOf(258), kindOf(2)]).toEqual(['rejected', 'accepted']);
    guard.setRegisteredStart(258, { bootNumber: two.bootNumber, nonce: two.nonce });
    expect(kindOf(258)).toBe('accepted');
  });

  it('notices a new start of the peer', () => {
    const guard = new HandshakeGuard(one);
    guard.checkHello(helloOf(two));
    const later = helloOf({ ...two, bootNumber: 6, nonce: 'later' });
    expect(guard.checkHello(later)).toMatchObject({ kind: 'accepted', isNewStart: true });
    expect(guard.checkHello(later)).toMatchObject({ kind: 'accepted', isNewStart: false });
  });

  it('accepts builds that support the current version, and rejects others on both sides, naming the next step', () => {
    const older = (): HandshakeGuard => new HandshakeGuard(two, { min: 1, max: 3 }, 3);
    const newer = new HandshakeGuard(one, { min: 2, max: 4 }, 3);
    expect(newer.checkHello(older().hello('raft', 1))).toMatchObject({ kind: 'accepted' });
    expect(older().checkHello(newer.hello('raft', 2))).toMatchObject({ kind: 'accepted' });
    const text =
      /node 2 supports cluster version 1 to 3, but node 1 is at version 4; start node 2 with a build/;
    newer.raise(4);
    newer.raise(3); // the version never decreases
    const rejected = newer.checkHello(older().hello('raft', 1));
    expect(rejected).toMatchObject({ reason: 'UNSUPPORTED_VERSION', text: expect.stringMatching(text) });
    const told = older().checkWelcome(1, newer.welcome(rejected));
    expect(told).toMatchObject({ reason: 'UNSUPPORTED_VERSION', text: expect.stringMatching(text) });
    // The older side also rejects the link, whichever side connects.
    const checked = older().checkHello(newer.hello('raft', 2));
    expect(checked).toMatchObject({ reason: 'UNSUPPORTED_VERSION', text: expect.stringMatching(text) });
    const welcome = older().welcome({ kind: 'accepted', isNewStart: true });
    expect(newer.checkWelcome(2, welcome)).toMatchObject({ text: expect.stringMatching(text) });
    // A newer build must not join while the cluster version is below its minimum.
    const first = new HandshakeGuard(two, { min: 1, max: 2 }, 1);
    const accepted = first.welcome({ kind: 'accepted', isNewStart: true });
    expect(new HandshakeGuard(one, { min: 2, max: 4 }).checkWelcome(2, accepted)).toMatchObject({
      reason: 'UNSUPPORTED_VERSION',
    });
  });

  it('stores nothing about a rejected peer', () => {
    const guard = new HandshakeGuard(one);
    guard.checkHello(helloOf(two));
    guard.checkHello(helloOf({ ...two, clusterId: 'beta', bootNumber: 99 }));
    guard.checkHello(helloOf({ ...two, bootNumber: 99 }, 7));
    expect(guard.isCurrent(2, 5)).toBe(true);
  });
});
