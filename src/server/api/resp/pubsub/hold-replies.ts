/** A helper for commands such as SUBSCRIBE, which may reply only after other nodes have acknowledged a request. */
import { EMPTY_BYTES } from '../../../../foundation/base/index.js';
import type { CommandContext } from '../command-context.js';

/**
 * Calls `start` with a `done` callback, and holds back all further replies until that callback is called. If there is
 * nothing to wait for, `start` returns true instead of calling `done`.
 */
export function holdReplies(c: CommandContext, start: (done: () => void) => boolean): void {
  let isOver = false;
  let release = (): void => undefined;
  const done = (): void => {
    isOver = true;
    release();
  };
  if (start(done)) return;
  c.replyLater((reply) => {
    release = () => reply(EMPTY_BYTES);
    if (isOver) release();
  });
}
