/**
 * The handshake that starts a connection between two nodes. The dialer sends a hello with its identity and the node
 * that it expects to reach. The listener replies with a welcome, which identifies the listener and accepts or rejects
 * the connection. `HandshakeGuard` makes that decision.
 *
 *   hello    u32 magic | u8 versionMin | u8 versionMax | u8 version | u8 channel | string16 clusterId | u32 nodeId
 *            | u64 bootNumber | string16 nonce | u32 wanted node
 *   welcome  u32 magic | u8 verdict (0 accepted) | u8 versionMin | u8 versionMax | u8 version | string16 text
 *            | string16 clusterId | u32 nodeId | u64 bootNumber | string16 nonce
 *
 * The versions are cluster versions (foundation/base/cluster-version.ts). Each side sends its active version, and the
 * range that its build supports.
 */
import {
  ByteReader,
  describeVersions,
  KNOWN_VERSIONS,
  knowsVersion,
  type ByteWriter,
  type NodeId,
  type VersionRange,
} from '../../../foundation/base/index.js';
import {
  PEER_CHANNELS,
  type PeerChannel,
  type PeerIdentity,
  type PeerStart,
} from '../../../foundation/ports/index.js';
import { asMalformed, expectEnd, MalformedFrame, putId, putSafe, resetWriter } from '../malformed.js';

/** "QRTP". */
const MAGIC = 0x51525450;
/** A hello or welcome is short, so anything longer is garbage or another protocol. */
export const HANDSHAKE_BYTES_MAX = 4096;
/** The length limit for cluster ids and nonces, enforced by both the encoder and the decoder. */
const NAME_CHARACTERS_MAX = 256;
export interface Hello {
  readonly versions: VersionRange;
  /** The dialer's active cluster version. */
  readonly version: number;
  readonly channel: PeerChannel;
  readonly identity: PeerIdentity;
  /** The node that the dialer expects at this address. */
  readonly wanted: NodeId;
}

/** The reasons for rejecting a connection. Their numbers are sent on the wire, and must never be reused. */
const REJECTIONS = {
  UNSUPPORTED_VERSION: 1,
  WRONG_CLUSTER: 2,
  WRONG_NODE: 3,
  OLD_DATA_DIRECTORY: 4,
  UNAVAILABLE: 5,
  NODE_REMOVED: 6,
} as const;
export type HandshakeRejection = keyof typeof REJECTIONS;

export interface Welcome {
  /** Why the listener rejected the connection, or null if it accepted. */
  readonly rejected: HandshakeRejection | null;
  readonly text: string;
  readonly versions: VersionRange;
  /** The listener's active cluster version, which is sent even with a rejection. */
  readonly version: number;
  readonly identity: PeerIdentity;
}

export function encodeHello(w: ByteWriter, hello: Hello): Uint8Array {
  resetWriter(w);
  w.u32(MAGIC);
  w.u8(hello.versions.min);
  w.u8(hello.versions.max);
  w.u8(hello.version);
  w.u8(PEER_CHANNELS.indexOf(hello.channel));
  putIdentity(w, hello.identity);
  putId(w, hello.wanted);
  return w.view();
}

/** Throws `MalformedFrame`. */
export function decodeHello(bytes: Uint8Array): Hello {
  const reader = new ByteReader(bytes);
  try {
    expectMagic(reader);
    const versions = { min: reader.u8(), max: reader.u8() };
    const version = reader.u8();
    const channelNumber = reader.u8();
    const channel = PEER_CHANNELS[channelNumber];
    if (channel === undefined) throw new MalformedFrame(`hello: unknown channel ${channelNumber}`);
    const identity = readIdentity(reader);
    const wanted = reader.u32();
    expectEnd(reader, 'hello');
    return { versions, version, channel, identity, wanted };
  } catch (error) {
    throw asMalformed(error, 'hello');
  }
}

export function encodeWelcome(w: ByteWriter, welcome: Welcome): Uint8Array {
  resetWriter(w);
  w.u32(MAGIC);
  w.u8(welcome.rejected === null ? 0 : REJECTIONS[welcome.rejected]);
  w.u8(welcome.versions.min);
  w.u8(welcome.versions.max);
  w.u8(welcome.version);
  w.string16(welcome.text);
  putIdentity(w, welcome.identity);
  return w.view();
}

/** Throws `MalformedFrame`. */
export function decodeWelcome(bytes: Uint8Array): Welcome {
  const reader = new ByteReader(bytes);
  try {
    expectMagic(reader);
    const rejected = rejectionOf(reader.u8());
    const versions = { min: reader.u8(), max: reader.u8() };
    const version = reader.u8();
    const text = reader.string16();
    const identity = readIdentity(reader);
    expectEnd(reader, 'welcome');
    return { rejected, text, versions, version, identity };
  } catch (error) {
    throw asMalformed(error, 'welcome');
  }
}

function expectMagic(reader: ByteReader): void {
  const magic = reader.u32();
  if (magic !== MAGIC) throw new MalformedFrame(`handshake: unexpected magic number ${magic.toString(16)}`);
}

function putIdentity(w: ByteWriter, identity: PeerIdentity): void {
  putName(w, identity.clusterId);
  putId(w, identity.nodeId);
  putSafe(w, identity.bootNumber);
  putName(w, identity.nonce);
}

function readIdentity(reader: ByteReader): PeerIdentity {
  const clusterId = readName(reader);
  const nodeId = reader.u32();
  const bootNumber = reader.u64();
  return { clusterId, nodeId, bootNumber, nonce: readName(reader) };
}

function putName(w: ByteWriter, name: string): void {
  if (name.length > NAME_CHARACTERS_MAX) throw new RangeError(`name is too long (${name.length} characters)`);
  w.string16(name);
}

function readName(reader: ByteReader): string {
  const name = reader.string16();
  if (name.length > NAME_CHARACTERS_MAX) throw new MalformedFrame('handshake: name too long');
  return name;
}

function rejectionOf(number: number): HandshakeRejection | null {
  if (number === 0) return null;
  for (const reason of Object.keys(REJECTIONS) as HandshakeRejection[]) {
    if (REJECTIONS[reason] === number) return reason;
  }
  throw new MalformedFrame(`welcome: unknown verdict ${number}`);
}

// ---- handshake guard --------------------------------------------------------------------------------------------
//
// Decides whether to accept a peer's handshake. Both the real and the simulated network use it.
//
// A node rejects a peer if either side's build doesn't support the other side's active cluster version.
//
// Every time a node starts, it gets a higher boot number and a new nonce. A lower boot number than before, or the same
// number with a different nonce, means that the data directory was copied or restored. Such a node may have forgotten
// votes and acknowledgments, so it is rejected.
//
// If a running peer's directory is copied, the copy starts with the next boot number, just like a restart.
// After a real restart, however, the old process has exited and its connections are closed. So if the old process is
// still connected to this node, the new process has to wait until the meta group decides which of the two continues.

/**
 * The maximum number of connected nodes that the meta group hasn't registered yet. Such nodes are still joining. Any
 * further ones have to wait.
 */
const UNREGISTERED_MAX = 256;

export type Verdict =
  /**
   * `isNewStart` means that the node has restarted since it was last seen. Connections to its earlier process must be
   * closed.
   */
  | { readonly kind: 'accepted'; readonly isNewStart: boolean }
  | { readonly kind: 'rejected'; readonly reason: HandshakeRejection; readonly text: string };

/**
 * Verifies the identity that a peer claims. A "start" is one run of a node, identified by its boot number and nonce.
 * The guard remembers each node's latest start, regardless of which side dialed, as well as the start that the meta
 * group has registered. The registered start breaks ties between two starts with the same boot number.
 */
export class HandshakeGuard {
  /**
   * The latest start seen for each node. This map has at most `UNREGISTERED_MAX` more entries than `registeredStarts`.
   */
  private readonly latestStarts = new Map<NodeId, PeerStart>();
  /** The start that the meta group has registered for each node. */
  private readonly registeredStarts = new Map<NodeId, PeerStart | 'removed'>();

  constructor(
    readonly self: PeerIdentity,
    private readonly known: VersionRange = KNOWN_VERSIONS,
    private inForce: number = known.min,
    /** Whether the node's latest known start has a live connection to this node. */
    private readonly isConnected: (node: NodeId) => boolean = () => false,
  ) {}

  /** Raises the active cluster version. */
  raise(version: number): void {
    this.inForce = Math.max(this.inForce, version);
  }

  /**
   * Sets the start that the meta group has registered for a node. Returns true if that invalidates the latest start
   * seen here.
   */
  setRegisteredStart(node: NodeId, start: PeerStart | 'removed'): boolean {
    this.registeredStarts.set(node, start);
    const latest = this.latestStarts.get(node);
    if (latest === undefined || (start !== 'removed' && !isOlder(latest, start))) return false;
    this.latestStarts.delete(node);
    return true;
  }

  hello(channel: PeerChannel, wanted: NodeId): Hello {
    return {
      versions: this.known,
      version: this.inForce,
      channel,
      identity: this.self,
      wanted,
    };
  }

  welcome(verdict: Verdict): Welcome {
    const { self: identity, known: versions, inForce: version } = this;
    if (verdict.kind === 'accepted') return { rejected: null, text: '', versions, version, identity };
    return { rejected: verdict.reason, text: verdict.text, versions, version, identity };
  }

  /** Called by the listener. */
  checkHello(hello: Hello): Verdict {
    const { identity } = hello;
    const unsupported = this.checkVersions(identity.nodeId, hello);
    if (unsupported !== null) return unsupported;
    if (identity.clusterId === this.self.clusterId && hello.wanted !== this.self.nodeId) {
      return this.reject('WRONG_NODE', `expected node ${hello.wanted}, but this is node ${this.self.nodeId}`);
    }
    return this.checkIdentity(hello.identity);
  }

  /** Called by the dialer. `wanted` is the node that it dialed. */
  checkWelcome(wanted: NodeId, welcome: Welcome): Verdict {
    if (welcome.rejected !== null)
      return this.reject(welcome.rejected, `rejected by the peer: ${welcome.text}`);
    const unsupported = this.checkVersions(wanted, welcome);
    if (unsupported !== null) return unsupported;
    const { identity } = welcome;
    if (identity.clusterId === this.self.clusterId && identity.nodeId !== wanted) {
      return this.reject('WRONG_NODE', `expected node ${wanted}, but node ${identity.nodeId} responded`);
    }
    return this.checkIdentity(identity);
  }

  /** Whether a different node from this cluster responded, which means that the dialed address belongs to that node. */
  isOtherNode(wanted: NodeId, { identity }: Welcome): boolean {
    const { clusterId, nodeId } = this.self;
    return identity.clusterId === clusterId && identity.nodeId !== wanted && identity.nodeId !== nodeId;
  }

  /** Whether this is the node's latest known start. */
  isCurrent(node: NodeId, bootNumber: number): boolean {
    return this.latestStarts.get(node)?.bootNumber === bootNumber;
  }

  private checkIdentity(identity: PeerIdentity): Verdict {
    const { clusterId, nodeId, bootNumber, nonce } = identity;
    const { self, latestStarts, registeredStarts } = this;
    if (clusterId !== self.clusterId) {
      return this.reject('WRONG_CLUSTER', `the node belongs to cluster ${clusterId}, not ${self.clusterId}`);
    }
    if (nodeId === self.nodeId) {
      return this.reject(
        'OLD_DATA_DIRECTORY',
        `both nodes have id ${nodeId}, so one is using a copy of the other's data directory`,
      );
    }
    const [known, last] = [latestStarts.get(nodeId), registeredStarts.get(nodeId)];
    if (last === 'removed') return this.reject('NODE_REMOVED', `node ${nodeId} was removed from the cluster`);
    if (
      last === undefined &&
      known === undefined &&
      latestStarts.size >= registeredStarts.size + UNREGISTERED_MAX
    )
      return this.reject(
        'UNAVAILABLE',
        `node ${nodeId} is not registered yet, and too many other nodes are joining`,
      );
    if (last !== undefined && isOlder(identity, last)) return this.rejectOlder(identity, last);
    if (known !== undefined && !isSameStart(identity, known)) {
      const isLast = last !== undefined && isSameStart(identity, last);
      const isOtherStartConnected = this.isConnected(nodeId);
      if (isOlder(identity, known) && (isOtherStartConnected || !isLast))
        return this.rejectOlder(identity, known);
      if (isOtherStartConnected && !isLast) {
        const text = `node ${nodeId} has restarted, but its previous process is still connected; it can connect after that connection closes`;
        return this.reject('UNAVAILABLE', text);
      }
    }
    latestStarts.set(nodeId, { bootNumber, nonce });
    return { kind: 'accepted', isNewStart: bootNumber !== known?.bootNumber };
  }

  private rejectOlder({ nodeId, bootNumber }: PeerIdentity, known: PeerStart): Verdict {
    const isLower = bootNumber < known.bootNumber;
    const why = isLower
      ? `is using an outdated copy of its data directory (its boot number is ${bootNumber}, but was already ${known.bootNumber})`
      : 'was started twice, from two copies of the same data directory';
    return this.reject('OLD_DATA_DIRECTORY', `node ${nodeId} ${why}`);
  }

  /** Returns null if each side's build supports the other side's active version. */
  private checkVersions(node: NodeId, theirs: Pick<Hello, 'versions' | 'version'>): Verdict | null {
    const { self, known, inForce } = this;
    if (!knowsVersion(theirs.versions, inForce))
      return this.reject('UNSUPPORTED_VERSION', describeOlder(node, theirs.versions, self.nodeId, inForce));
    if (!knowsVersion(known, theirs.version))
      return this.reject('UNSUPPORTED_VERSION', describeOlder(self.nodeId, known, node, theirs.version));
    return null;
  }

  private reject(reason: HandshakeRejection, text: string): Verdict {
    return { kind: 'rejected', reason, text };
  }
}

/**
 * Whether `start` has a lower boot number than `other`. Also true for the same boot number with a different nonce,
 * which indicates a second copy of the node.
 */
function isOlder(start: PeerStart, other: PeerStart): boolean {
  return start.bootNumber <= other.bootNumber && !isSameStart(start, other);
}

function isSameStart(start: PeerStart, other: PeerStart): boolean {
  return start.bootNumber === other.bootNumber && start.nonce === other.nonce;
}

function describeOlder(node: NodeId, known: VersionRange, other: NodeId, inForce: number): string {
  return (
    `node ${node} supports cluster version ${describeVersions(known)}, but node ${other} is at version ${inForce}; ` +
    `start node ${node} with a build that supports it`
  );
}
