/**
 * The `append` workload. Transactions append unique elements to a few keys in different shards, and read whole keys.
 * chaos/history/check-list-append.ts then searches for a serial order. Half of the keys are lists. The other half are
 * space-separated strings, so that MGET, WATCH with MSET, and the SDK's transactions are tested too.
 */
import type { Prng } from '../../src/base/index.js';
import type { ListStep, ListTransaction } from '../history/check-list-append.js';
import {
  elementsOf,
  isTextKey,
  LIST_KEYS,
  TEXT_KEYS,
  type AppendFindings,
} from '../verdict/check-appends.js';
import type { Reply } from './resp-client.js';
import {
  retryUntilOk,
  runTransactionClients,
  type Change,
  type Outcome,
  type TransactionClient,
  type Words,
} from './transaction-client.js';
import type { ClientContext } from './workers.js';

/**
 * The number of active keys per type. It is low enough for frequent conflicts, but not so low that transactions run one
 * at a time.
 */
const ACTIVE_KEYS = 8;
/** After this many appends a key is replaced, which keeps reads short. */
const APPENDS_PER_KEY = 32;
const STEPS_MAX = 4;
const TEXTS_MAX = 3;
const PIPELINE_CHANCE = 0.2;
const PIPELINE_MAX = 4;
const LAST_READS_AT_ONCE = 100;

/** A Lua script that runs several commands. For each command, ARGV holds the number of words, followed by the words. */
const RUN_ALL = `
local replies, at = {}, 1
while at <= #ARGV do
  local last = at + ARGV[at]
  replies[#replies + 1] = redis.call(unpack(ARGV, at + 1, last))
  at = last + 1
end
return replies`;

/** A way to send a transaction. `send` returns a reply for each step. */
interface Way {
  readonly name: string;
  readonly draw: (prng: Prng, keys: ActiveKeys) => ListStep[];
  readonly send: (client: TransactionClient, steps: readonly ListStep[]) => Promise<Outcome<Reply>>;
  readonly canPipeline: boolean;
}

class ActiveKeys {
  /** Every key that was ever active. */
  readonly all: string[] = [];
  private readonly active = [LIST_KEYS, TEXT_KEYS].flatMap((prefix) =>
    Array.from({ length: ACTIVE_KEYS }, () => ({ prefix, key: this.newKey(prefix), appends: 0 })),
  );
  private elements = 0;

  /** Picks random active keys. The same key may be picked more than once. */
  any(prng: Prng, count: number): string[] {
    return Array.from({ length: count }, () => prng.pick(this.active).key);
  }

  /** Picks at least two different string keys. */
  texts(prng: Prng): string[] {
    const keys = this.active.map(({ key }) => key).filter(isTextKey);
    return prng.shuffle(keys).slice(0, prng.between(2, TEXTS_MAX));
  }

  appendTo(key: string): ListStep {
    const place = this.active.find((active) => active.key === key);
    if (place !== undefined && ++place.appends % APPENDS_PER_KEY === 0) place.key = this.newKey(place.prefix);
    return { op: 'append', key, element: String(++this.elements) };
  }

  private newKey(prefix: string): string {
    const key = `${prefix}${this.all.length}`;
    this.all.push(key);
    return key;
  }
}

const readOf = (key: string): ListStep => ({ op: 'read', key, elements: [] });

function drawSteps(prng: Prng, keys: ActiveKeys, count = prng.between(2, STEPS_MAX)): ListStep[] {
  return keys.any(prng, count).map((key) => (prng.chance(0.5) ? readOf(key) : keys.appendTo(key)));
}

const drawReads = (prng: Prng, keys: ActiveKeys): ListStep[] => keys.texts(prng).map(readOf);

/** Reads some strings and then appends to a subset of them. Leaving the rest unchanged can expose write skew. */
function drawUpdate(prng: Prng, keys: ActiveKeys): ListStep[] {
  const texts = keys.texts(prng);
  return [...texts.map(readOf), ...texts.slice(0, prng.between(1, 2)).map((key) => keys.appendTo(key))];
}

function wordsOf(step: ListStep): Words {
  const { key } = step;
  if (step.op === 'read') return isTextKey(key) ? ['GET', key] : ['LRANGE', key, 0, -1];
  return isTextKey(key) ? ['APPEND', key, `${step.element} `] : ['RPUSH', key, step.element];
}

function keysOf(steps: readonly ListStep[]): string[] {
  return [...new Set(steps.map(({ key }) => key))];
}

function scriptOf(steps: readonly ListStep[]): Words {
  const keys = keysOf(steps);
  return [
    'EVAL',
    RUN_ALL,
    keys.length,
    ...keys,
    ...steps.map(wordsOf).flatMap((words) => [words.length, ...words]),
  ];
}

/** Converts the steps from `drawUpdate` to a `Change`. */
function changeOf(steps: readonly ListStep[]): Change {
  return (values) =>
    steps
      .filter((step) => step.op === 'append')
      .map(({ key, element }, i) => [key, `${values[i] ?? ''}${element} `]);
}

const WAYS: readonly Way[] = [
  {
    name: 'MULTI',
    draw: drawSteps,
    send: (client, steps) => client.multi(steps.map(wordsOf)),
    canPipeline: true,
  },
  {
    name: 'EVAL',
    draw: drawSteps,
    send: (client, steps) => client.command(scriptOf(steps)),
    canPipeline: true,
  },
  {
    name: 'MGET',
    draw: drawReads,
    send: (client, steps) => client.command(['MGET', ...keysOf(steps)]),
    canPipeline: true,
  },
  {
    name: 'one command',
    draw: (prng, keys) => drawSteps(prng, keys, 1),
    send: async (client, [step]) => {
      const outcome = await client.command(wordsOf(step as ListStep));
      return outcome.status === 'ok' ? { status: 'ok', value: [outcome.value] } : outcome;
    },
    canPipeline: true,
  },
  {
    name: 'WATCH',
    draw: drawUpdate,
    send: (client, steps) => client.watched(keysOf(steps), changeOf(steps)),
    canPipeline: false,
  },
  {
    name: 'SDK transaction',
    draw: (prng, keys) => (prng.chance(0.3) ? drawReads : drawUpdate)(prng, keys),
    send: (client, steps) => client.sdkTransaction(keysOf(steps), changeOf(steps)),
    canPipeline: false,
  },
  {
    name: 'SDK MGET',
    draw: drawReads,
    send: (client, steps) => client.sdkCommand(['MGET', ...keysOf(steps)]),
    canPipeline: false,
  },
];
const PIPELINED_WAYS = WAYS.filter(({ canPipeline }) => canPipeline);

function withReplies(steps: readonly ListStep[], replies: readonly Reply[]): ListStep[] {
  return steps.map((step, i) => {
    const reply = replies[i];
    if (step.op === 'read') return { ...step, elements: elementsOf(reply as string | string[] | null) };
    return isTextKey(step.key) ? step : { ...step, length: reply as number };
  });
}

export class AppendClients {
  private readonly keys = new ActiveKeys();
  private readonly history: ListTransaction[] = [];
  private readonly acknowledged = new Map(WAYS.map(({ name }) => [name, 0]));

  constructor(
    private readonly context: ClientContext,
    private readonly prng: Prng,
  ) {}

  run(): Promise<void> {
    return runTransactionClients(this.context, this.prng, (client, prng) => this.step(client, prng));
  }

  /** Reads every key once more, when the cluster is healthy. */
  async finish(): Promise<AppendFindings> {
    const { context, prng, history, keys } = this;
    for (let from = 0; from < keys.all.length; from += LAST_READS_AT_ONCE) {
      const reads = keys.all.slice(from, from + LAST_READS_AT_ONCE).map(readOf);
      const callNs = context.nowNs();
      const replies = await retryUntilOk(context, prng, 'the keys are read', (client) =>
        client.multi(reads.map(wordsOf)),
      );
      const steps = withReplies(reads, replies);
      history.push({ steps, status: 'ok', callNs, returnNs: context.nowNs(), label: 'the last read' });
    }
    return { history, keys: keys.all, acknowledged: this.acknowledged };
  }

  private async step(client: TransactionClient, prng: Prng): Promise<Outcome<unknown>> {
    const { history } = this;
    const ways = prng.chance(PIPELINE_CHANCE)
      ? Array.from({ length: prng.between(2, PIPELINE_MAX) }, () => prng.pick(PIPELINED_WAYS))
      : [prng.pick(WAYS)];
    const first = history.length;
    const outcomes = ways.map(async ({ name, draw, send }) => {
      const steps = draw(prng, this.keys);
      const keys = keysOf(steps);
      // Commands on the same connection take effect in order for each key.
      const after = history
        .slice(first)
        .flatMap((earlier, i) => (earlier.steps.some(({ key }) => keys.includes(key)) ? [first + i] : []));
      const sent = { steps, callNs: this.context.nowNs(), returnNs: null, after, label: name };
      const index = history.push({ ...sent, status: 'unknown' }) - 1;
      const outcome = await send(client, steps);
      const replied = outcome.status === 'ok' ? withReplies(steps, outcome.value as Reply[]) : steps;
      history[index] = { ...sent, steps: replied, status: outcome.status, returnNs: this.context.nowNs() };
      if (outcome.status === 'ok') this.acknowledged.set(name, (this.acknowledged.get(name) ?? 0) + 1);
      return outcome;
    });
    return (await Promise.all(outcomes)).at(-1) as Outcome<unknown>;
  }
}
