/**
 * Reads a get's `further_keys` in the same command as its own key (docs/design/clients.md#batches-of-reads). Any key may be
 * left unread. So whatever needs more than a plain read, such as a denial or an audit event, is left to the client's next
 * operation on that key.
 */
import { CLUSTER_VERSION_8, isSdkKey, type ByteReader } from '../../../foundation/base/index.js';
import {
  OperationKind,
  type PipelineRequestReader,
  type PipelineResponseWriter,
} from '../../../foundation/cache-codec/index.js';
import { commandNamed } from '../../../shard/kv/index.js';
import {
  ARRAY_HEAD_BYTES,
  beginCall,
  KEY_BYTES_MAX,
  putValue,
  skipResult,
  Tag,
} from '../../../shard/protocol/index.js';
import { checkValue, ValueOf, type CallDeps } from './call-deps.js';
import type { OperationGuard } from './operation-guard.js';
import { ResultFlag } from './operation.js';
import type { PendingOperation } from './pending-operations.js';

const GET_MANY = commandNamed('get-many-with-meta');

/** Replaces the get in `deps.scratch` with a command that also reads the first of its further keys, if there are any to read. */
export function addFurtherKeys(
  deps: CallDeps,
  guard: OperationGuard,
  operation: PendingOperation,
  reader: PipelineRequestReader,
): void {
  const { scratch, gateway, directory } = deps;
  const { bytes, furtherBounds } = reader;
  const isPlainGet = reader.withMeta && reader.acceptsCompressed && !reader.ttlOnly && !reader.envelopeOnly;
  if (!isPlainGet || reader.isUncounted || deps.trace.isOn || deps.clusterVersion() < CLUSTER_VERSION_8)
    return;
  const map = directory.map();
  const keyBytes: number[] = [];
  for (let i = 0; i < reader.furtherCount; i++) {
    const start = furtherBounds[2 * i] as number;
    const end = furtherBounds[2 * i + 1] as number;
    if (end - start > KEY_BYTES_MAX || isSdkKey(bytes, start, end)) break;
    if (map.shardIdOfSlot(gateway.placements.slotOf(0, bytes, start, end)) !== operation.shard) break;
    if (!guard.mayReadUnaudited(bytes, start, end)) break;
    if (i === 0) {
      scratch.reset();
      beginCall(scratch, GET_MANY);
    }
    putValue(scratch, bytes, start, end);
    keyBytes.push(end - start);
  }
  if (keyBytes.length === 0) return;
  putValue(scratch, bytes, reader.keyStart, reader.keyEnd);
  operation.furtherKeyBytes = keyBytes;
}

/** Adds the further keys' results, and charges and counts them as gets. Returns where the result of the get's own key starts. */
export function writeFurtherResults(
  deps: CallDeps,
  guard: OperationGuard,
  { id, furtherKeyBytes, startedMs }: PendingOperation,
  result: ByteReader,
  responses: PipelineResponseWriter,
): number {
  const { outcome, metrics, limits } = deps;
  const { buffer } = result;
  if (furtherKeyBytes === null || buffer[result.position] !== Tag.array) return result.position;
  const nowMs = deps.clock.monoMs();
  let isWithinQuota = true;
  result.skip(ARRAY_HEAD_BYTES);
  for (let i = 0; i < furtherKeyBytes.length; i++) {
    const start = result.position;
    skipResult(result);
    if (buffer[start] === Tag.int || !isWithinQuota) continue;
    outcome.read(OperationKind.get, ResultFlag.withMeta, buffer, start, result.position);
    if (checkValue(limits, guard.output, ValueOf.read, outcome.valueEnd - outcome.valueStart) !== null)
      continue;
    isWithinQuota = guard.charge(furtherKeyBytes[i] as number, nowMs) === null;
    if (!isWithinQuota) continue;
    guard.chargeReply(result.position - start + outcome.savedBytes);
    metrics.replied(OperationKind.get, null, outcome.found, nowMs - startedMs);
    deps.encoder.writeOutcome(responses, id, outcome, 0, i + 1);
  }
  return result.position;
}
