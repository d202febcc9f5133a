/** Cross-shard workloads whose history is checked at the end of a run. */
import type { Prng } from '../../../src/base/index.js';
import {
  checkListAppend,
  type ListStep,
  type ListTransaction,
} from '../../../chaos/history/check-list-append.js';
import type { OpenOperation } from '../../../chaos/history/history-record.js';
import { nowNs, UnexpectedReply, type ClientWorld } from '../clients/clients.js';
import { show } from '../clients/resp-call.js';
import { TransactionViolation } from '../clients/transaction-client.js';
import { interpretReply, Workload as KeyWorkload, type Request as KeyRequest } from '../clients/workload.js';
import { itemsOf, multi, script, type Reply, type Request, type Round, type Workload } from './client.js';

const ACTIVE_LISTS = 5;
const APPENDS_PER_LIST = 20;
const PIPELINED_MAX = 4;
const STEPS_MAX = 4;
/** Takes each step's key and element from ARGV. An empty element means a read. */
const RUN_STEPS = `local replies = {}
  for i = 1, #ARGV, 2 do
    local key, element = ARGV[i], ARGV[i + 1]
    replies[#replies + 1] = element == '' and redis.call('LRANGE', key, 0, -1) or redis.call('RPUSH', key, element)
  end
  return replies`;

interface Planned {
  readonly steps: readonly ListStep[];
  readonly form: 'command' | 'MULTI' | 'script' | 'script with an undeclared key';
}

/**
 * Appends to lists and reads them with single commands, in MULTI and in scripts. The checker looks for dependency
 * cycles.
 */
export class ListAppendWorkload implements Workload {
  readonly name = 'list-append';
  readonly database = 0;
  readonly history: ListTransaction[] = [];
  private readonly lists: string[] = [];
  private readonly active = Array.from({ length: ACTIVE_LISTS }, () => this.newList());

  constructor(private readonly world: Pick<ClientWorld, 'loop'>) {}

  *round(prng: Prng): Round {
    yield* this.send(Array.from({ length: prng.between(1, PIPELINED_MAX) }, () => this.draw(prng)));
  }

  audit(): Round<boolean> {
    return this.send([this.readAll()]);
  }

  /** Reads a copy, such as a restored backup, that must show a moment between these two times. */
  *auditCopy(callNs: number, atNs: number): Round {
    const planned = this.readAll();
    const [response] = yield [requestOf(planned)];
    this.history.push({ ...recordOf(planned, { ...response!, atNs }), callNs, label: 'copy' });
  }

  check(): void {
    const anomaly = checkListAppend(this.history);
    if (anomaly !== null) throw new TransactionViolation(anomaly.explanation);
  }

  private readAll(): Planned {
    return { steps: this.lists.map((key) => ({ op: 'read', key, elements: [] })), form: 'MULTI' };
  }

  private newList(): { readonly key: string; appends: number } {
    const key = `tx:{log${this.lists.length}}`;
    this.lists.push(key);
    return { key, appends: 0 };
  }

  private draw(prng: Prng): Planned {
    const form = prng.pick([
      'command',
      'command',
      'MULTI',
      'MULTI',
      'script',
      'script with an undeclared key',
    ] as const);
    const length = form === 'MULTI' || form === 'script' ? prng.between(2, STEPS_MAX) : 1;
    const appendChance = prng.pick([0, 0.5, 0.5, 1]);
    const steps = Array.from({ length }, (): ListStep => {
      const place = prng.below(ACTIVE_LISTS);
      const list = this.active[place]!;
      if (!prng.chance(appendChance)) return { op: 'read', key: list.key, elements: [] };
      if (++list.appends === APPENDS_PER_LIST) this.active[place] = this.newList();
      return { op: 'append', key: list.key, element: String(list.appends) };
    });
    return { steps, form };
  }

  private *send(pipeline: readonly Planned[]): Round<boolean> {
    const callNs = nowNs(this.world.loop);
    const replies = yield pipeline.map(requestOf);
    const first = this.history.length;
    for (const [i, planned] of pipeline.entries()) {
      // A connection's commands keep their order if they have a key in common (RR1 in docs/internals/spec.md).
      const sharesKey = ({ steps }: Planned): boolean =>
        steps.some((a) => planned.steps.some((b) => a.key === b.key));
      const after = pipeline.slice(0, i).flatMap((earlier, k) => (sharesKey(earlier) ? [first + k] : []));
      this.history.push({ ...recordOf(planned, replies[i]!), callNs, after, label: planned.form });
    }
    return replies.every(({ status }) => status === 'ok');
  }
}

function requestOf({ steps, form }: Planned): Request {
  const commands = steps.map((step) =>
    step.op === 'read' ? ['LRANGE', step.key, '0', '-1'] : ['RPUSH', step.key, step.element],
  );
  if (form === 'command') return commands;
  if (form === 'MULTI') return multi(...commands);
  const keys = steps.map(({ key }) => (form === 'script' ? key : `${key}neighbor`));
  return [
    script(RUN_STEPS, keys, ...steps.flatMap((step) => [step.key, step.op === 'read' ? '' : step.element])),
  ];
}

function recordOf({ steps, form }: Planned, { status, reply, atNs }: Reply): Omit<ListTransaction, 'callNs'> {
  if (reply === undefined) return { steps, status, returnNs: null };
  const replies = form === 'command' ? [reply] : itemsOf(reply);
  const replied = steps.map((step, i): ListStep => {
    const own = replies[i];
    if (step.op === 'read') return { ...step, elements: itemsOf(own).map(show) };
    if (own?.kind !== 'int') throw new UnexpectedReply(`RPUSH was answered by ${JSON.stringify(own)}`);
    return { ...step, length: own.value };
  });
  return { steps: replied, status, returnNs: atNs };
}

/**
 * Wraps the ordinary clients' operations in transactions, on the same keys and in the same history. Locks therefore
 * interact with the SDK's follower reads and versions, and with expiry and eviction. The linearizability check verifies
 * the result.
 */
export class SharedKeysWorkload implements Workload {
  readonly name = 'shared keys';
  readonly database = 0;

  constructor(private readonly world: ClientWorld) {}

  *round(prng: Prng): Round {
    const { history, loop, wallMs } = this.world;
    const operations = new Map<string, readonly [KeyRequest, OpenOperation]>();
    while (operations.size < 3) {
      const client = history.freshClient();
      const request = new KeyWorkload(prng, wallMs).next(client);
      if (request.database !== 0 || request.parts[0]?.startsWith('EVAL')) continue;
      const { op, key, value, ttlMs } = request;
      const times = { callNs: nowNs(loop), connection: -client, position: 0 };
      operations.set(key, [request, { client, op, key, value, expected: null, ttlMs, ...times }]);
    }
    const all = [...operations.values()];
    const [response] = yield [multi(...all.map(([{ parts }]) => parts))];
    const { status, reply, atNs } = response!;
    for (const [i, [request, operation]] of all.entries()) {
      const outcome =
        reply === undefined ? { status, output: null } : interpretReply(request, itemsOf(reply)[i]!);
      if (outcome === null)
        throw new UnexpectedReply(`${request.parts.join(' ')} in ${JSON.stringify(reply)}`);
      history.begin(operation);
      history.end(operation, outcome.status, outcome.output, atNs);
    }
  }

  /** The run reads these keys at its end. */
  *audit(): Round<boolean> {
    const [response] = yield [[['PING']]];
    return response?.status === 'ok';
  }
}
