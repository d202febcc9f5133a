/** Frees each test file's tables, which would otherwise slow down garbage collection for the worker's later files. */
import { afterAll } from 'vitest';

import { freeAllTables } from '../table-memory.js';

afterAll(freeAllTables);
