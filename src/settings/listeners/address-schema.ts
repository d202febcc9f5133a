/** Addresses among settings: HOST:PORT, where port 0 asks for a free one. */
import * as z from 'zod';

import { hasValidPort, HOST_PORT } from '../../base/index.js';

export const addressSchema = z
  .string()
  .regex(HOST_PORT, 'expected HOST:PORT, for example 127.0.0.1:7600')
  .refine(hasValidPort, 'expected a port from 0 to 65535');
