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
import { ByteReader, type ByteWriter, type NodeId, type VersionRange } from '../../base/index.js';
import { PEER_CHANNELS, type PeerChannel, type PeerIdentity } from '../../ports/index.js';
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
