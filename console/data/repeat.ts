/** Keeps data that the event stream doesn't carry up to date, by reading it again and again. */
import { useEffect } from 'preact/hooks';

import { ApiError } from './api.js';

/**
 * Runs `work` now, and `pauseMs` after each run while the tab is visible. It starts over if one of `inputs` changes, and
 * `isWanted` then returns false in the earlier run. `work` reports its own failures. If it rejects because it was
 * denied, it isn't repeated, which would flood the audit trail.
 */
export function useRepeated(
  work: (isWanted: () => boolean) => Promise<void>,
  pauseMs: number,
  inputs: readonly unknown[],
): void {
  useEffect(() => {
    let isWanted = true;
    let timer: ReturnType<typeof setTimeout> | undefined;
    const round = async (isFirst: boolean): Promise<void> => {
      try {
        if (isFirst || !document.hidden) await work(() => isWanted);
      } catch (error) {
        if (error instanceof ApiError && error.code === 'PERMISSION_DENIED') return;
      }
      if (isWanted) timer = setTimeout(() => void round(false), pauseMs);
    };
    void round(true);
    return () => {
      isWanted = false;
      clearTimeout(timer);
    };
  }, inputs);
}
