/** Importing this makes the process overwrite every buffer that goes back to the pool, so that a later use shows. */
import { BUFFERS, RESULT_BUFFERS } from '../../src/foundation/base/index.js';

BUFFERS.check();
RESULT_BUFFERS.check();
