/**
 * Goal: a gateway never causes a write to be applied twice. Method: make a write's outcome unknown in every possible
 * way, and elect a new leader that would accept the write again. That leader must only be asked for the first attempt's
 * outcome. Then do the same with rejections, which must be retried exactly once.
 */
import { describe, expect, it, test, vi } from 'vitest';
import { ByteReader, ERROR_REASONS, type ErrorReason } from '../../../../src/foundation/base/index.js';
import {
  failureText,
  FAILURE_TEXTS,
  KvError,
  Op,
  SessionFieldsSlot,
  Tag,
} from '../../../../src/shard/protocol/index.js';
import { RecordingSink, sessionOf, setCommand } from '../../../support/loop/commands.js';
import { type FakeReplica, GatewayWorld } from '../../../support/loop/gateway.js';

const REASONS = Object.keys(ERROR_REASONS) as ErrorReason[];
const WRITE = setCommand('counter', 'plus one');
/** Much longer than any deadline, grace period or sweep interval. */
const FOR_EVER_MS = 20_000;

interface Scene {
  readonly w: GatewayWorld;
  readonly sink: RecordingSink;
  /** The total number of times that the write was passed to any replica. */
  readonly handed: () => number;
  /** The command that was most recently passed to a replica. */
  readonly handedBytes: () => Uint8Array;
}

/** Node `leader` leads; the write was submitted at node 1 and has arrived. */
function scene(leader: number): Scene {
  const w = new GatewayWorld(3);
  let count = 0;
  let last = new Uint8Array(0) as Uint8Array;
  for (const node of w.nodes) {
    node.replica(1).onHanded = ({ bytes }) => {
      count++;
      last = bytes;
    };
  }
  w.lead(1, leader, 1);
  const sink = new RecordingSink();
  w.node(1).submit(sink, 1, WRITE, 5000);
  w.run(10);
  expect(count).toBe(1);
  return { w, sink, handed: () => count, handedBytes: () => last };
}

/** Makes another node the leader, notifies all nodes, and advances time. */
function newLeader({ w }: Scene): void {
  w.lead(1, 3, 2);
  w.run(FOR_EVER_MS);
}

describe.each([
  ['where the leader is this node', 1],
  ['where it was forwarded', 2],
] as const)('%s', (_, leader) => {
  it.each(
    REASONS.filter(
      (reason) => !ERROR_REASONS[reason].definite && (leader === 1 || reason !== 'OUTCOME_UNKNOWN'),
    ),
  )('a write that ended in %s is not sent again', (reason) => {
    const s = scene(leader);
    s.w.node(leader).replica(1).fail(reason);
    newLeader(s);
    expect(s.sink.lines).toEqual([`1: ${reason}`]);
    expect(s.handed()).toBe(1);
  });

  it('a write that is never answered gets an unknown outcome by its deadline', () => {
    const s = scene(leader);
    newLeader(s);
    expect(s.sink.lines).toEqual(['1: OUTCOME_UNKNOWN']);
    expect(s.handed()).toBe(leader === 1 ? 1 : 2);
  });

  it('a write that was rejected before the append is sent to the next leader, once', () => {
    const s = scene(leader);
    s.w.lead(1, 3, 2);
    s.w.node(leader).replica(1).reject('NOT_LEADER', 3);
    s.w.run(200);
    expect(s.handed()).toBe(2);
    s.w.node(3).replica(1).ok();
    s.w.run(FOR_EVER_MS);
    expect(s.sink.lines).toEqual(['1: ok']);
    expect(s.handed()).toBe(2);
  });

  it.each([
    ['OUT_OF_MEMORY', /^the memory is full/],
    ['DISK_FULL', /^the disk is nearly full, writes are rejected\. Free/],
    ['TOO_LARGE', /^the command is too large$/],
    ['SHARD_FULL', /^the shard has reached its size limit/],
  ] as const)(
    'a write that was rejected with %s names the cause, and only once for Redis clients',
    (reason, cause) => {
      const s = scene(leader);
      const messages: string[] = [];
      vi.spyOn(s.sink, 'onResult').mockImplementation((_token, bytes, start, end) => {
        messages.push(new ByteReader(bytes, start + 2, end).string16());
      });
      s.w.node(leader).replica(1).reject(reason);
      s.w.run(FOR_EVER_MS);
      expect(messages).toEqual([expect.stringMatching(cause)]);
      expect(failureText(reason, messages[0] as string)).toBe(FAILURE_TEXTS[reason]);
    },
  );

  it('a write whose reply arrives after the caller was answered is not resent, and is answered only once', () => {
    const s = scene(leader);
    s.w.run(6000);
    s.w.node(leader).replica(1).ok();
    newLeader(s);
    expect(s.sink.lines).toEqual(['1: OUTCOME_UNKNOWN']);
    expect(s.handed()).toBe(1);
  });
});

test('a forwarded write that was rejected is retried without the node’s session if this node is now the leader', () => {
  const s = scene(2);
  expect(sessionOf(s.handedBytes())).not.toBeNull();
  s.w.lead(1, 1, 2);
  s.w.node(2).replica(1).reject('NOT_LEADER', 1);
  s.w.run(200);
  expect(s.handed()).toBe(2);
  expect(sessionOf(s.handedBytes())).toBeNull();
  s.w.node(1).replica(1).ok();
  s.w.run(FOR_EVER_MS);
  expect(s.sink.lines).toEqual(['1: ok']);
});

/** Makes node 3 the leader, so that it receives the retries. */
function moved({ w }: Scene): FakeReplica {
  w.lead(1, 3, 2);
  w.run(1500);
  return w.node(3).replica(1);
}

describe('a forwarded write', () => {
  const lost: readonly (readonly [string, (s: Scene) => void])[] = [
    [
      'whose link broke when it was applied',
      (s) => {
        s.w.peers.cut(1, 2);
        s.w.node(2).replica(1).ok();
      },
    ],
    ['whose link broke while it was in flight', (s) => s.w.peers.cut(1, 2)],
    ['whose leader lost its leadership', (s) => s.w.node(2).replica(1).fail('OUTCOME_UNKNOWN')],
    ['whose leader went silent', () => undefined],
  ];

  it.each(lost)('%s is resolved by the next leader, under the session of its first attempt', (_, lose) => {
    const s = scene(2);
    const first = sessionOf(s.handedBytes());
    expect(first).not.toBe(null);
    lose(s);
    const next = moved(s);
    expect(next.texts()).toEqual(['resolve']);
    expect(sessionOf(s.handedBytes())).toBe(first);
    next.ok();
    s.w.run(FOR_EVER_MS);
    expect(s.sink.lines).toEqual(['1: ok']);
    expect(s.handed()).toBe(2);
  });

  it.each(lost)(
    '%s has an unknown outcome, and is not rejected, when no node accepts the retry',
    (_, lose) => {
      const s = scene(2);
      lose(s);
      moved(s).reject('OUT_OF_MEMORY');
      s.w.run(FOR_EVER_MS);
      expect(s.sink.lines).toEqual(['1: OUTCOME_UNKNOWN']);
    },
  );

  it.each(lost)('%s gets an unknown outcome by its deadline when there is no leader', (_, lose) => {
    const s = scene(2);
    lose(s);
    for (const node of s.w.nodes) {
      node.replica(1).serves = false;
      node.replica(1).leaderNode = 0;
    }
    s.w.run(FOR_EVER_MS);
    expect(s.sink.lines).toEqual(['1: OUTCOME_UNKNOWN']);
  });

  it('in a pipeline is sent again with a new sequence if it never ran, and keeps its place', () => {
    const s = scene(2);
    for (const token of [2, 3]) s.w.node(1).submit(s.sink, token, setCommand('k', String(token)), 5000);
    s.w.run(10);
    const last = sessionOf(s.handedBytes());
    s.w.peers.cut(1, 2);
    s.w.node(1).submit(s.sink, 4, setCommand('k', '4'), 5000);
    const next = moved(s);
    expect(next.texts()).toEqual(['resolve', 'resolve', 'resolve']);
    next.ok();
    next.notApplied();
    next.notApplied();
    s.w.run(10);
    expect(next.texts()).toEqual(['set k=2', 'set k=3', 'set k=4']);
    expect(next.handed.map(({ bytes }) => sessionOf(bytes))).not.toContain(last);
    while (next.handed.length > 0) next.ok();
    s.w.run(FOR_EVER_MS);
    expect(s.sink.lines).toEqual(['1: ok', '2: ok', '3: ok', '4: ok']);
  });

  it('that never ran is rejected if a later write on its connection has run', () => {
    const s = scene(2);
    s.w.node(1).submit(s.sink, 2, WRITE, 5000);
    s.w.run(10);
    s.w.peers.cut(1, 2);
    const next = moved(s);
    next.notApplied();
    next.ok();
    s.w.run(FOR_EVER_MS);
    expect([s.sink.lines, next.texts()]).toEqual([['2: ok', '1: UNAVAILABLE'], []]);
  });

  it('whose session has expired gets a new one, and the old one is closed', () => {
    const s = scene(2);
    const old = sessionOf(s.handedBytes());
    const replica = s.w.node(2).replica(1);
    const handed: Uint8Array[] = [];
    replica.onHanded = ({ bytes }) => void handed.push(bytes);
    replica.reply(Tag.error, KvError.sessionExpired);
    s.w.run(200);
    expect(handed.map(([op]) => op)).toEqual([WRITE[0], Op.closeSessions]);
    expect([old, null]).not.toContain(sessionOf(handed[0] as Uint8Array));
    replica.ok();
    replica.ok();
    s.w.run(FOR_EVER_MS);
    expect(s.sink.lines).toEqual(['1: ok']);
  });

  it('whose session expired before the retry has an unknown outcome', () => {
    const s = scene(2);
    s.w.peers.cut(1, 2);
    moved(s).reply(Tag.error, KvError.sessionExpired);
    const ops = new Set<unknown>();
    s.w.node(3).replica(1).onHanded = ({ bytes }) => void ops.add(bytes[0]);
    s.w.run(FOR_EVER_MS);
    expect(s.sink.lines).toEqual(['1: OUTCOME_UNKNOWN']);
    expect([...ops]).toEqual([Op.closeSessions]);
  });

  it('reports which replies its connection still needs, so that no others are kept', () => {
    const s = scene(2);
    const lowest = (): number =>
      new SessionFieldsSlot().read(new ByteReader(s.handedBytes(), 4)).lowestPending;
    expect(lowest()).toBe(1);
    s.w.node(1).submit(new RecordingSink(), 2, WRITE, 5000);
    s.w.run(10);
    expect(lowest()).toBe(1);
    s.w.node(2).replica(1).ok();
    s.w.run(10);
    s.w.node(1).submit(new RecordingSink(), 3, WRITE, 5000);
    s.w.run(10);
    expect(lowest()).toBe(2);
  });
});

describe('a forwarded write', () => {
  it('that was never sent because there was no link is sent once a leader is reachable', () => {
    const w = new GatewayWorld(3);
    let count = 0;
    for (const node of w.nodes) node.replica(1).onHanded = () => count++;
    w.lead(1, 2, 1);
    w.peers.cut(1, 2);
    const sink = new RecordingSink();
    w.node(1).submit(sink, 1, WRITE, 5000);
    w.run(500);
    expect(count).toBe(0);
    w.lead(1, 3, 2);
    w.run(200);
    expect(count).toBe(1);
    w.node(3).replica(1).ok();
    w.run(FOR_EVER_MS);
    expect(sink.lines).toEqual(['1: ok']);
    expect(count).toBe(1);
  });
});

test('circular leader hints end in one definite error, and no node runs the write', () => {
  const w = new GatewayWorld(3);
  let count = 0;
  for (const [at, node] of w.nodes.entries()) {
    const replica = node.replica(1);
    replica.serves = false;
    replica.leaderNode = ((at + 1) % 3) + 1;
    replica.onHanded = () => count++;
  }
  const sink = new RecordingSink();
  w.node(1).submit(sink, 1, WRITE, 1000);
  w.run(FOR_EVER_MS);
  expect(sink.lines).toHaveLength(1);
  const reason = sink.lines[0]?.slice('1: '.length) as ErrorReason;
  expect(ERROR_REASONS[reason].definite).toBe(true);
  expect(count).toBe(0);
});
