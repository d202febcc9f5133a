/** The states of a reply, from its request's submission until it is written (docs/design/requests.md#replies). */
import { assert } from '../../../foundation/base/index.js';

/**
 * - `none`: the reply has been written, or there is no request.
 * - `waiting`: its request is in the gateway.
 * - `early`: it is encoded, and waits for the replies before it.
 * - `toRepeat`: its result was dropped, and the request will be repeated.
 * - `delayed`: the repeated request is in the gateway, which sends it once there is room.
 * - `long`: its client is pulling it in slices.
 */
export const ReplyState = { none: 0, waiting: 1, early: 2, toRepeat: 3, delayed: 4, long: 5 } as const;
export type ReplyState = (typeof ReplyState)[keyof typeof ReplyState];

const { none, waiting, early, toRepeat, delayed, long } = ReplyState;

/** The states that may follow each state, as bits. */
const NEXT_STATES = Uint8Array.of(
  bitsOf(waiting),
  bitsOf(none, early, toRepeat, long),
  bitsOf(none, toRepeat),
  bitsOf(waiting, delayed),
  bitsOf(waiting),
  bitsOf(none, waiting, toRepeat),
);

function bitsOf(...states: ReplyState[]): number {
  return states.reduce<number>((bits, state) => bits | (1 << state), 0);
}

/** Returns `to`, after asserting that a reply may get there from `from`. */
export function transition(from: number, to: ReplyState): ReplyState {
  if ((((NEXT_STATES[from] as number) >> to) & 1) === 0) failTransition(from, to);
  return to;
}

function failTransition(from: number, to: ReplyState): never {
  const names = Object.keys(ReplyState);
  assert(false, `a reply went from the state ${names[from]} to ${names[to]}`);
}
