/** A round of polls is divided into slices. */
import { expect, it } from 'vitest';
import { pollServices } from '../../../../src/server/node/service-polls.js';

/** Polls three services that each take `tookMs`. `next` fires the timer, and returns the services that were polled. */
function polling(tookMs: number) {
  const state = { nowMs: 0, isStopped: false, isIdle: false };
  const polled: string[] = [];
  const due: (() => void)[] = [];
  const poll = (name: string): void => {
    polled.push(name);
    state.nowMs += tookMs;
  };
  const services = ['a', 'b', 'c'].map((name) => ({ poll: () => poll(name) }));
  const timers = { after: (_: number, run: () => void) => due.push(run) };
  pollServices(
    services,
    { clock: { monoMs: () => state.nowMs }, timers } as never,
    () => state.isStopped,
    () => state.isIdle,
  );
  expect(polled.splice(0)).toEqual(['a', 'b', 'c']);
  const next = (): string => {
    due.shift()?.();
    return polled.splice(0).join('');
  };
  return { state, due, next };
}

it('pauses only when a slice has used its time, and keeps the order', () => {
  expect(polling(0).next()).toBe('abc');
  const { next } = polling(0.06);
  expect([next(), next(), next()]).toEqual(['ab', 'c', 'ab']);
});

it('finishes a round at once on a busy event loop', () => {
  const { state, next } = polling(1);
  expect(next()).toBe('a');
  state.nowMs += 100;
  expect(next()).toBe('bc');
});

it("doesn't pause on an idle node", () => {
  const { state, next } = polling(1);
  state.isIdle = true;
  expect(next()).toBe('abc');
});

it('polls no service after the node has stopped during a pause', () => {
  const { state, due, next } = polling(1);
  next();
  state.isStopped = true;
  expect([next(), due]).toEqual(['', []]);
});
