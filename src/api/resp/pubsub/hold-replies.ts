/** For commands whose reply is a promise that other nodes have to know of first. */
import { EMPTY_BYTES } from '../../../base/index.js';
import type { CommandContext } from '../command-context.js';

/**
 * Holds back the replies from here on, until `done` is called. `start` returns true if there is nothing to wait for; then `done` is
 * not called.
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
