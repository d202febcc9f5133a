/**
 * Encoding of the handshake with which a connection between two nodes begins. The dialling side says who it is and whom it
 * dialled (hello). The listening side accepts or refuses, and says who it is (welcome). `HandshakeGuard` decides.
 *
 *   hello    u32 magic | u8 versionMin | u8 versionMax | u8 version | u8 channel | string16 clusterId | u32 nodeId | u64 bootNumber
 *            | string16 nonce | u32 wanted node
 *   welcome  u32 magic | u8 verdict (0 accepted) | u8 versionMin | u8 versionMax | u8 version | string16 text | string16 clusterId | u32 nodeId
 *            | u64 bootNumber | string16 nonce
 *
 * Versions are cluster versions (base/cluster-version.ts): the range that a side's build knows, and the one in force there.
 */
import {
  ByteReader,
  describeVersions,
  KNOWN_VERSIONS,
  knowsVersion,
  type ByteWriter,
  type NodeId,
  type VersionRange,
} from '../../base/index.js';
import { PEER_CHANNELS, type PeerChannel, type PeerIdentity, type PeerStart } from '../../ports/index.js';
import { asMalformed, expectEnd, MalformedFrame, putId, putSafe, resetWriter } from '../malformed.js';

/** "QRTP". */
const MAGIC = 0x51525450;
/** A hello or welcome is short. A longer one is garbage, or another protocol. */
export const HANDSHAKE_BYTES_MAX = 4096;
/** Limit for cluster ids and nonces, for encoder and decoder alike. */
const NAME_CHARACTERS_MAX = 256;
export interface Hello {
  readonly versions: VersionRange;
  /** The cluster version in force at the dialling side. */
  readonly version: number;
  readonly channel: PeerChannel;
  readonly identity: PeerIdentity;
  /** The node that the dialling side expects at this address. */
  readonly wanted: NodeId;
}

/** Numbers are sent on the wire, and must never be reused. */
const REFUSALS = {
  UNSUPPORTED_VERSION: 1,
  WRONG_CLUSTER: 2,
  WRONG_NODE: 3,
  OLD_DATA_DIRECTORY: 4,
  UNAVAILABLE: 5,
  NODE_REMOVED: 6,
} as const;
export type HandshakeRefusal = keyof typeof REFUSALS;

export interface Welcome {
  /** Why the listening side refused; null when it accepted. */
  readonly refused: HandshakeRefusal | null;
  readonly text: string;
  readonly versions: VersionRange;
  /** The cluster version in force at the listening side, also when it refused. */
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
  w.u8(welcome.refused === null ? 0 : REFUSALS[welcome.refused]);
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
    const refused = refusalOf(reader.u8());
    const versions = { min: reader.u8(), max: reader.u8() };
    const version = reader.u8();
    const text = reader.string16();
    const identity = readIdentity(reader);
    expectEnd(reader, 'welcome');
    return { refused, text, versions, version, identity };
  } catch (error) {
    throw asMalformed(error, 'welcome');
  }
}

function expectMagic(reader: ByteReader): void {
  const magic = reader.u32();
  if (magic !== MAGIC) throw new MalformedFrame(`handshake: begins with ${magic.toString(16)}`);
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
  if (name.length > NAME_CHARACTERS_MAX) throw new RangeError(`name of ${name.length} characters`);
  w.string16(name);
}

function readName(reader: ByteReader): string {
  const name = reader.string16();
  if (name.length > NAME_CHARACTERS_MAX) throw new MalformedFrame('handshake: name too long');
  return name;
}

function refusalOf(number: number): HandshakeRefusal | null {
  if (number === 0) return null;
  for (const reason of Object.keys(REFUSALS) as HandshakeRefusal[]) {
    if (REFUSALS[reason] === number) return reason;
  }
  throw new MalformedFrame(`welcome: unknown verdict ${number}`);
}

// ---- handshake guard --------------------------------------------------------------------------------------------
//
// Decides whether to accept a peer's handshake. The real and the simulated network both use it.
//
// A side refuses the other when it knows of a cluster version in force that the other's build doesn't know.
//
// Every start of a node has a higher boot number than the one before, and a new nonce. A lower boot number than one seen
// before, or the same one with another nonce, means that the data directory was copied or restored. Such a node may have
// forgotten votes and acknowledgements, so it is refused.
//
// A copy that was taken while the node ran has the boot number that a restart would have. But before a restart the last
// start has ended, and its connections are closed. So a later start has to wait as long as the earlier one is connected here,
// until the meta group says which of the two goes on.

/**
 * Nodes that were seen, but that the meta group hasn't reported here yet, because they are joining. More of them have
 * to wait.
 */
const UNREGISTERED_MAX = 256;

export type Verdict =
  /**
   * `isNewStart`: this is a later start of that node than the last one seen. Connections of the earlier start must be
   * closed.
   */
  | { readonly kind: 'accepted'; readonly isNewStart: boolean }
  | { readonly kind: 'refused'; readonly reason: HandshakeRefusal; readonly text: string };

/**
 * Checks the identity that a peer claims. Remembers the latest start seen of each node, whichever side dialled, and
 * the one that the meta group has registered, which decides between two starts with the same boot number.
 */
export class HandshakeGuard {
  /**
   * By node, the latest start that was seen. At most `UNREGISTERED_MAX` more nodes than the meta group has reported.
   */
  private readonly latestStarts = new Map<NodeId, PeerStart>();
  /** By node, the start that the meta group has registered. */
  private readonly registeredStarts = new Map<NodeId, PeerStart | 'removed'>();

  constructor(
    readonly self: PeerIdentity,
    private readonly known: VersionRange = KNOWN_VERSIONS,
    private inForce: number = known.min,
    /** Whether the latest start seen of that node has a live connection here. */
    private readonly isConnected: (node: NodeId) => boolean = () => false,
  ) {}

  /** Raises the cluster version that is known to be in force. */
  raise(version: number): void {
    this.inForce = Math.max(this.inForce, version);
  }

  /**
   * Sets what the meta group has registered for a node. Returns true when this makes the latest start seen here
   * invalid.
   */
  setRegisteredStart(node: NodeId, start: PeerStart | 'removed'): boolean {
    this.registeredStarts.set(node, start);
    const life = this.latestStarts.get(node);
    if (life === undefined || (start !== 'removed' && !isOlder(life, start))) return false;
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
    if (verdict.kind === 'accepted') return { refused: null, text: '', versions, version, identity };
    return { refused: verdict.reason, text: verdict.text, versions, version, identity };
  }

  /** Called by the listening side. */
  checkHello(hello: Hello): Verdict {
    const { identity } = hello;
    const unsupported = this.checkVersions(identity.nodeId, hello);
    if (unsupported !== null) return unsupported;
    if (identity.clusterId === this.self.clusterId && hello.wanted !== this.self.nodeId) {
      return this.refuse('WRONG_NODE', `node ${hello.wanted} was wanted, this is node ${this.self.nodeId}`);
    }
    return this.checkIdentity(hello.identity);
  }

  /** Called by the dialling side; `wanted` is the node that was dialled. */
  checkWelcome(wanted: NodeId, welcome: Welcome): Verdict {
    if (welcome.refused !== null) return this.refuse(welcome.refused, `the peer says: ${welcome.text}`);
    const unsupported = this.checkVersions(wanted, welcome);
    if (unsupported !== null) return unsupported;
    const { identity } = welcome;
    if (identity.clusterId === this.self.clusterId && identity.nodeId !== wanted) {
      return this.refuse('WRONG_NODE', `node ${wanted} was wanted, node ${identity.nodeId} answered`);
    }
    return this.checkIdentity(identity);
  }

  /** Whether another node of this cluster answered than the one that was dialled: this is the other node's address. */
  isOtherNode(wanted: NodeId, { identity }: Welcome): boolean {
    const { clusterId, nodeId } = this.self;
    return identity.clusterId === clusterId && identity.nodeId !== wanted && identity.nodeId !== nodeId;
  }

  /** Whether this is the latest start seen of the node. */
  isCurrent(node: NodeId, bootNumber: number): boolean {
    return this.latestStarts.get(node)?.bootNumber === bootNumber;
  }

  private checkIdentity(identity: PeerIdentity): Verdict {
    const { clusterId, nodeId, bootNumber, nonce } = identity;
    const { self, latestStarts, registeredStarts } = this;
    if (clusterId !== self.clusterId) {
      return this.refuse('WRONG_CLUSTER', `of cluster ${clusterId}, this is ${self.clusterId}`);
    }
    if (nodeId === self.nodeId) {
      return this.refuse('OLD_DATA_DIRECTORY', `node ${nodeId} is this node: a second copy of its directory`);
    }
    const [known, last] = [latestStarts.get(nodeId), registeredStarts.get(nodeId)];
    if (last === 'removed') return this.refuse('NODE_REMOVED', `node ${nodeId} was removed from the cluster`);
    if (
      last === undefined &&
      known === undefined &&
      latestStarts.size >= registeredStarts.size + UNREGISTERED_MAX
    )
      return this.refuse('UNAVAILABLE', `node ${nodeId} is not known yet, and too many others aren't`);
    if (last !== undefined && isOlder(identity, last)) return this.refuseOlder(identity, last);
    if (known !== undefined && !isSameStart(identity, known)) {
      const isLast = last !== undefined && isSameStart(identity, last);
      const isRivalled = this.isConnected(nodeId);
      if (isOlder(identity, known) && (isRivalled || !isLast)) return this.refuseOlder(identity, known);
      if (isRivalled && !isLast) {
        const text = `boot ${known.bootNumber} of node ${nodeId} still speaks: boot ${bootNumber} has to wait`;
        return this.refuse('UNAVAILABLE', text);
      }
    }
    latestStarts.set(nodeId, { bootNumber, nonce });
    return { kind: 'accepted', isNewStart: bootNumber !== known?.bootNumber };
  }

  private refuseOlder({ bootNumber }: PeerStart, known: PeerStart): Verdict {
    const isLower = bootNumber < known.bootNumber;
    const why = isLower ? `after boot ${known.bootNumber}` : 'with two nonces: two copies run';
    return this.refuse('OLD_DATA_DIRECTORY', `boot ${bootNumber} ${why}`);
  }

  /** Returns null when each side's build knows the version in force at the other. */
  private checkVersions(node: NodeId, theirs: Pick<Hello, 'versions' | 'version'>): Verdict | null {
    const { self, known, inForce } = this;
    if (!knowsVersion(theirs.versions, inForce))
      return this.refuse('UNSUPPORTED_VERSION', describeOlder(node, theirs.versions, self.nodeId, inForce));
    if (!knowsVersion(known, theirs.version))
      return this.refuse('UNSUPPORTED_VERSION', describeOlder(self.nodeId, known, node, theirs.version));
    return null;
  }

  private refuse(reason: HandshakeRefusal, text: string): Verdict {
    return { kind: 'refused', reason, text };
  }
}

/** True also for the same boot number with another nonce: a second copy. */
function isOlder(start: PeerStart, other: PeerStart): boolean {
  return start.bootNumber <= other.bootNumber && !isSameStart(start, other);
}

function isSameStart(start: PeerStart, other: PeerStart): boolean {
  return start.bootNumber === other.bootNumber && start.nonce === other.nonce;
}

function describeOlder(node: NodeId, known: VersionRange, other: NodeId, inForce: number): string {
  return (
    `node ${node} knows cluster version ${describeVersions(known)}, and node ${other} has version ${inForce} in force: ` +
    `start node ${node} with a build that knows it`
  );
}
