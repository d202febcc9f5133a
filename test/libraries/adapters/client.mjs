/** SDK clients for the tests in this directory. They use the cluster from `../cluster.ts`. */
import { afterAll, inject } from 'vitest';

import { connect } from '../../../src/roots/sdk.js';

export const { endpoints } = inject('cluster');

/** A client that is closed after the file's tests. It waits out an election on a busy machine. */
export async function connected() {
  const cache = await connect({ endpoints, deadline: '90s', breaker: false });
  afterAll(() => cache.close());
  return cache;
}

/** A client whose calls all fail. */
export async function closedClient() {
  const cache = await connect({ endpoints, lazy: true });
  await cache.close();
  return cache;
}
