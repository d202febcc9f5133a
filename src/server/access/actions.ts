/**
 * The permissions for administration over gRPC and HTTP. Each is named after the equivalent Redis command. If Redis has
 * none, the name has the form `quorate|NAME`. Permissions for key operations come from the command registry.
 */
import type { Action } from '../../shard/kv/acl/index.js';

const administrative = (name: string): Action => ({ name, categories: ['admin', 'slow', 'dangerous'] });

export const ACTIONS = {
  readSettings: administrative('config|get'),
  changeSettings: administrative('config|set'),
  listClients: { name: 'client|list', categories: ['admin', 'slow', 'dangerous', 'connection'] },
  listUsers: administrative('acl|list'),
  /**
   * A user who can change users can grant themselves any other permission, so this permission also covers all other
   * access control changes.
   */
  changeAccess: administrative('acl|setuser'),
  status: administrative('quorate|status'),
  metrics: administrative('quorate|metrics'),
  events: administrative('quorate|events'),
  /** Manages nodes, replicas, leaders, plans and checkpoints. */
  manage: administrative('quorate|manage'),
  /** Recovers a shard, which may lose writes. */
  recover: administrative('quorate|recover'),
  /** Reveals, for any key, the user and address of the client that deleted it. */
  traceKey: administrative('quorate|trace'),
  /** Reads all keys and all password hashes. */
  backup: administrative('quorate|backup'),
  /** Writes any key. */
  restore: administrative('quorate|restore'),
  /** Reads nodes' logs and settings, changes log levels, profiles nodes and traces clients. */
  debug: administrative('quorate|debug'),
  upgrade: administrative('quorate|upgrade'),
} as const satisfies Record<string, Action>;
