/** Builds cluster states for the meta group, coordinator, node and gateway tests. */
import {
  appendCommand,
  beginEntry,
  ByteWriter,
  finishEntry,
  KNOWN_VERSIONS,
  DEFAULT_WEIGHT,
} from '../../../src/foundation/base/index.js';
import { planGenesis } from '../../../src/cluster/coordinator/index.js';
import { encodeRegister, type MetaState } from '../../../src/cluster/meta/index.js';
import type { NodeAddresses } from '../../../src/foundation/base/index.js';
import type { Instance } from '../../../src/foundation/ports/index.js';

export function makeAddresses(i: number, host = '127.0.0.1'): NodeAddresses {
  return {
    grpc: `${host}:${7600 + i}`,
    peer: `${host}:${7650 + i}`,
    resp: `${host}:${7379 + i}`,
    respMoved: `${host}:${7479 + i}`,
    respSentinel: `${host}:${7529 + i}`,
    http: `${host}:${7700 + i}`,
  };
}

export function makeInstance(i: number, instanceId = `instance-${i}`): Instance {
  const profile = { weight: DEFAULT_WEIGHT, labels: [], bootNumber: 1, nonce: `nonce-${i}` };
  return { instanceId, addresses: makeAddresses(i), versions: KNOWN_VERSIONS, profile };
}

/** The command that registers an instance's start, using the addresses from `makeAddresses(i)`. */
export function makeRegistration(instanceId: string, i: number, versions = KNOWN_VERSIONS): Uint8Array {
  const { profile } = makeInstance(i);
  const nonce = instanceId.replace('instance', 'nonce');
  return encodeRegister({
    instanceId,
    addresses: makeAddresses(i),
    versions,
    profile: { ...profile, nonce },
  });
}

export function makeState(
  nodes: number,
  shards = 4,
  replicas = 3,
  clusterId = 'cluster-a',
  versions = KNOWN_VERSIONS,
): MetaState {
  const instances = Array.from({ length: nodes }, (_, i) => ({ ...makeInstance(i + 1), versions }));
  return planGenesis({ clusterId, instances, shards, replicas });
}

export function makeMetaEntry(commands: readonly Uint8Array[], stampMs = 1000): Uint8Array {
  const w = new ByteWriter();
  beginEntry(w);
  for (const command of commands) appendCommand(w, command, 0, command.length);
  finishEntry(w, stampMs, commands.length);
  return w.take();
}
