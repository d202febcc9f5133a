/** Seeds fast-check. This runs before each test file, so it also discards the settings of the worker's previous file. */
import * as fc from 'fast-check';

import { TEST_SEED } from './test-seed.js';

fc.configureGlobal({ seed: TEST_SEED });
