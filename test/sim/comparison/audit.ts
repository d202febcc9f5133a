/** The checks at the end of a run. They compare what a side's clients were told with what the cluster has. */
import assert from 'node:assert/strict';

import { sendForReplies, show } from '../clients/resp-call.js';
import type { Side } from './connection.js';
import type { Call } from './rules.js';
import { COUNTER } from './workload.js';

function read({ world, database }: Side, keys: readonly string[]): Map<string, string> {
  const commands = [['SELECT', String(database)], ...keys.map((key) => ['GET', key])];
  // A node that has restarted may be getting its leadership back.
  world.until('led', 1000, () =>
    world.cluster.leaders(0).length > 0 ? null : 'the meta group has no leader',
  );
  const replies = sendForReplies(world, world.leaderOf(0), commands)().slice(1);
  return new Map(replies.map((reply, i) => [keys[i] as string, show(reply).replace('(nil)', '')]));
}

/** A write ran once if it was acknowledged, never if it failed, and otherwise at most once. */
function checkTimes({ name }: Side, { step, outcome, reply }: Call, what: string, times: number): void {
  const isRight = outcome === 'unknown' ? times <= 1 : times === Number(outcome === 'ran');
  assert.ok(isRight, `${name}: ${step.command} got "${reply}", and ${what} ${times} times`);
}

export function checkJournals(side: Side): void {
  const journals = read(side, [...new Set(side.calls.flatMap(({ step }) => step.entry?.journals ?? []))]);
  const numbersIn = (key: string): number[] => (journals.get(key) ?? '').split(',').slice(0, -1).map(Number);
  for (const [key, text] of journals) {
    const isInOrder = numbersIn(key).every((number, i, all) => number > (all[i - 1] ?? 0));
    assert.ok(isInOrder, `${side.name}: the writes to ${key} ran in the order ${text}`);
  }
  for (const call of side.calls) {
    const { number, journals: keys = [] } = call.step.entry ?? {};
    const times = keys.map((key) => numbersIn(key).filter((each) => each === number).length);
    assert.ok(new Set(times).size <= 1, `${side.name}: the transaction ${number} on ${keys.join()} is torn`);
    if (times[0] !== undefined) checkTimes(side, call, `${keys[0]} has ${number}`, times[0]);
  }
}

export function checkCounter(side: Side): void {
  const calls = side.calls.filter(({ step, outcome }) => step.keys.includes(COUNTER) && outcome !== 'failed');
  const counts = calls.flatMap(({ reply }) => /^\[?(\d+)/.exec(reply)?.[1] ?? []).map(Number);
  const total = Number(read(side, [COUNTER]).get(COUNTER));
  assert.equal(new Set(counts).size, counts.length, `${side.name}: two increments got the same count`);
  assert.ok(
    Math.max(0, ...counts) <= total && total <= calls.length,
    `${side.name}: the counter is ${total} after ${counts.length} to ${calls.length} increments`,
  );
}

/** Checks the jobs that were pushed from `sinceMs` on. The workers must have had time to empty the queues. */
export function checkJobs(side: Side, sinceMs: number): void {
  const popped = side.calls.flatMap(({ reply }) => /job:[\w:]+/.exec(reply)?.[0] ?? []);
  for (const call of side.calls) {
    const { job } = call.step;
    if (job !== undefined && call.sentMs >= sinceMs)
      checkTimes(side, call, 'it was popped', popped.filter((each) => each === job).length);
  }
}

/** A subscriber gets no message twice, and misses none unless it is closed. */
export function checkMessages(side: Side): void {
  const calls = side.calls.filter(({ step }) => step.message !== undefined);
  for (const { messages, subscribedMs, isClosed } of side.connections) {
    if (subscribedMs === Infinity) continue;
    for (const call of calls) {
      const times = messages.filter((message) => message === call.step.message).length;
      const mayMiss = call.outcome === 'ran' && (isClosed || call.sentMs <= subscribedMs);
      checkTimes(side, mayMiss ? { ...call, outcome: 'unknown' } : call, 'it arrived', times);
    }
  }
}
