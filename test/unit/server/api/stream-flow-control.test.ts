/** When reading pauses and resumes, and which clients count as too slow. Drives a stream manually around each limit. */
import { describe, expect, it } from 'vitest';
import {
  PENDING_BYTES_MAX,
  PENDING_COMMANDS_MAX,
  StreamFlowControl,
  StreamTurns,
} from '../../../../src/server/api/stream-flow-control.js';
import { UNSENT_BYTES_PAUSE } from '../../../../src/server/gateway/replies/window.js';
import { KvGateway } from './resp/kv-gateway.js';
import { FakeStream, ManualTime } from './resp/resp-harness.js';

const LIMITS = { outputBytesMax: 10_000, outputSoftBytesMax: 1_000 };

class Client {
  readonly time = new ManualTime();
  readonly gateway = Object.assign(new KvGateway(), { unsentBytesMax: UNSENT_BYTES_PAUSE });
  readonly stream = new FakeStream(1);
  turnCount = 0;
  readonly flow: StreamFlowControl;

  constructor() {
    const { stream, gateway, time } = this;
    const turns = new StreamTurns({ gateway, clock: time, timers: time, afterTurn: () => undefined });
    const owner = { isTurnScheduled: false, turn: () => void this.turnCount++ };
    this.flow = new StreamFlowControl({ stream, owner, turns, gateway, clock: time }, LIMITS);
    stream.handler = {
      onData: () => undefined,
      onClose: () => undefined,
      onDrain: () => this.flow.onDrain(),
    };
  }
}

describe('reading from a client', () => {
  it.each([
    ['commands', PENDING_COMMANDS_MAX, 0],
    ['their bytes', 0, PENDING_BYTES_MAX],
  ])('pauses at the limit of %s and resumes at half of it', (_name, count, bytes) => {
    const { flow } = new Client();
    const less = (n: number): number => Math.max(0, n - 1);
    expect(flow.mustPause(less(count), less(bytes), 0)).toBe(false);
    expect(flow.mustPause(count, bytes, 0)).toBe(true);
    expect(flow.mayResume(less(count), less(bytes), 0)).toBe(false);
    expect(flow.mayResume(count / 2, bytes / 2, 0)).toBe(true);
  });

  it('pauses while the gateway is at capacity', () => {
    const { flow, gateway } = new Client();
    gateway.hasRoom = false;
    expect([flow.mustPause(0, 0, 0), flow.mayResume(0, 0, 0)]).toEqual([true, false]);
  });

  it('stops while too many replies are unread, kept by the owner or held by a stream that is full', () => {
    const { flow, stream } = new Client();
    expect(flow.hasTooMuchUnsent(UNSENT_BYTES_PAUSE)).toBe(false);
    expect(flow.hasTooMuchUnsent(UNSENT_BYTES_PAUSE + 1)).toBe(true);
    stream.takes = false;
    flow.write(new Uint8Array(UNSENT_BYTES_PAUSE));
    expect([flow.isFull, flow.hasTooMuchUnsent(0), flow.hasTooMuchUnsent(1)]).toEqual([true, false, true]);
    stream.drain();
    expect([flow.isFull, flow.hasTooMuchUnsent(1)]).toEqual([false, false]);
  });

  it('does not wait for a stream that accepted everything, because it would never call back', () => {
    const { flow, stream } = new Client();
    stream.write = () => false;
    flow.write(new Uint8Array(2 * UNSENT_BYTES_PAUSE));
    expect([flow.isFull, flow.mustPause(0, 0, 0)]).toEqual([false, false]);
  });

  it('pauses and resumes the stream, and gives its owner a turn when something may have changed', () => {
    const client = new Client();
    const { flow, stream, time, gateway } = client;
    flow.pause();
    flow.pause();
    time.runTurn();
    expect([stream.paused, flow.isReading, client.turnCount]).toEqual([true, false, 1]);
    gateway.giveRoom();
    time.runTurn();
    expect(client.turnCount).toBe(2);
    flow.resume();
    expect([stream.paused, flow.isReading]).toEqual([false, true]);
    gateway.giveRoom();
    time.runTurn();
    expect(client.turnCount).toBe(2);
  });
});

describe('a client that does not read its replies', () => {
  it('exceeds the hard limit immediately, counting what its owner buffers', () => {
    const { flow, stream } = new Client();
    stream.takes = false;
    flow.write(new Uint8Array(6_000));
    expect([flow.checkOutput(4_000, 0), flow.checkOutput(4_001, 0)]).toEqual(['slow', 'tooMuch']);
  });

  it('is too slow after ten seconds above the soft limit in which it read nothing', () => {
    const { flow, stream, time } = new Client();
    stream.takes = false;
    flow.write(new Uint8Array(1_000));
    expect(flow.checkOutput(0, 0)).toBe('fits');
    expect([flow.checkOutput(1, 1), flow.checkOutput(1, 1)]).toEqual(['slow', 'fits']);
    time.advance(9_999);
    expect(flow.checkSlowClient(1)).toBe('slow');
    stream.drain();
    flow.write(new Uint8Array(1_001));
    time.advance(9_999);
    expect(flow.checkSlowClient(0)).toBe('slow');
    time.advance(1);
    expect(flow.checkSlowClient(0)).toBe('tooSlow');
    stream.drain();
    expect([flow.checkSlowClient(0), flow.checkOutput(1_001, 1_001)]).toEqual(['fits', 'slow']);
  });

  it('is not penalized for replies that wait for an earlier reply', () => {
    const { flow } = new Client();
    expect([flow.checkOutput(9_000, 1_000), flow.checkOutput(9_000, 1_001)]).toEqual(['fits', 'slow']);
  });
});
