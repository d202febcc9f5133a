/** A logger that discards all output. */
import type { Logger } from '../../src/foundation/ports/index.js';

export const silentLogger: Logger = {
  debug: () => undefined,
  info: () => undefined,
  warn: () => undefined,
  error: () => undefined,
  child: () => silentLogger,
};
