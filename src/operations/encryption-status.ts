/** Describes the nodes' encryption at rest, for `quorate status`, `quorate node show` and `quorate doctor`. */
import { numbered, type EncryptionStatus, type NodeId } from '../foundation/base/index.js';
import type { StatusResponse } from '../foundation/ports/index.js';
import { parseStatus } from './node-status.js';
import { count } from './text.js';

export type NodeEncryption = { readonly node: NodeId } & (EncryptionStatus | { readonly state: 'unknown' });

/** `status` is null if the node didn't reply. */
export function encryptionOf(node: NodeId, status: StatusResponse | null): NodeEncryption {
  const reported = status?.nodeId === node ? (parseStatus(status)['encryption'] as EncryptionStatus) : null;
  return { node, ...(reported ?? { state: 'unknown' }) };
}

export function hasKey(encryption: NodeEncryption): boolean {
  return 'keyId' in encryption;
}

export function describeEncryption(encryption: NodeEncryption): string {
  if (encryption.state === 'unknown') return 'unknown (no reply)';
  if (encryption.state === 'off') return 'off';
  const key = `master key ${encryption.keyId}`;
  if (encryption.state === 'on') return `on, ${key}`;
  const { state, left } = encryption;
  const files = left
    ? `${count(left.logGenerations, 'log generation')} and ${count(left.checkpoints, 'checkpoint')}`
    : 'some files';
  return `${key}, but ${files} ${state === 'encrypting' ? 'are not encrypted yet' : 'still have an old key'}`;
}

/** One line for each set of nodes in the same state. There are no lines if no node has a key. */
export function describeClusterEncryption(nodes: readonly NodeEncryption[]): string[] {
  if (!nodes.some(hasKey)) return [];
  const texts = [...new Set(nodes.map(describeEncryption))];
  return texts.map((text) => {
    const ids = nodes.filter((each) => describeEncryption(each) === text).map(({ node }) => node);
    return `encryption at rest${texts.length > 1 ? `, ${numbered('node', ids)}` : ''}: ${text}`;
  });
}
