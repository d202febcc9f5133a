/**
 * Keeps a node's access control in sync with the cluster state: users, allow lists and audit rules. It is created
 * before the node listens or joins a cluster.
 */
import { AccessControl, auditedKeysOf, AuditTrail, firstTable, USER_TABLE } from '../../access/index.js';
import { QuorateError, type CorrelationIds } from '../../../foundation/base/index.js';
import { isRedisName } from '../../../shard/kv/index.js';
import { knowsStart, type MetaState } from '../../../cluster/meta/index.js';
import type { Clock, Instance, Network } from '../../../foundation/ports/index.js';
import {
  clusterSettingsOf,
  exposedListeners,
  LISTENERS,
  parseNetworks,
  splitAddress,
  type NodeSettings,
} from '../../../foundation/settings/index.js';
import { passwordOfFile, whyUnusable } from '../../../foundation/base/text-files/index.js';
import type { NodePorts } from '../../../foundation/ports/index.js';
import { LocalServers, type Privacy } from './local-servers.js';
import { tableOf } from './user-administration.js';

/** What the node reports to `quorate doctor`. */
export interface AccessStatus {
  readonly hasUsers: boolean;
  /** Clients don't need to log in. */
  readonly isOpen: boolean;
  readonly isRecovery: boolean;
  /** Client listeners that accept remote connections without a login. */
  readonly openListeners: readonly string[];
  /** Listeners that other machines can reach without TLS. */
  readonly plainListeners: readonly string[];
}

function adminPasswordOf(
  file: string,
  readError: Error | null,
  bytes: Uint8Array | null,
): string | QuorateError {
  const unusable = (why: string): QuorateError =>
    new QuorateError('REJECTED', `auth.adminPasswordFile: can't read ${file}: ${why}`);
  if (bytes === null) return unusable(readError === null ? 'file not found' : whyUnusable(readError));
  try {
    return passwordOfFile(bytes);
  } catch (error) {
    return unusable(whyUnusable(error));
  }
}

export class NodeAccess {
  readonly control: AccessControl;
  readonly localServers: LocalServers;
  /** The initial users if this node creates a cluster, or null for none. */
  firstUsers: Uint8Array | null = null;
  /** The newest cluster state that this node has. While the node loads, it can be newer than the node's map. */
  state: MetaState | null = null;
  /** This run of the node, once it is known. A state that includes it is newer than the node's start. */
  self: Instance | null = null;
  private readonly waiting: (() => void)[] = [];
  /** Fingerprints of what is currently applied, used to detect changes. */
  private usersKey = '';
  private listsKey = '';

  constructor(
    private readonly ports: NodePorts,
    private readonly settings: NodeSettings,
    correlationIds: CorrelationIds,
    clusterTime: Clock,
    privacy?: Privacy,
  ) {
    const options = {
      isInsecure: settings.insecure,
      isRecovery: settings.auth.recovery,
      nodePasswords: privacy?.passwords,
    };
    const audit = new AuditTrail(ports, auditedKeysOf(settings));
    this.control = new AccessControl({ ...ports, clock: clusterTime, audit, correlationIds }, options);
    ports.authenticator?.setClusterTime(clusterTime);
    this.localServers = new LocalServers(ports, settings, this.control, privacy);
  }

  /** Must be called before the node listens. `state` is null if the node isn't a cluster member. */
  start(state: MetaState | null, done: (error: Error | null) => void): void {
    const { ports, settings } = this;
    const file = settings.auth.adminPasswordFile;
    if (settings.auth.recovery)
      ports.logger.warn('auth.recovery is on: clients on this machine have unrestricted access');
    this.control.mayBeOutdated = state !== null;
    if (state !== null) {
      this.localServers.onRestart();
      return done(this.join(state));
    }
    const onlyJoins = settings.join.length > 0 && !settings.single && settings.storage === 'disk';
    if (file === '') return done(onlyJoins ? null : this.rejectionToBootstrap());
    ports.readMachineFile(file, (error, bytes) => {
      const password = adminPasswordOf(file, error, bytes);
      if (typeof password !== 'string') return done(password);
      firstTable(password, { ...ports, isRedisName }, (first) => {
        if (QuorateError.is(first)) return done(first);
        this.firstUsers = USER_TABLE.encode(first.table);
        this.control.setTable(first.table);
        this.localServers.usePassword(password, () => done(null));
      });
    });
  }

  /** Returns the reason this node must not create a cluster, or null if it may. */
  rejectionToBootstrap(): QuorateError | null {
    if (this.firstUsers !== null) return null;
    return this.rejectionWithoutUsers("put the first user's password in a file (auth.adminPasswordFile)");
  }

  /** Called before the node serves this cluster. Returns the reason the node must not serve it, or null if it may. */
  join(state: MetaState): QuorateError | null {
    this.onMap(state);
    if (state.users !== undefined) return null;
    if (this.settings.auth.adminPasswordFile !== '') {
      this.ports.logger.warn(
        'auth.adminPasswordFile has no effect because the cluster was created without it',
        {
          next: 'quorate user add',
        },
      );
    }
    return this.rejectionWithoutUsers('add users first (quorate user add)');
  }

  onMap(state: MetaState): void {
    if (state.mapVersion < (this.state?.mapVersion ?? 0)) return;
    this.state = state;
    this.applyState(state);
    this.localServers.onMap();
    if (this.control.mayBeOutdated && this.self !== null && knowsStart(state, this.self)) this.confirm();
  }

  /** Called when the node has all changes to the users that were made while it was down. */
  confirm(): void {
    this.control.mayBeOutdated = false;
    for (const run of this.waiting.splice(0)) run();
  }

  /** Calls `run` once no credential that was revoked while the node was down is accepted anymore. */
  whenConfirmed(run: () => void): void {
    if (this.control.mayBeOutdated && this.state?.users !== undefined) this.waiting.push(run);
    else run();
  }

  private applyState(state: MetaState): void {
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
      // An allow list never locks out local administrators or the cluster's nodes.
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
    // An embedded node closes when it gets the cluster secret, which isn't part of the cluster state.
    this.localServers.closeUnproven();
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

  private rejectionWithoutUsers(next: string): QuorateError | null {
    const exposed = exposedListeners(this.settings).find(({ name }) => name !== 'peer');
    if (exposed === undefined || this.settings.insecure) return null;
    return new QuorateError(
      'REJECTED',
      `${exposed.name}: ${exposed.address} is reachable from other machines, but the cluster has no users; ` +
        `${next}, listen on 127.0.0.1, or accept the risk with --insecure`,
    );
  }
}
