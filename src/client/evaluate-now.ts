/**
 * Runs `work` at once, because it reads bytes that are only lent. The returned function delivers its result, or throws
 * its error.
 */
export function evaluateNow<T>(work: () => T): () => T {
  try {
    const result = work();
    return () => result;
  } catch (error) {
    return () => {
      throw error;
    };
  }
}
