/**
 * Decides which servers on this machine may connect to a node on loopback without the cluster secret, a join token or a
 * certificate (docs/design/security.md#open-nodes). A node has access to everything, so that is allowed only while
 * any local client could create a join token anyway.
 */
import { ADMIN_USER, type AccessControl } from '../../access/index.js';
import { encodeUtf8, type MonoMs } from '../../../foundation/base/index.js';
import type { LocalPolicy, NodePorts } from '../../../foundation/ports/index.js';
import { isLocalNode, type NodeSettings } from '../../../foundation/settings/index.js';

/** Servers that have never met must derive the same key, so the salt is fixed. */
const PASSWORD_SALT = 'quorate join';
const PASSWORD_COST = 15;
/**
 * How long a new member accepts the admin password from other servers, which is the default lifetime of a join token.
 * It is limited because the peer port doesn't throttle guesses. In memory, every restart is a join, so there is no limit.
 */
const PASSWORD_VALID_MS = 3_600_000;

/** How an embedded node keeps out the machine's other programs. */
export interface Privacy {
  /** The passwords that users without one need at this node. */
  readonly passwords: () => readonly string[];
  /** The node may be joining servers that have no token, so it is open to servers until it has the cluster secret. */
  readonly joinsServers: boolean;
}

export class LocalServers implements LocalPolicy {
  /** The node has restarted, and hasn't asked yet whether logins were turned on while it was down. */
  isCatchingUp = false;
  private wasMember = false;
  #passwordKey: Uint8Array | null = null;
  /** The admin's credentials when this node became a member, and when that was. */
  private first: { readonly credentials: string; readonly atMs: MonoMs } | null = null;

  constructor(
    private readonly ports: Pick<NodePorts, 'authenticator' | 'clock' | 'passwords'>,
    private readonly settings: NodeSettings,
    private readonly control: AccessControl,
    private readonly privacy: Privacy | undefined,
  ) {
    ports.authenticator?.setLocalPolicy(this);
  }

  /** Whether the policy has any effect on this node. */
  get applies(): boolean {
    return this.ports.authenticator !== null && isLocalNode(this.settings);
  }

  onRestart(): void {
    this.wasMember = this.isCatchingUp = true;
  }

  /** Lets servers that are started with the same admin password create a cluster without a token. */
  usePassword(password: string, done: () => void): void {
    if (!this.applies) return done();
    const { passwords } = this.ports;
    passwords.scrypt(passwords.sha256(encodeUtf8(password)), PASSWORD_SALT, PASSWORD_COST, (hash) => {
      this.#passwordKey = Uint8Array.fromHex(hash);
      done();
    });
  }

  /** Called whenever a member has applied a cluster state. */
  onMap(): void {
    const user = this.control.principal(ADMIN_USER)?.user;
    const credentials = JSON.stringify([user?.isEnabled, user?.passwordHashes, user?.roles]);
    this.first ??= { credentials, atMs: this.ports.clock.monoMs() };
    if (credentials !== this.first.credentials) this.#passwordKey = null;
    this.closeUnproven();
  }

  closeUnproven(): void {
    if (!this.isOpen()) this.ports.authenticator?.closeUnproven();
  }

  isOpen(): boolean {
    const { privacy, control } = this;
    if (privacy === undefined) return control.isOpenToAdministrators && !this.isCatchingUp;
    return (
      privacy.joinsServers &&
      !this.wasMember &&
      control.hasOpenDefaultUser &&
      this.ports.authenticator?.nodePassword() === null
    );
  }

  passwordKey(): Uint8Array | null {
    const memberMs = this.first === null ? 0 : this.ports.clock.monoMs() - this.first.atMs;
    return memberMs < PASSWORD_VALID_MS || this.settings.storage === 'memory' ? this.#passwordKey : null;
  }
}
