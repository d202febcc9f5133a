/** Runs both sides of the handshake between nodes in memory. */
import type { Handshake, Outcome, Send } from '../../src/adapters/node-auth/handshake.js';
import { EMPTY_BYTES, encodeUtf8 } from '../../src/foundation/base/index.js';
import { encodeTokenId, type JoinToken } from '../../src/replication/codec/index.js';

export type Side = (send: Send) => Handshake;

export interface Shaken {
  /** Null if that side is still waiting for bytes. */
  readonly dialer: Outcome | null;
  readonly listener: Outcome | null;
  /** The messages that were sent. The sides alternate, starting with the dialer. */
  readonly messages: readonly Uint8Array[];
}

/** `alter` may replace a message in transit. */
export function shakeHands(
  dialer: Side,
  listener: Side,
  alter: (message: Uint8Array, number: number) => Uint8Array = (message) => message,
): Shaken {
  const messages: Uint8Array[] = [];
  const start = (side: Side) => {
    const handshake = side((bytes) => void messages.push(bytes));
    return { handshake, step: handshake.next(EMPTY_BYTES) };
  };
  const [first, second] = [start(dialer), start(listener)];
  for (const [number, sent] of messages.entries()) {
    const [to, message] = [number % 2 === 0 ? second : first, alter(sent, number)];
    if (to.step.value === message.length) to.step = to.handshake.next(message);
  }
  const outcomeOf = ({ step }: typeof first): Outcome | null => (step.done === true ? step.value : null);
  return { dialer: outcomeOf(first), listener: outcomeOf(second), messages };
}

/** A token like those from `quorate join-token --new-cluster`, but determined by `letter`. */
export function foundingToken(letter: string, expiresMs: number): JoinToken {
  return {
    id: encodeTokenId(null, expiresMs, encodeUtf8(letter.repeat(8))),
    key: encodeUtf8(letter.repeat(32)),
  };
}
