/** A front end that decides what becomes of a reply. */
import type { ClientMemory } from '../../foundation/base/index.js';

export function repeatUnlessItFits(memory: ClientMemory, request: { isRepeat: boolean }): void {
  request.isRepeat = !memory.admits(1);
}
