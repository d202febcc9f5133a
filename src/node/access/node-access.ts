/**
 * Keeps what a node enforces up to date with the cluster's state: users, allow lists, and the rules of the audit trail. It exists
 * before the node listens, and before it is a member.
 */
import { AccessControl, AuditTrail, firstTable, USER_TABLE } from '../../access/index.js';
import { decodeUtf8, QuorateError, type CorrelationIds } from '../../base/index.js';
import { isRedisName } from '../../kv/index.js';
import type { MetaState } from '../../meta/index.js';
import type { Network } from '../../ports/index.js';
import {
  clusterSettingsOf,
  exposedListeners,
  LISTENERS,
  parseNetworks,
  splitAddress,
  type NodeSettings,
} from '../../settings/index.js';
import type { NodePorts } from '../api.js';
import { tableOf } from './user-administration.js';

/** What `quorate doctor` is told. */
export interface AccessStatus {
  readonly hasUsers: boolean;
  /** Clients need no login. */
  readonly isOpen: boolean;
  readonly isRecovery: boolean;
  /** Listeners for clients at which other machines need no login. */
  readonly openListeners: readonly string[];
  /** Listeners that other machines can reach without TLS. */
  readonly plainListeners: readonly string[];
}

export class NodeAccess {
  readonly control: AccessControl;
  /** The users of a cluster that this node founds; null: it has none. */
  firstUsers: Uint8Array | null = null;
  /** Each stands for what is in force, to notice a change. */
  private usersKey = '';
  private listsKey = '';

  constructor(
    private readonly ports: NodePorts,
    private readonly settings: NodeSettings,
    correlationIds: CorrelationIds,
  ) {
    const options = { isInsecure: settings.insecure, isRecovery: settings.auth.recovery };
    this.control = new AccessControl({ ...ports, audit: new AuditTrail(ports), correlationIds }, options);
  }

  /** To be called before the node listens. `state`: null if the node belongs to no cluster. */
  start(state: MetaState | null, done: (error: Error | null) => void): void {
    const { ports, settings } = this;
    const file = settings.auth.adminPasswordFile;
    if (settings.auth.recovery) ports.logger.warn('auth.recovery: clients on this machine may do everything');
    if (state !== null) return done(this.join(state));
    const onlyJoins = settings.join.length > 0 && !settings.single && settings.storage === 'disk';
    if (file === '') return done(onlyJoins ? null : this.refusalToFound());
    ports.readMachineFile(file, (error, bytes) => {
      const password = bytes === null ? '' : decodeUtf8(bytes).replace(/\r?\n$/, '');
      const problem = error?.message ?? (bytes === null ? `there is no file ${file}` : `${file} is empty`);
      if (password === '') return done(new QuorateError('REFUSED', `auth.adminPasswordFile: ${problem}`));
      firstTable(password, { ...ports, isRedisName }, (first) => {
        if (QuorateError.is(first)) return done(first);
        this.firstUsers = USER_TABLE.encode(first.table);
        this.control.setTable(first.table);
        done(null);
      });
    });
  }

  /** Why this node must not found a cluster; null if it may. */
  refusalToFound(): QuorateError | null {
    if (this.firstUsers !== null) return null;
    return this.refusalWithoutUsers('give the password of the first user in a file (auth.adminPasswordFile)');
  }

  /** The node is about to serve this cluster. Returns why it must not. */
  join(state: MetaState): QuorateError | null {
    this.onMap(state);
    if (state.users !== undefined) return null;
    if (this.settings.auth.adminPasswordFile !== '') {
      this.ports.logger.warn('auth.adminPasswordFile has no effect: the cluster was founded without it', {
        next: 'quorate user add',
      });
    }
    return this.refusalWithoutUsers('add users first (quorate user add)');
  }

  onMap(state: MetaState): void {
    const { allowed, auditRules } = clusterSettingsOf(state);
    const usersKey = JSON.stringify([state.users?.version, auditRules]);
    if (usersKey !== this.usersKey) {
      this.usersKey = usersKey;
      this.control.audit.setRules(auditRules);
      this.control.setTable(tableOf(state));
    }
    const hosts = state.nodes
      .filter((node) => node.state !== 'removed')
      .map((node) => splitAddress(node.addresses.peer).host);
    const listsKey = JSON.stringify([allowed, hosts]);
    if (listsKey === this.listsKey || this.settings.auth.recovery) return;
    this.listsKey = listsKey;
    for (const listener of LISTENERS) {
      // No list shuts out an administrator on this machine, or the nodes.
      const always = ['127.0.0.1', '::1', ...(listener === 'peer' || listener === 'grpc' ? hosts : [])];
      const named = allowed[listener];
      this.ports.allowLists.set(
        listener,
        named && [...named, ...always.flatMap((host): Network[] => parseNetworks(host) ?? [])],
      );
    }
  }

  poll(nowMs: number): void {
    this.control.poll(nowMs);
  }

  status(): AccessStatus {
    const { control, settings } = this;
    const exposed = exposedListeners(settings);
    const takesAll = control.isOpen && settings.insecure;
    return {
      hasUsers: control.table.users.length > 0,
      isOpen: control.isOpen,
      isRecovery: settings.auth.recovery,
      openListeners: exposed.filter(({ name }) => takesAll && name !== 'peer').map(({ name }) => name),
      plainListeners: exposed.filter(({ isEncrypted }) => !isEncrypted).map(({ name }) => name),
    };
  }

  private refusalWithoutUsers(next: string): QuorateError | null {
    const exposed = exposedListeners(this.settings).find(({ name }) => name !== 'peer');
    if (exposed === undefined || this.settings.insecure) return null;
    return new QuorateError(
      'REFUSED',
      `${exposed.name}: ${exposed.address} can be reached from other machines, and the cluster has no users; ` +
        `${next}, listen on 127.0.0.1, or accept that with --insecure`,
    );
  }
}
