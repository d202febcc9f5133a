/** Compresses the values that the client sends, and expands those that it receives (docs/design/clients.md#compressed-values). */
import {
  BUFFERS,
  ByteWriter,
  equalBytes,
  isMarkerKey,
  piecedLength,
  piecesOf,
} from '../../foundation/base/index.js';
import {
  compress,
  COMPRESSED_BYTES_MIN,
  decompressInto,
  isValidCompressed,
  mayCompress,
  plainLengthAt,
} from '../../foundation/base/compression/index.js';
import {
  MalformedMessage,
  OperationKind,
  SENT_COMPRESSED_BYTES_MAX,
  type PipelineResponseReader,
} from '../../foundation/cache-codec/index.js';
import type { ClientOperation } from './operation.js';
import type { RouteTable } from './routing.js';

/** Compressing this much takes about 5 ms. The turn's other values are left to the node. */
const TURN_BYTES = 1024 * 1024;

/** A value is compressed when it is sent, so calls keep their order, and a retry follows the current map. */
export class ValueCompressor {
  private turnBytesLeft = TURN_BYTES;

  beginTurn(): void {
    this.turnBytesLeft = TURN_BYTES;
  }

  /** Returns the operation's compressed value, which the caller gives to `BUFFERS`, or null if it is sent plain. */
  compressedValueOf(operation: ClientOperation, { plainPrefixes }: RouteTable): Uint8Array | null {
    const { kind, key, value } = operation;
    const length = piecedLength(value);
    if (length < COMPRESSED_BYTES_MIN || length > Math.min(SENT_COMPRESSED_BYTES_MAX, this.turnBytesLeft))
      return null;
    if (kind !== OperationKind.set && kind !== OperationKind.compareAndSet) return null;
    if (operation.staysPlain === true || isMarkerKey(key, 0, key.length)) return null;
    if (plainPrefixes.some((prefix) => equalBytes(key.subarray(0, prefix.length), prefix))) return null;
    if (!piecesOf(value).some((piece) => mayCompress(piece))) return null;
    const w = new ByteWriter(0, BUFFERS);
    w.reserve(length);
    this.turnBytesLeft -= length;
    const steps = compress(w, value);
    let step = steps.next();
    while (step.done !== true) step = steps.next();
    if (step.value) return w.view();
    BUFFERS.give(w.buffer);
    // Neither the node nor a retry needs to try again.
    operation.staysPlain = true;
    return null;
  }
}

/**
 * Replaces the reader's compressed value with its plain bytes. Returns what the caller gives to `BUFFERS` after
 * the reply. Throws `MalformedMessage`.
 */
export function expandValue(reader: PipelineResponseReader, operation: ClientOperation): Uint8Array {
  const { bytes, valueStart, valueEnd } = reader;
  if (!isValidCompressed(bytes, valueStart, valueEnd))
    throw new MalformedMessage('a compressed value is invalid');
  const length = plainLengthAt(bytes, valueStart);
  const isOwned = operation.returnsBytes === true;
  const plain = isOwned ? new Uint8Array(length) : BUFFERS.take(length).subarray(0, length);
  reader.showValue(decompressInto(plain, bytes, valueStart), isOwned);
  return plain;
}
