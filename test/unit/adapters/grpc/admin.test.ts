/** The Admin service, used by a client that has only its proto: which control call each method maps to. */
import { afterEach, expect, it } from 'vitest';

import type { CloseListener, ControlHandler } from '../../../../src/foundation/ports/index.js';
import { GrpcClient, reflectedServices } from '../../../support/clients/grpc-client.js';
import { grpcServer, onlyControl } from '../../../support/clients/rpc-handlers.js';

let close: CloseListener | null = null;
let client: GrpcClient | null = null;

afterEach(async () => {
  client?.close();
  await new Promise<void>((resolve) => close?.(resolve));
});

async function listen(handler: ControlHandler): Promise<string> {
  const address = await new Promise<string>((resolve, reject) => {
    grpcServer().listen('127.0.0.1:0', onlyControl(handler), (error, bound, closer) => {
      close = closer;
      if (error) reject(error);
      else resolve(bound);
    });
  });
  client = new GrpcClient(address);
  return address;
}

const CALLS = [
  ['GetCluster', {}, 'cluster', {}],
  ['AdmitNode', { node: 4 }, 'manage', { action: 'admit', node: 4 }],
  ['DrainNode', { node: 4, dryRun: true }, 'manage', { action: 'drain', node: 4, dryRun: true }],
  ['UndrainNode', { node: 4 }, 'manage', { action: 'undrain', node: 4 }],
  ['RemoveNode', { node: 4 }, 'manage', { action: 'remove', node: 4 }],
  ['MigrateShard', { shard: 2, from: 1, to: 4 }, 'manage', { action: 'migrate', group: 2, from: 1, to: 4 }],
  ['SplitShard', { shard: 2, at: 9, nodes: [4] }, 'manage', { action: 'split', group: 2, at: 9, nodes: [4] }],
  ['MergeShards', { shard: 2, source: 3 }, 'manage', { action: 'merge', group: 2, source: 3 }],
  ['MoveSlots', { lastSlot: 9, to: 2 }, 'manage', { action: 'moveSlots', firstSlot: 0, lastSlot: 9, to: 2 }],
  ['Rebalance', { dryRun: true }, 'manage', { action: 'rebalance', dryRun: true }],
  ['PausePlan', { plan: 9 }, 'manage', { action: 'pause', plan: 9 }],
  ['ResumePlan', { plan: 9 }, 'manage', { action: 'resume', plan: 9 }],
  ['AbortPlan', { plan: 9 }, 'manage', { action: 'abort', plan: 9 }],
  ['Transfer', { group: 2, node: 4 }, 'transfer', { group: 2, node: 4 }],
  ['Config', { action: 'CONFIG_ACTION_LIST' }, 'config', { action: 'list' }],
  ['Upgrade', { action: 'UPGRADE_ACTION_STATUS' }, 'upgrade', { action: 'status' }],
  ['Verify', { group: 2, timeoutMs: 9 }, 'verify', { group: 2, timeoutMs: 9 }],
  ['Erase', { action: 'ERASE_ACTION_START', id: 'a' }, 'erase', { action: 'start', id: 'a' }],
  ['Checkpoint', { group: 2, timeoutMs: 9 }, 'checkpoint', { group: 2, timeoutMs: 9 }],
] as const;

it('has a call for everything that an administrator does', async () => {
  const seen: { method: string; request: unknown }[] = [];
  await listen((method, request, reply) => {
    seen.push({ method, request });
    reply({ code: 'REJECTED', message: 'not now' }, null);
  });
  for (const [name, request] of CALLS) {
    expect(await client?.admin(name, request), name).toMatchObject({
      code: 'FAILED_PRECONDITION',
      message: 'not now',
    });
  }
  expect(seen).toMatchObject(CALLS.map(([, , method, request]) => ({ method, request })));
});

it('is found by reflection', async () => {
  const address = await listen(() => undefined);
  expect(await reflectedServices(address)).toContain('quorate.v1.Admin');
});
