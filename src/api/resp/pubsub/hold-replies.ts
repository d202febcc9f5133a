/** A helper for commands whose reply gives a guarantee that other nodes must acknowledge first. */
import { EMPTY_BYTES } from '../../../base/index.js';
import type { CommandContext } from '../command-context.js';

/**
 * Holds back all further replies until `done` is called. `start` returns true if there is nothing to wait for, in which
 * case it doesn't call `done`.
 */
export function holdReplies(c: CommandContext, start: (done: () => void) => boolean): void {
  let isOver = false;
  let release = (): void => undefined;
  const done = (): void => {
    isOver = true;
    release();
  };
  if (start(done)) return;
  c.replyLater((answer) => {
    release = () => answer(EMPTY_BYTES);
    if (isOver) release();
  });
}
