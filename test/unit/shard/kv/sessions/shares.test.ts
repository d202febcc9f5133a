/** How a shard shares its table among users, and what it remembers of closed sessions (docs/design/sessions.md). */
import { describe, expect, it } from 'vitest';

import { ConnectionSessions } from '../../../../../src/shard/kv/sessions/connection-sessions.js';
import { SessionState, type Session } from '../../../../../src/shard/kv/sessions/session.js';
import { encodeSessions, readSessions } from '../../../../../src/shard/kv/sessions/session-chunks.js';
import { Sessions, STORED_REPLIES_MAX, TICK_MS } from '../../../../../src/shard/kv/sessions/sessions.js';
import { ByteReader } from '../../../../../src/foundation/base/index.js';
import {
  ConnectionTag,
  KvError,
  SESSION_LIFETIME_MS,
  SessionKind,
} from '../../../../../src/shard/protocol/index.js';

const BYTES_MAX = 64 * 1024;
const SESSIONS_MAX = 64;
const [ANN, BOB, EVE] = [1, 2, 3];
const { client, connection, node } = SessionKind;

class Shard {
  readonly sessions = new Sessions(BYTES_MAX, SESSIONS_MAX);
  readonly connections = new ConnectionSessions(this.sessions);
  private granted = 0;

  /** Each session is granted later than the one before it. */
  grant(owner: number): ConnectionTag {
    const grantedMs = ++this.granted;
    const fields = { session: grantedMs, grantedMs, owner, attempt: 1, sequence: 1, lowestPending: 1 };
    return Object.assign(new ConnectionTag(), fields);
  }

  open(owner: number, kind: SessionKind = client): Session {
    return this.sessions.open(kind, this.grant(owner)) as Session;
  }

  /** Stores replies until the session has no room, and returns how many. */
  fill(session: Session, bytes: number): number {
    const reply = new Uint8Array(bytes);
    while (this.sessions.roomError(session, session.count + 1, true) === null)
      this.sessions.store(session, session.count + 1, reply, 0, bytes, true);
    return session.count;
  }

  end(tag: ConnectionTag): void {
    this.connections.fence(tag, true);
    this.connections.close(tag);
  }
}

const resumed = (tag: ConnectionTag, attempt = 2): ConnectionTag =>
  Object.assign(new ConnectionTag(), tag, { attempt });

describe('a user holds less than is free', () => {
  it('in sessions, of either kind, and nodes have their own capacity', () => {
    const shard = new Shard();
    const openAll = (owner: number): number => {
      let count = 0;
      while (typeof shard.open(owner, count % 2 === 0 ? client : connection) !== 'number') count++;
      return count;
    };
    expect([ANN, BOB, EVE, 4, 5, 6, 7, 8].map(openAll)).toEqual([32, 16, 8, 4, 2, 1, 1, 0]);
    expect(shard.connections.fence(resumed(shard.grant(ANN)), false)).toBe(KvError.sessionsFull);
    expect(shard.open(ANN, node).count).toBe(0);
  });

  it('in replies, and one session leaves room for the others of its user', () => {
    const shard = new Shard();
    const counts = [ANN, ANN, BOB].map((owner) => shard.fill(shard.open(owner), 1));
    expect(counts.map((count) => Math.round((27 * count) / STORED_REPLIES_MAX))).toEqual([9, 3, 5]);
  });

  it('in bytes, however many sessions it stalls, even if its last reply exceeds the memory', () => {
    const shard = new Shard();
    for (let i = 0; i < 20; i++) shard.fill(shard.open(ANN), 1024);
    expect(shard.sessions.longBytes).toBe(BYTES_MAX / 2);
    expect(shard.fill(shard.open(BOB), 4 * BYTES_MAX)).toBe(1);
    expect([shard.fill(shard.open(BOB), 100), shard.fill(shard.open(EVE), 100)]).toEqual([0, 6]);
    expect(shard.fill(shard.open(BOB, node), 1024)).toBe(22);
  });
});

it("a user's oldest commands wait for each other's replies, and not for later ones", () => {
  const shard = new Shard();
  const { sessions } = shard;
  shard.fill(shard.open(ANN), BYTES_MAX / 2);
  const answered: Session[] = [];
  const answerOldest = (): boolean => {
    const session = shard.open(ANN);
    sessions.release(session, 1);
    if (sessions.roomError(session, 1, true) !== null) return false;
    sessions.store(session, 1, new Uint8Array(4096), 0, 4096, true);
    return answered.push(session) > 0;
  };
  while (answerOldest());
  expect(sessions.longBytes).toBe((3 * BYTES_MAX) / 4);
  sessions.release(answered[0] as Session, 2);
  expect([answerOldest(), answerOldest()]).toEqual([true, false]);
  // A reply that exceeds the memory by far does count.
  shard.fill(shard.open(BOB), 4 * BYTES_MAX);
  expect(sessions.roomError(shard.open(BOB), 0, true)).toBe(KvError.repliesFull);
});

describe('a closed session', () => {
  it('frees its replies and its quota at once, and rejects its late writes', () => {
    const shard = new Shard();
    const session = shard.open(ANN);
    shard.fill(session, 1024);
    for (let i = 1; i < SESSIONS_MAX / 2; i++) shard.open(ANN);
    shard.sessions.close(session, SessionState.closed);
    expect([shard.sessions.longBytes, session.heldBytes]).toEqual([0, 0]);
    expect(shard.sessions.open(client, session)).toBe(KvError.sessionExpired);
    expect(shard.fill(shard.open(ANN), 1024)).toBe(22);
  });

  it('stays rejected when too many are closed to remember, which affects no other user and no open session', () => {
    const shard = new Shard();
    const { sessions, connections } = shard;
    const [open, unused, other, first] = [ANN, ANN, BOB, ANN].map((owner) => shard.grant(owner)) as [
      ConnectionTag,
      ConnectionTag,
      ConnectionTag,
      ConnectionTag,
    ];
    expect(connections.check(open)).toBeNull();
    shard.end(first);
    expect([connections.check(first), connections.fence(resumed(first), false)]).toEqual([
      KvError.fenced,
      KvError.connectionEnded,
    ]);
    for (let i = 0; i < 1000; i++) shard.end(shard.grant(ANN));
    expect([...sessions.values()].length).toBeLessThan(SESSIONS_MAX / 2);
    // Resuming finds nothing, and doesn't let the session in.
    for (const tag of [resumed(first), resumed(unused)])
      expect([connections.fence(tag, false), connections.check(tag)]).toEqual([[], KvError.connectionEnded]);
    expect([open, other, shard.grant(ANN)].map((tag) => connections.check(tag))).toEqual([null, null, null]);
  });

  it('raises no floor if it is settled', () => {
    const shard = new Shard();
    const unused = shard.grant(ANN);
    for (let i = 0; i < 1000; i++) shard.sessions.close(shard.open(ANN, connection), SessionState.settled);
    expect(shard.connections.check(unused)).toBeNull();
  });

  it('is forgotten in the same order after a snapshot', () => {
    const [shard, copy] = [new Shard(), new Sessions(BYTES_MAX, SESSIONS_MAX)];
    const opened = Array.from({ length: 30 }, () => shard.open(ANN)).reverse();
    for (const session of opened.splice(0, 20)) shard.sessions.close(session, SessionState.closed);
    for (const chunk of encodeSessions(shard.sessions) as Uint8Array[])
      expect(readSessions(new ByteReader(chunk, 1), chunk[0] as number, copy)).toBe(true);
    for (const { session } of opened) {
      for (const each of [shard.sessions, copy])
        each.close(each.get(session) as Session, SessionState.closed);
      expect(copy.sums()).toEqual(shard.sessions.sums());
    }
  });
});

it('makes a restarted node grant sessions that have most of their lifetime left', () => {
  const { sessions } = new Shard();
  sessions.open(client, { session: 1, grantedMs: 1e9, owner: ANN });
  const pass = (ms: number): void => {
    for (let left = ms; left > 0; left -= TICK_MS) sessions.onTime(0, TICK_MS);
  };
  pass(SESSION_LIFETIME_MS - TICK_MS);
  sessions.open(client, { session: 2, grantedMs: sessions.clockMs, owner: ANN });
  pass(0.8 * SESSION_LIFETIME_MS);
  expect([...sessions.values()].map(({ session }) => session)).toEqual([2]);
});

describe('a shard that takes over keys', () => {
  it('rejects what their old shard rejected, and passes that on', () => {
    const [source, second, third] = [new Shard(), new Shard(), new Shard()];
    const [expired, forgotten] = [source.grant(BOB), source.grant(ANN)];
    source.sessions.expireAll(expired.grantedMs);
    source.end(forgotten);
    for (let i = 0; i < 100; i++) source.end(source.grant(ANN));
    const [ended, moved] = [source.grant(ANN), source.grant(BOB)];
    source.end(ended);
    source.connections.fence(resumed(moved), false);
    second.connections.inherit(source.connections.raisedFences);
    third.connections.inherit(second.connections.raisedFences);
    const { connectionEnded, fenced } = KvError;
    expect(
      [expired, forgotten, ended, moved, resumed(moved)].map((tag) => third.connections.check(tag)),
    ).toEqual([connectionEnded, connectionEnded, fenced, fenced, null]);
    expect(third.connections.fence(resumed(expired), false)).toBe(connectionEnded);
  });

  it('keeps the replies of a session that has yet to be ended here', () => {
    const [source, target] = [new Shard(), new Shard()];
    const tag = source.grant(ANN);
    target.sessions.store(target.sessions.open(connection, tag) as Session, 1, new Uint8Array(1), 0, 1, true);
    source.end(tag);
    target.connections.inherit(source.connections.raisedFences);
    expect(target.connections.fence(tag, true)).toHaveLength(1);
  });
});
