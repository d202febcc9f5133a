/** Which connections may continue to read when unfinished commands exceed the budget. */
import { expect, it } from 'vitest';

import { InputBudget, type PartialInput } from '../../../../src/foundation/base/index.js';

const MIB = 1024 * 1024;
const BYTES_MAX = 10 * MIB;

function createWorld() {
  const checks: (() => void)[] = [];
  const budget = new InputBudget(BYTES_MAX, (_ms, run) => void checks.push(run));
  return { budget, check: () => checks.splice(0).forEach((run) => run()) };
}

class Sender implements PartialInput {
  receivedBytes = 0;
  isBlockedByNode = false;
  mayRead = true;
  isRejected = false;
  private held = 0;

  constructor(private readonly budget: InputBudget) {}

  /** Returns whether the connection may continue. */
  send(bytes: number): boolean {
    this.receivedBytes += bytes;
    this.held += bytes;
    return (this.mayRead = this.budget.hold(this, this.held));
  }

  finish(): void {
    this.held = 0;
    this.budget.release(this);
  }

  resumeInput(): void {
    this.mayRead = true;
  }

  rejectInput(): void {
    this.isRejected = true;
  }
}

it('above the budget all connections wait except the one whose command began first, which may be of any size', () => {
  const { budget } = createWorld();
  const [first, second, third] = [new Sender(budget), new Sender(budget), new Sender(budget)];
  expect([first.send(4 * MIB), second.send(4 * MIB), third.send(4 * MIB)]).toEqual([true, true, false]);
  for (let i = 0; i < 50; i++) expect(first.send(MIB)).toBe(true);
  expect(second.send(1)).toBe(false);
  first.finish();
  expect([second.mayRead, third.mayRead]).toEqual([true, true]);
});

it('free budget goes first to the connections that hold the fewest bytes', () => {
  const { budget } = createWorld();
  const senders = [9 * MIB, 7 * MIB, 2 * MIB, MIB - 1].map((bytes) => {
    const sender = new Sender(budget);
    sender.send(bytes);
    return sender;
  });
  expect(senders.map(({ mayRead }) => mayRead)).toEqual([true, false, false, false]);
  senders[0]?.finish(); // one byte is free, and the second sender is now first
  expect(senders.slice(1).map(({ mayRead }) => mayRead)).toEqual([true, false, true]);
});

it('a client that sends too slowly while others wait is rejected, but one that waits for the node is not', () => {
  const { budget, check } = createWorld();
  const [silent, blocked, waiting] = [new Sender(budget), new Sender(budget), new Sender(budget)];
  silent.send(8 * MIB);
  blocked.send(MIB);
  blocked.isBlockedByNode = true;
  expect(waiting.send(2 * MIB)).toBe(false);
  check();
  expect(silent.isRejected).toBe(false); // its speed is only known from the second check on
  check();
  expect([silent.isRejected, blocked.isRejected, waiting.isRejected]).toEqual([true, false, false]);
  expect(waiting.mayRead).toBe(true);
  expect(budget.bytes).toBe(3 * MIB);
});

it('if the node itself delays the first connection, the next one may read', () => {
  const { budget, check } = createWorld();
  const [first, second] = [new Sender(budget), new Sender(budget)];
  first.send(BYTES_MAX + MIB);
  first.isBlockedByNode = true;
  expect(second.send(MIB)).toBe(true);
  first.isBlockedByNode = false;
  expect(first.send(1)).toBe(false);
  expect(second.send(MIB)).toBe(true);
  second.isBlockedByNode = true;
  check();
  expect(first.mayRead).toBe(true);
});

it('no client is rejected while there is free budget, however slow it is', () => {
  const { budget, check } = createWorld();
  const sender = new Sender(budget);
  sender.send(BYTES_MAX);
  for (let i = 0; i < 5; i++) check();
  expect(sender.isRejected).toBe(false);
});

it('an active client does not wait until all silent clients ahead of it are rejected', () => {
  const { budget, check } = createWorld();
  const silent = Array.from({ length: 40 }, () => new Sender(budget));
  for (const sender of silent) sender.send(MIB / 2);
  const honest = new Sender(budget);
  expect(honest.send(MIB / 2)).toBe(false);
  for (let i = 0; i < 2; i++) check();
  for (let i = 0; i < 20; i++) expect(honest.send(MIB)).toBe(true);
  honest.finish();
  expect(honest.isRejected).toBe(false);
});
