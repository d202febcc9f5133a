/**
 * The interface between the cross-shard workloads in this directory and the two clients that run them: one on real
 * sockets (chaos/clients/transaction-client.ts), and one in the simulator.
 *
 * A workload does no I/O. It works in rounds, and a round is a generator that yields a pipeline of requests and
 * receives their outcomes. The simulator's recorded seeds depend on the order of a workload's random draws, and on the
 * exact bytes of its requests.
 */
import type { Prng } from '../../src/foundation/base/index.js';
import { ReplyError, type Reply } from '../clients/resp-client.js';

export type Command = readonly string[];
/** Only the reply to a request's last command counts. */
export type RespRequest = readonly Command[];

/** Turns the values that a transaction has read into the keys and values to write. */
export type Change = (values: readonly (string | null)[]) => readonly (readonly [string, string])[];

/** An SDK request isn't ordered with the other requests in its pipeline. */
export type SdkRequest =
  | { readonly sdk: 'call'; readonly command: Command }
  /** The reply has the values that the transaction's last attempt read. */
  | { readonly sdk: 'transaction'; readonly keys: readonly string[]; readonly change: Change };

export type Request = RespRequest | SdkRequest;

/** `fail` means that the request definitely wasn't applied. */
export type Outcome =
  | { readonly status: 'ok'; readonly reply: Reply; readonly atNs: number }
  | { readonly status: 'fail' | 'unknown'; readonly reply?: undefined; readonly atNs: number };

/** A client sends all requests of a round on one connection. */
export type Round<Result = void, O = Outcome> = Generator<readonly Request[], Result, readonly O[]>;

/** A workload is shared by all clients that run it. */
export interface Workload<O = Outcome> {
  readonly name: string;
  round(prng: Prng): Round<void, O>;
  /** Reads everything. Returns false if the read failed. */
  audit(): Round<boolean, O>;
}

/** A reply proves that a transaction wasn't atomic or isolated. */
export class TransactionViolation extends Error {
  override readonly name = 'TransactionViolation';
}

/** A reply is malformed, or is an error that no fault can explain. */
export class UnexpectedReply extends Error {
  override readonly name = 'UnexpectedReply';
}

/** Picks the kinds of request that workloads send, and counts the acknowledged requests of each kind. */
export class RequestKinds {
  /** Includes every kind that could have been picked, so that a kind that always fails shows up as 0. */
  readonly acknowledged = new Map<string, number>();

  /** The kinds in `without` are never picked. */
  constructor(private readonly without: readonly string[] = []) {}

  pick<T extends { readonly kind: string }>(prng: Prng, candidates: readonly T[]): T {
    const allowed = candidates.filter(({ kind }) => !this.without.includes(kind));
    for (const { kind } of allowed) this.add(kind, 0);
    return prng.pick(allowed);
  }

  count(kind: string, { status, reply }: Outcome): void {
    this.add(kind, status === 'ok' && !(reply instanceof ReplyError) ? 1 : 0);
  }

  private add(kind: string, count: number): void {
    this.acknowledged.set(kind, (this.acknowledged.get(kind) ?? 0) + count);
  }
}

export function multi(...commands: Command[]): RespRequest {
  return [['MULTI'], ...commands, ['EXEC']];
}

export function script(text: string, keys: readonly string[], ...args: string[]): Command {
  return ['EVAL', text, String(keys.length), ...keys, ...args];
}

/**
 * Runs WATCH and MGET, followed by an MSET inside MULTI. The outcome's reply has the values that were read. The status
 * is `fail` if a watched key changed.
 */
export function* watchAndChange(keys: readonly string[], change: Change): Round<Outcome> {
  const [watch, read] = (yield [[['WATCH', ...keys]], [['MGET', ...keys]]]) as [Outcome, Outcome];
  if (watch.status !== 'ok' || read.status !== 'ok') {
    yield [[['UNWATCH']]];
    return { status: 'fail', atNs: read.atNs };
  }
  const values = itemsOf(read.reply) as (string | null)[];
  const [written] = (yield [multi(['MSET', ...change(values).flat()])]) as [Outcome];
  if (written.status !== 'ok') return written;
  if (written.reply === null) return { status: 'fail', atNs: written.atNs };
  if (itemsOf(written.reply)[0] !== 'OK')
    throw new UnexpectedReply(`MSET in MULTI got the reply ${JSON.stringify(written.reply)}`);
  return { ...written, reply: values };
}

export function isSdkRequest(request: Request): request is SdkRequest {
  return 'sdk' in request;
}

export function describeRequest(request: Request): string {
  if (!isSdkRequest(request)) return request.map((command) => command.join(' ')).join('; ');
  return `SDK ${request.sdk} ${(request.sdk === 'call' ? request.command : request.keys).join(' ')}`;
}

/** Throws `UnexpectedReply` unless the reply is an array without errors. */
export function itemsOf(reply: Reply | undefined): Reply[] {
  if (Array.isArray(reply) && !reply.some((item) => item instanceof ReplyError)) return reply;
  throw new UnexpectedReply(`expected an array without errors, and got ${JSON.stringify(reply)}`);
}

export function isMissingKeyError(reply: Reply): boolean {
  return reply instanceof ReplyError && reply.text === 'ERR no such key';
}

/**
 * Classifies a reply. `rejections` matches the errors that guarantee that nothing was applied. A rename that fails
 * because its source doesn't exist counts as a normal reply. Throws `UnexpectedReply` for any other error.
 */
export function outcomeOf(request: RespRequest, reply: Reply, atNs: number, rejections: RegExp): Outcome {
  if (!(reply instanceof ReplyError) || isMissingKeyError(reply)) return { status: 'ok', reply, atNs };
  if (reply.text.startsWith('OUTCOMEUNKNOWN ')) return { status: 'unknown', atNs };
  if (rejections.test(reply.text)) return { status: 'fail', atNs };
  throw new UnexpectedReply(`"${describeRequest(request).slice(0, 300)}" got the reply ${reply.text}`);
}
