/**
 * Inputs for the peer port, based on recorded traffic between nodes. Some are mutated recordings from an
 * unauthenticated sender. Others prove the cluster secret first and impersonate the last node, which is stopped for
 * this purpose.
 */
import { readFileSync } from 'node:fs';
import type { Socket } from 'node:net';

import { crc32 } from '../../src/adapters/hashes.js';
import { MAC_BYTES } from '../../src/adapters/node-auth/handshake.js';
import { must, type Prng } from '../../src/foundation/base/index.js';
import { decodeHello, OFFER_BYTES, PieceKind } from '../../src/replication/codec/index.js';
import { ForwardKind } from '../../src/replication/codec/peer/forward-frame.js';
import { PIECE_HEADER_BYTES, putPiece } from '../../src/replication/codec/peer/framing.js';
import { connect } from '../../src/roots/sdk.js';
import { decodeSecretFile } from '../../src/replication/storage/secret-file.js';
import { until, type ServerNode } from '../../chaos/processes/process-cluster.js';
import { authenticatorOf } from '../unit/adapters/node-auth/authenticators.js';
import type { FuzzedCluster } from './cluster.js';
import { callsIn, drawCalls, isHttp2 } from './grpc-calls.js';
import type { Input, InputSource } from './input.js';
import { splitter } from './length-prefixed.js';
import { connectAs } from './logins.js';
import { mutateBytes, mutateList } from './mutations.js';
import { RECORDER_HOST } from './recorder.js';
import { playRespSession } from './resp-inputs.js';

const PIECE = { headerBytes: PIECE_HEADER_BYTES, lengthAt: 0, lengthBytes: 4 };
const PROOF_BYTES = OFFER_BYTES + MAC_BYTES;
/**
 * Nodes trust each other, so a well-formed lie about terms, leaders or addresses does affect clients. Only these kinds
 * of frames and calls are mutated freely. Other frames are only truncated or extended.
 */
const FREE_KINDS: readonly unknown[] = [
  ForwardKind.request,
  ForwardKind.response,
  ForwardKind.mapRequest,
  ForwardKind.uses,
  ForwardKind.bus,
];
const FREE_CALLS = /\/(Hello|Status)$/;

interface Link {
  readonly hello: Buffer;
  readonly isForward: boolean;
  /** One list for each kind of frame. */
  readonly frames: readonly Buffer[][];
}

export async function recordPeer(cluster: FuzzedCluster): Promise<InputSource> {
  const port = cluster.target.ports.peer;
  const last = must(cluster.nodes.at(-1), 'the last node');
  const nodeId = Number(/"nodeId":(\d+),"event":"node is a cluster member"/.exec(last.log())?.[1]);
  await makeTraffic(cluster, last);
  const connections = cluster.recorder.take(...cluster.nodes.map(({ ports }) => ports.peer));
  const calls = await callsIn(connections.map((bytes) => bytes.subarray(PROOF_BYTES)));
  const freeCalls = calls.filter(([call]) => FREE_CALLS.test(call?.path ?? ''));
  const links = cluster.recorder.take(port).flatMap((bytes) => linkOf(bytes.subarray(PROOF_BYTES), nodeId));
  links.sort((a, b) => a.hello.compare(b.hello));
  await last.kill('SIGTERM');
  cluster.recorder.stopListening(last.ports.peer);
  cluster.nodes = cluster.nodes.slice(0, -1);

  const secret = must(
    decodeSecretFile(readFileSync(`${last.directory}/cluster-secret`), crc32),
    'the cluster secret',
  );
  const authenticator = authenticatorOf({ secret, wallMs: Date.now() }, nodeId);
  const logIn = (socket: Socket): Promise<unknown> =>
    new Promise((done) => authenticator.prove(socket, `${RECORDER_HOST}:${port}`, done));
  const draw = (prng: Prng): Input => {
    if (prng.chance(0.25)) return { port, logIn, isAlone: true, bytes: drawLink(prng, prng.pick(links)) };
    if (prng.chance(0.2)) return { ...drawCalls(prng, freeCalls, port), logIn };
    if (prng.chance(0.1)) return drawCalls(prng, calls, port);
    const bytes = prng.pick(connections);
    const parts = [
      bytes.subarray(0, OFFER_BYTES),
      bytes.subarray(OFFER_BYTES, PROOF_BYTES),
      bytes.subarray(PROOF_BYTES),
    ];
    return { port, bytes: Buffer.concat(mutateList(prng, parts, parts, mutateBytes)) };
  };
  const frameCount = links.flatMap(({ frames }) => frames.flat()).length;
  return {
    recorded: `${connections.length} handshakes, ${frameCount} frames, calls of ${calls.length} methods`,
    draw,
  };
}

async function makeTraffic(cluster: FuzzedCluster, last: ServerNode): Promise<void> {
  for (const node of cluster.nodes.slice(1)) {
    await until(() => node.log().includes('this node has the cluster secret'), 'all nodes have the secret');
  }
  const subscriber = await connectAs('bystander', cluster.target.resp);
  await subscriber.call('SUBSCRIBE', 'c');
  for (const node of [cluster.target, last]) await playRespSession(node);
  subscriber.close();
  // The node uses the `changes` command to read the feeds of shards that other nodes lead.
  const cache = await connect({ endpoints: [last.grpc], token: cluster.token, deadline: '60s' });
  await cache.watch({ prefix: 'a', key: 'b', as: 'bytes', from: 'oldest' }).ready();
  await cache.close();
  await cluster.command('status');
}

/** Returns one link for each channel on the connection, or none if the connection isn't a link from this node. */
function linkOf(bytes: Buffer, nodeId: number): Link[] {
  const [hello, ...pieces] = isHttp2(bytes) ? [] : splitter(PIECE)(bytes);
  if (hello?.[4] !== PieceKind.hello) return [];
  const { identity } = decodeHello(hello.subarray(PIECE_HEADER_BYTES));
  if (identity.nodeId !== nodeId) return [];
  return [PieceKind.whole, PieceKind.wholeForward].flatMap((pieceKind) => {
    const all = pieces
      .filter((piece) => piece[4] === pieceKind)
      .map((piece) => piece.subarray(PIECE_HEADER_BYTES));
    const frames = [...new Set(all.map((frame) => frame[1]))]
      .sort()
      .map((kind) => all.filter((frame) => frame[1] === kind));
    return all.length > 0 ? [{ hello, isForward: pieceKind === PieceKind.wholeForward, frames }] : [];
  });
}

function drawLink(prng: Prng, { hello, isForward, frames }: Link): Buffer {
  const isFree = (frame: Buffer): boolean => isForward && FREE_KINDS.includes(frame[1]);
  const resized = (bytes: Buffer): Buffer => Buffer.concat([bytes], prng.below(bytes.length + 8));
  if (prng.chance(0.05)) return pieceOf(PieceKind.hello, resized(hello.subarray(PIECE_HEADER_BYTES)));
  const pieces = Array.from({ length: prng.between(1, 40) }, () => {
    const frame = prng.pick(prng.pick(frames));
    const changed = mutateBytes(prng, frame);
    return pieceOf(
      isForward ? PieceKind.wholeForward : PieceKind.whole,
      isFree(frame) && isFree(changed) ? changed : resized(frame),
    );
  });
  const odd = pieceOf(
    prng.pick([PieceKind.first, PieceKind.firstForward, PieceKind.more, PieceKind.keepAlive]),
    mutateBytes(prng, Buffer.alloc(8)),
  );
  return Buffer.concat([hello, ...mutateList(prng, pieces, [hello, odd], mutateBytes)]);
}

/** Builds a piece with a valid checksum, so that the node reads its payload. */
function pieceOf(kind: PieceKind, payload: Buffer): Buffer {
  const piece = Buffer.alloc(PIECE_HEADER_BYTES + payload.length);
  putPiece(piece, 0, kind, payload, crc32);
  return piece;
}
