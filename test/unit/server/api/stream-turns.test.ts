/** Every stream gets exactly one turn. The test runs the turns manually. */
import { describe, expect, it } from 'vitest';
import { StreamTurns, TURN_WORK_MS, type TurnTaker } from '../../../../src/server/api/stream-flow-control.js';
import { KvGateway } from './resp/kv-gateway.js';
import { ManualTime } from './resp/resp-harness.js';

function setUp(): {
  time: ManualTime;
  gateway: KvGateway;
  turns: StreamTurns;
  log: string[];
  stream: (name: string) => TurnTaker;
} {
  const [time, gateway, log] = [new ManualTime(), new KvGateway(), [] as string[]];
  const turns = new StreamTurns({ gateway, clock: time, timers: time, afterTurn: () => log.push('end') });
  const stream = (name: string): TurnTaker => ({ isTurnScheduled: false, turn: () => log.push(name) });
  return { time, gateway, turns, log, stream };
}

describe('turns of streams', () => {
  it('a stream that is scheduled several times gets one turn, and the first stream rotates', () => {
    const { time, turns, log, stream } = setUp();
    const streams = [stream('a'), stream('b'), stream('c')];
    for (let turn = 0; turn < 3; turn++) {
      for (const each of [...streams, ...streams]) turns.schedule(each);
      time.runTurn();
    }
    expect(log.join(' ')).toBe('a b c end b c a end c a b end');
    expect(time.runTurn()).toBe(false);
  });

  it('a stream that schedules itself in its turn gets the next one in the next turn of the event loop', () => {
    const { time, turns, log } = setUp();
    const stream: TurnTaker = {
      isTurnScheduled: false,
      turn: () => void (log.push('a'), turns.schedule(stream)),
    };
    turns.schedule(stream);
    time.runTurn();
    time.runTurn();
    expect(log).toEqual(['a', 'end', 'a', 'end']);
  });

  it('when the gateway has capacity again, paused streams get a turn, longest-waiting first', () => {
    const { time, gateway, turns, log, stream } = setUp();
    const [a, b, c] = [stream('a'), stream('b'), stream('c')];
    for (const each of [a, b, c, a]) turns.onPaused(each);
    turns.onResumed(c);
    gateway.giveRoom();
    time.runTurn();
    expect(log).toEqual(['b', 'a', 'end']);
  });

  it('work accumulates until the next turn, which is scheduled automatically', () => {
    const { time, turns } = setUp();
    turns.addWork(600_000);
    expect(turns.isWorkDone).toBe(false);
    turns.addWork(600_000);
    expect(turns.isWorkDone).toBe(true);
    time.runTurn();
    expect(turns.isWorkDone).toBe(false);
  });
});

describe('early turns', () => {
  function setUpEarly() {
    const parts = setUp();
    const jobs: (() => void)[] = [];
    Object.assign(parts.time, { afterEvent: (run: () => void) => void jobs.push(run) });
    /** Returns how many jobs ran. */
    const endEvent = (): number => jobs.splice(0).map((run) => run()).length;
    return { ...parts, endEvent };
  }

  it('streams that got results share one turn right after the event', () => {
    const { time, turns, log, stream, endEvent } = setUpEarly();
    const [a, b] = [stream('a'), stream('b')];
    for (const each of [a, b, a]) turns.scheduleAfterResult(each);
    expect(log).toEqual([]);
    expect(endEvent()).toBe(1);
    expect(log).toEqual(['a', 'b', 'end']);
    turns.scheduleAfterResult(a);
    expect(endEvent()).toBe(1);
    expect(time.runTurn()).toBe(false);
  });

  it('without `afterEvent`, they get the next turn of the event loop', () => {
    const { time, turns, log, stream } = setUp();
    turns.scheduleAfterResult(stream('a'));
    time.runTurn();
    expect(log).toEqual(['a', 'end']);
  });

  it('a result during a turn waits for the event loop, so that early turns form no endless chain', () => {
    const { time, turns, log, endEvent } = setUpEarly();
    const stream: TurnTaker = {
      isTurnScheduled: false,
      turn: () => void (log.push('a'), turns.scheduleAfterResult(stream)),
    };
    turns.scheduleAfterResult(stream);
    expect([endEvent(), endEvent()]).toEqual([1, 0]);
    time.runTurn();
    expect(log).toEqual(['a', 'end', 'a', 'end']);
  });

  it.each(['bytes', 'time'])('an early turn does not reset the budget of %s', (budget) => {
    const { time, turns, stream, endEvent } = setUpEarly();
    turns.startTiming();
    if (budget === 'time') time.advance(TURN_WORK_MS);
    turns.addStep(budget === 'bytes' ? 2_000_000 : 0);
    turns.scheduleAfterResult(stream('a'));
    expect(endEvent()).toBe(1);
    expect(turns.isWorkDone).toBe(true);
    time.runTurn();
    expect(turns.isWorkDone).toBe(false);
  });
});
