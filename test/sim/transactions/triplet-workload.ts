/** Three keys, alone in their database, that are always equal or all absent. */
import type { Prng } from '../../../src/foundation/base/index.js';
import type { Reply } from '../../../chaos/clients/resp-client.js';
import {
  ConservingWorkload,
  replyCheck,
  type CheckedRequest,
} from '../../../chaos/workloads/conserving-workload.js';
import { multi, type Command, type RespRequest } from '../../../chaos/workloads/workload.js';

const TRIPLET = ['ta', 'tb', 'tc'] as const;
/** A transaction's reply has the count in an array. */
const isAllOrNone = replyCheck((reply) => /^\[?[03]\]?$/.test(JSON.stringify(reply)));

export class TripletWorkload extends ConservingWorkload {
  readonly name = 'triplet';
  readonly database = 7;
  readonly reads = TRIPLET.map((key) => ['GET', key]);

  problemIn(values: readonly Reply[]): string | null {
    return new Set(values).size === 1 ? null : `found different values: ${JSON.stringify(values)}`;
  }

  protected readAll(): CheckedRequest {
    return this.auditBy('MGET', [['MGET', ...TRIPLET]]);
  }

  protected draw(prng: Prng): CheckedRequest {
    const [a, b, c] = prng.shuffle([...TRIPLET]) as [string, string, string];
    const value = String(prng.below(1_000_000));
    const write = (request: RespRequest): CheckedRequest => ({ kind: 'triplet write', request });
    const count = (request: RespRequest): CheckedRequest => ({
      kind: 'triplet count',
      request,
      check: isAllOrNone,
    });
    const copy = (to: string): Command => ['COPY', a, to, 'REPLACE'];
    // Flushes are rare, because a flush restarts a slot migration.
    if (prng.chance(0.02)) return write(Number(value) % 2 === 0 ? multi(['FLUSHDB']) : [['FLUSHDB']]);
    return prng.pick([
      write([['MSET', a, value, b, value, c, value]]),
      write([['MSETNX', a, value, b, value, c, value]]),
      write(multi(['SET', a, value], copy(b), copy(c))),
      count([['DEL', a, b, c]]),
      count([['UNLINK', a, b, c]]),
      count([['EXISTS', a, b, c]]),
      count(multi(['DBSIZE'])),
      this.readAll(),
      this.readAll(),
    ]);
  }
}
