/**
 * The base of the workloads whose writes all preserve an invariant, whether they are applied or not. The invariant can
 * therefore be checked on any atomic read, and on a restored backup.
 */
import type { Prng } from '../../src/foundation/base/index.js';
import { ReplyError, type Reply } from '../clients/resp-client.js';
import {
  describeRequest,
  itemsOf,
  RequestKinds,
  TransactionViolation,
  type Command,
  type Outcome,
  type Request,
  type Round,
  type Workload,
} from './workload.js';

const PIPELINED_MAX = 3;

export interface CheckedRequest {
  readonly kind: string;
  readonly request: Request;
  /** Describes what is wrong with the reply, or returns null. By default, only errors are wrong. */
  readonly check?: (reply: Reply) => string | null;
}

/** Its rounds throw `TransactionViolation` if a reply breaks the invariant. */
export abstract class ConservingWorkload implements Workload {
  abstract readonly name: string;
  /** One read for each key that the invariant covers. The key is the first argument. */
  abstract readonly reads: readonly Command[];

  constructor(protected readonly kinds = new RequestKinds()) {}

  /** Takes the replies to `reads`. Returns null if the invariant holds. */
  abstract problemIn(values: readonly Reply[]): string | null;
  protected abstract draw(prng: Prng): CheckedRequest;
  protected abstract readAll(): CheckedRequest;

  *round(prng: Prng): Round {
    yield* this.send(Array.from({ length: prng.between(1, PIPELINED_MAX) }, () => this.draw(prng)));
  }

  audit(): Round<boolean> {
    return this.send([this.readAll()]);
  }

  /** Takes a request whose reply has the same values as the replies to `reads`. */
  protected auditBy(way: string, request: Request): CheckedRequest {
    return {
      kind: `${this.name} audit by ${way}`,
      request,
      check: (reply) => this.problemIn(itemsOf(reply)),
    };
  }

  protected *send(requests: readonly CheckedRequest[]): Round<boolean> {
    const outcomes = yield requests.map(({ request }) => request);
    for (const [i, { kind, request, check = hasNoError }] of requests.entries()) {
      const outcome = outcomes[i] as Outcome;
      this.kinds.count(kind, outcome);
      const problem = outcome.status === 'ok' ? check(outcome.reply) : null;
      if (problem === null) continue;
      const seconds = (outcome.atNs / 1e9).toFixed(3);
      throw new TransactionViolation(`${kind} at ${seconds} s ${problem} (${describeRequest(request)})`);
    }
    return outcomes.every(({ status }) => status === 'ok');
  }
}

/** Returns a check that accepts only the replies for which `isPossible` is true. */
export function replyCheck(isPossible: (reply: Reply) => boolean): (reply: Reply) => string | null {
  return (reply) => (isPossible(reply) ? null : `got the impossible reply ${JSON.stringify(reply)}`);
}

function hasError(reply: Reply): boolean {
  return Array.isArray(reply) ? reply.some(hasError) : reply instanceof ReplyError;
}

const hasNoError = replyCheck((reply) => !hasError(reply));
