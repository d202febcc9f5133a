/**
 * What clients do by gRPC and HTTP, in the terms of rules: as the Redis command that does the same, or else as a subcommand of
 * `quorate`.
 */
import type { Act } from '../kv/acl/index.js';

const administrative = (name: string): Act => ({ name, categories: ['admin', 'slow', 'dangerous'] });

export const ACTS = {
  get: { name: 'get', categories: ['read', 'string', 'fast'] },
  set: { name: 'set', categories: ['write', 'string', 'slow'] },
  delete: { name: 'del', categories: ['keyspace', 'write', 'slow'] },
  increment: { name: 'incrby', categories: ['write', 'string', 'fast'] },
  touch: { name: 'pexpire', categories: ['keyspace', 'write', 'fast'] },
  persist: { name: 'persist', categories: ['keyspace', 'write', 'fast'] },
  scan: { name: 'scan', categories: ['keyspace', 'read', 'slow'] },
  clear: { name: 'flushdb', categories: ['keyspace', 'write', 'slow', 'dangerous'] },
  select: { name: 'select', categories: ['fast', 'connection'] },

  readSettings: administrative('config|get'),
  changeSettings: administrative('config|set'),
  listClients: { name: 'client|list', categories: ['admin', 'slow', 'dangerous', 'connection'] },
  listUsers: administrative('acl|list'),
  /** A user who may change users can get every other right. So this also stands for all that decides who gets in. */
  changeAccess: administrative('acl|setuser'),
  status: administrative('quorate|status'),
  metrics: administrative('quorate|metrics'),
  events: administrative('quorate|events'),
  /** Nodes, replicas, leaders, plans and checkpoints. */
  manage: administrative('quorate|manage'),
  /** Recovery of a shard, which may lose writes. */
  recover: administrative('quorate|recover'),
  /** Tells who asked to delete any key: users and their addresses. */
  traceKey: administrative('quorate|trace'),
  /** Reads all keys, and the hashes of all passwords. */
  backup: administrative('quorate|backup'),
  /** Writes any key. */
  restore: administrative('quorate|restore'),
  /** Reads logs and settings of nodes, changes what they log, profiles them, and traces clients. */
  debug: administrative('quorate|debug'),
  upgrade: administrative('quorate|upgrade'),
} as const satisfies Record<string, Act>;
