/** SHA-1 from `node:crypto`. */
import { createHash } from 'node:crypto';
import type { CreateSha1 } from '../ports/index.js';

export const createSha1: CreateSha1 = () => createHash('sha1');
