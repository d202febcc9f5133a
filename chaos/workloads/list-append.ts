/**
 * Transactions that append unique elements to a few keys in different shards, and read whole keys. The workload records
 * a history, in which chaos/history/check-list-append.ts searches for a serial order. Keys are lists, or strings in which
 * each element is followed by a space. With strings, MGET, WATCH and the SDK's transactions are tested too.
 */
import type { Prng } from '../../src/foundation/base/index.js';
import type { Reply } from '../clients/resp-client.js';
import type { ListStep, ListTransaction } from '../history/check-list-append.js';
import {
  isSdkRequest,
  itemsOf,
  multi,
  script,
  UnexpectedReply,
  watchAndChange,
  type Change,
  type Command,
  type Outcome,
  type Request,
  type RequestKinds,
  type Round,
  type Workload,
} from './workload.js';

const PIPELINED_MAX = 4;
const STEPS_MAX = 4;
const STRINGS_MAX = 3;
const WATCH_CHANCE = 0.2;
const READ_ONLY_SDK_TRANSACTION_CHANCE = 0.3;

/** Runs steps on lists. Takes each step's key and element from ARGV. An empty element means a read. */
const RUN_STEPS = `local replies = {}
  for i = 1, #ARGV, 2 do
    local key, element = ARGV[i], ARGV[i + 1]
    replies[#replies + 1] = element == '' and redis.call('LRANGE', key, 0, -1) or redis.call('RPUSH', key, element)
  end
  return replies`;
/** Runs any commands. For each command, ARGV holds the number of words, followed by the words. */
const RUN_COMMANDS = `local replies, at = {}, 1
  while at <= #ARGV do
    local last = at + ARGV[at]
    replies[#replies + 1] = redis.call(unpack(ARGV, at + 1, last))
    at = last + 1
  end
  return replies`;

/** Kinds are repeated to weight the random choice. */
const KINDS = ['command', 'command', 'MULTI', 'MULTI', 'script', 'script with an undeclared key'] as const;
const STRING_KINDS = ['MGET', 'SDK MGET', 'SDK transaction'] as const;
type Kind = (typeof KINDS)[number] | (typeof STRING_KINDS)[number];

export interface ListAppendOptions {
  readonly nowNs: () => number;
  readonly kinds: RequestKinds;
  /** Names the key with this number. Each name needs its own hash tag. */
  readonly keyOf: (number: number, type: KeyType) => string;
  /** How many keys are in use at a time. Fewer keys cause more conflicts. `strings` is 0 or at least 2. */
  readonly activeKeys: { readonly lists: number; readonly strings: number };
  /** After this many appends a key is replaced, which keeps reads short. */
  readonly appendsPerKey: number;
  /** Names the element for a key's nth append. */
  readonly elementOf: (keyNumber: number, n: number) => string;
}

type KeyType = 'list' | 'string';

interface ActiveKey {
  readonly number: number;
  readonly key: string;
  readonly type: KeyType;
  appends: number;
}

interface Planned {
  readonly kind: Kind | 'WATCH';
  readonly steps: readonly ListStep[];
}

export class ListAppendWorkload implements Workload {
  readonly name = 'list-append';
  readonly history: ListTransaction[] = [];
  /** Every key that was ever active. */
  private readonly types = new Map<string, KeyType>();
  /** The lists come first. */
  private readonly active: ActiveKey[];

  constructor(private readonly options: ListAppendOptions) {
    const { lists, strings } = options.activeKeys;
    this.active = Array.from({ length: lists + strings }, (_, i) =>
      this.newKey(i < lists ? 'list' : 'string'),
    );
  }

  /** Every key that was ever active. */
  get keys(): string[] {
    return [...this.types.keys()];
  }

  *round(prng: Prng): Round {
    const { activeKeys, kinds, nowNs } = this.options;
    if (activeKeys.strings === 0 || !prng.chance(WATCH_CHANCE)) {
      yield* this.send(Array.from({ length: prng.between(1, PIPELINED_MAX) }, () => this.draw(prng)));
      return;
    }
    const steps = this.drawStringSteps(prng, true);
    const callNs = nowNs();
    const outcome = yield* watchAndChange(keysOf(steps), changeOf(steps));
    kinds.count('WATCH', outcome);
    this.history.push({ ...this.recordOf({ kind: 'WATCH', steps }, outcome), callNs });
  }

  audit(keys = this.keys): Round<boolean> {
    return this.send([{ kind: 'MULTI', steps: keys.map(readOf) }]);
  }

  /** Reads a copy, such as a restored backup, that must show a moment between these two times. */
  *auditCopy(callNs: number, atNs: number): Round {
    const planned = { kind: 'MULTI', steps: this.keys.map(readOf) } as const;
    const [outcome] = (yield [this.requestOf(planned)]) as [Outcome];
    this.history.push({ ...this.recordOf(planned, { ...outcome, atNs }), callNs, label: 'copy' });
  }

  private newKey(type: KeyType): ActiveKey {
    const number = this.types.size;
    const key = this.options.keyOf(number, type);
    this.types.set(key, type);
    return { number, key, type, appends: 0 };
  }

  private appendTo(active: ActiveKey): ListStep {
    const { appendsPerKey, elementOf } = this.options;
    if (++active.appends === appendsPerKey)
      this.active[this.active.indexOf(active)] = this.newKey(active.type);
    return { op: 'append', key: active.key, element: elementOf(active.number, active.appends) };
  }

  private draw(prng: Prng): Planned & { readonly kind: Kind } {
    const { activeKeys, kinds } = this.options;
    const possible = activeKeys.strings === 0 ? KINDS : [...KINDS, ...STRING_KINDS];
    const { kind } = kinds.pick(
      prng,
      possible.map((name) => ({ kind: name })),
    );
    if (kind === 'MGET' || kind === 'SDK MGET') return { kind, steps: this.drawStringSteps(prng, false) };
    if (kind === 'SDK transaction')
      return { kind, steps: this.drawStringSteps(prng, !prng.chance(READ_ONLY_SDK_TRANSACTION_CHANCE)) };
    const length = kind === 'MULTI' || kind === 'script' ? prng.between(2, STEPS_MAX) : 1;
    const appendChance = prng.pick([0, 0.5, 0.5, 1]);
    const steps = Array.from({ length }, () => {
      const active = prng.pick(this.active);
      return prng.chance(appendChance) ? this.appendTo(active) : readOf(active.key);
    });
    return { kind, steps };
  }

  /**
   * Reads some strings, and then optionally appends to the first one or two. Leaving the rest unchanged can expose
   * write skew.
   */
  private drawStringSteps(prng: Prng, appends: boolean): ListStep[] {
    const strings = prng.shuffle(this.active.slice(this.options.activeKeys.lists));
    const read = strings.slice(0, prng.between(2, STRINGS_MAX));
    const written = appends ? read.slice(0, prng.between(1, 2)) : [];
    return [...read.map(({ key }) => readOf(key)), ...written.map((active) => this.appendTo(active))];
  }

  private *send(pipeline: readonly (Planned & { readonly kind: Kind })[]): Round<boolean> {
    const { kinds, nowNs } = this.options;
    const callNs = nowNs();
    const requests = pipeline.map((planned) => this.requestOf(planned));
    const outcomes = yield requests;
    const first = this.history.length;
    // A connection's commands keep their order if they have a key in common (RR1 in docs/design/guarantees.md).
    const orderedKeys = pipeline.map(({ steps }, i) =>
      isSdkRequest(requests[i] as Request) ? [] : keysOf(steps),
    );
    for (const [i, planned] of pipeline.entries()) {
      const outcome = outcomes[i] as Outcome;
      const after = orderedKeys
        .slice(0, i)
        .flatMap((earlier, k) => (earlier.some((key) => orderedKeys[i]?.includes(key)) ? [first + k] : []));
      kinds.count(planned.kind, outcome);
      this.history.push({ ...this.recordOf(planned, outcome), callNs, after });
    }
    return outcomes.every(({ status }) => status === 'ok');
  }

  private requestOf({ kind, steps }: Planned & { readonly kind: Kind }): Request {
    const commands = steps.map((step) => this.commandOf(step));
    const keys = steps.map(({ key }) => key);
    switch (kind) {
      case 'command':
        return commands;
      case 'MULTI':
        return multi(...commands);
      case 'script':
        return [this.scriptOf(steps, keys)];
      case 'script with an undeclared key':
        return [this.scriptOf(steps, [`${keys[0]}neighbor`])];
      case 'MGET':
        return [['MGET', ...keys]];
      case 'SDK MGET':
        return { sdk: 'call', command: ['MGET', ...keys] };
      case 'SDK transaction':
        return { sdk: 'transaction', keys: keysOf(steps), change: changeOf(steps) };
    }
  }

  private commandOf(step: ListStep): Command {
    const { key } = step;
    if (step.op === 'read') return this.isList(key) ? ['LRANGE', key, '0', '-1'] : ['GET', key];
    return this.isList(key) ? ['RPUSH', key, step.element] : ['APPEND', key, `${step.element} `];
  }

  private scriptOf(steps: readonly ListStep[], declaredKeys: readonly string[]): Command {
    if (steps.every(({ key }) => this.isList(key))) {
      const args = steps.flatMap((step) => [step.key, step.op === 'read' ? '' : step.element]);
      return script(RUN_STEPS, declaredKeys, ...args);
    }
    const args = steps
      .map((step) => this.commandOf(step))
      .flatMap((words) => [String(words.length), ...words]);
    return script(RUN_COMMANDS, declaredKeys, ...args);
  }

  private recordOf(
    { kind, steps }: Planned,
    { status, reply, atNs }: Outcome,
  ): Omit<ListTransaction, 'callNs'> {
    if (reply === undefined) return { steps, status, returnNs: null, label: kind };
    const replies = kind === 'command' ? [reply] : itemsOf(reply);
    const replied = steps.map((step, i) => this.withReply(step, replies[i]));
    return { steps: replied, status, returnNs: atNs, label: kind };
  }

  private withReply(step: ListStep, reply: Reply | undefined): ListStep {
    if (this.isList(step.key)) {
      if (step.op === 'read') return { ...step, elements: itemsOf(reply) as string[] };
      if (typeof reply === 'number') return { ...step, length: reply };
    } else {
      if (step.op === 'append') return step;
      if (typeof reply === 'string' || reply === null) return { ...step, elements: elementsOf(reply) };
    }
    throw new UnexpectedReply(`${this.commandOf(step).join(' ')} got the reply ${JSON.stringify(reply)}`);
  }

  private isList(key: string): boolean {
    return this.types.get(key) === 'list';
  }
}

/** The elements in the reply to GET or LRANGE. */
export function elementsOf(value: string | readonly string[] | null): readonly string[] {
  return typeof value === 'string' ? value.trimEnd().split(' ') : (value ?? []);
}

function readOf(key: string): ListStep {
  return { op: 'read', key, elements: [] };
}

function keysOf(steps: readonly ListStep[]): string[] {
  return [...new Set(steps.map(({ key }) => key))];
}

/** Converts the steps from `drawStringSteps` to a `Change`. */
function changeOf(steps: readonly ListStep[]): Change {
  return (values) =>
    steps
      .filter((step) => step.op === 'append')
      .map(({ key, element }, i) => [key, `${values[i] ?? ''}${element} `]);
}
