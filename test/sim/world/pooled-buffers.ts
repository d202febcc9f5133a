/** Importing this puts even the simulator's short commands and replies into pooled buffers, which are then checked. */
import { BUFFERS } from '../../../src/foundation/base/index.js';

BUFFERS.check({ pooledBytesMin: 24 });
