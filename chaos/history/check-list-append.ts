/**
 * Checks that a history of transactions on lists is strictly serializable, using the same method as Jepsen's Elle.
 *
 * Transactions only append unique elements and read whole lists. The longest read of a list therefore gives the order
 * of its appends, and every read shows exactly which appends preceded it. These facts and the real-time order form a
 * dependency graph, and a serial order exists if the graph has no cycle. Apart from one sort, time and memory are
 * linear in the size of the history. Read every list at the end of a run, or the order of its last appends stays
 * unknown.
 */
import { DependencyGraph, type Dependency } from './dependency-graph.js';
import type { HistoryStatus } from './history-record.js';

export type ListStep =
  /** `element` is unique in its list. `length` is RPUSH's reply, if known. */
  | { readonly op: 'append'; readonly key: string; readonly element: string; readonly length?: number }
  /** `elements` is ignored unless the transaction's status is `ok`. A missing key is an empty list. */
  | { readonly op: 'read'; readonly key: string; readonly elements: readonly string[] };

export interface ListTransaction {
  readonly steps: readonly ListStep[];
  /** `fail` means definitely not applied. `unknown` means applied in full at any time after the call, or never. */
  readonly status: HistoryStatus;
  /** For a stale read, subtract its staleness bound from the call time. */
  readonly callNs: number;
  /** Ignored unless the status is `ok`. */
  readonly returnNs: number | null;
  /**
   * The indexes of transactions that must precede this one if they are `ok`, such as earlier transactions in its
   * pipeline.
   */
  readonly after?: readonly number[];
  /** Shown in explanations, such as "EVAL through n2". */
  readonly label?: string;
}

export type ListAnomalyKind =
  | 'garbage-read'
  | 'duplicate'
  | 'aborted-read'
  | 'intermediate-read'
  | 'incompatible-order'
  /** A transaction contradicts its own steps. */
  | 'internal'
  | 'cycle';

export interface ListAnomaly {
  readonly kind: ListAnomalyKind;
  /** Indexes into the history. */
  readonly transactions: readonly number[];
  /** A multi-line text that describes the anomaly and lists the transactions involved. */
  readonly explanation: string;
}

interface Append {
  readonly transaction: number;
  readonly element: string;
  readonly length: number | undefined;
  /** The same transaction's previous append to this list. */
  readonly previous: Append | undefined;
  isLastOfTransaction: boolean;
  /** The element's index in the longest read, or -1. */
  position: number;
}

interface List {
  readonly key: string;
  readonly appends: Map<string, Append>;
  /** For each transaction that read the list, the number of elements that it saw, excluding its own appends. */
  readonly lengthsSeen: Map<number, number>;
  longest: readonly string[];
  longestReader: number;
}

/** Returns the first anomaly, or null if the history is strictly serializable. */
export function checkListAppend(history: readonly ListTransaction[]): ListAnomaly | null {
  return new ListAppendCheck(history).run();
}

class ListAppendCheck {
  private readonly lists = new Map<string, List>();
  /** A transaction with an unknown outcome counts as committed if any read saw one of its appends. */
  private readonly isCommitted: boolean[];
  private readonly graph: DependencyGraph;

  constructor(private readonly history: readonly ListTransaction[]) {
    this.isCommitted = history.map(({ status }) => status === 'ok');
    this.graph = new DependencyGraph(history.length);
  }

  run(): ListAnomaly | null {
    let anomaly: ListAnomaly | null = null;
    for (let t = 0; t < this.history.length; t++) anomaly ??= this.collect(t);
    for (const list of this.lists.values()) anomaly ??= this.placeAppends(list);
    for (const list of this.lists.values()) anomaly ??= this.checkAppends(list) ?? this.checkReads(list);
    if (anomaly !== null) return anomaly;

    for (const list of this.lists.values()) this.addDataDependencies(list);
    this.addTimeDependencies();
    const cycle = this.graph.findCycle();
    if (cycle === null) return null;
    const reasons = cycle.map(
      ({ from, to, dependency }) =>
        `\n  T${from} before T${to} (${dependency.kind}): ${dependency.why(from, to)}`,
    );
    return this.anomaly(
      'cycle',
      `no serial order exists${reasons.join('')}`,
      ...cycle.map(({ from }) => from),
    );
  }

  /** Indexes a transaction's steps by list, and checks that its reads agree with each other and with earlier reads. */
  private collect(t: number): ListAnomaly | null {
    const { steps, status } = this.history[t]!;
    const ownAppends = new Map<List, Append[]>();
    for (const step of steps) {
      const list = this.listOf(step.key);
      const own = ownAppends.get(list) ?? [];
      ownAppends.set(list, own);
      if (step.op === 'append') {
        const { element } = step;
        if (list.appends.has(element))
          throw new Error(`the workload appended ${element} to ${list.key} twice`);
        const previous = own.at(-1);
        if (previous !== undefined) previous.isLastOfTransaction = false;
        const length = status === 'ok' ? step.length : undefined;
        const append = { transaction: t, element, length, previous, isLastOfTransaction: true, position: -1 };
        own.push(append);
        list.appends.set(element, append);
      } else if (status === 'ok') {
        const anomaly = this.collectRead(t, list, step.elements, own);
        if (anomaly !== null) return anomaly;
      }
    }
    return null;
  }

  private collectRead(t: number, list: List, elements: readonly string[], own: Append[]): ListAnomaly | null {
    const seen = elements.length - own.length;
    if (own.some(({ element }, i) => elements[seen + i] !== element)) {
      return this.anomaly(
        'internal',
        `T${t} read ${list.key}, but the list didn't end with T${t}'s own appends`,
        t,
      );
    }
    if ((list.lengthsSeen.get(t) ?? seen) !== seen) {
      return this.anomaly('internal', `${list.key} changed between two reads of T${t}`, t);
    }
    list.lengthsSeen.set(t, seen);
    const { longest, longestReader } = list;
    const at = elements.findIndex((element, i) => i < longest.length && element !== longest[i]);
    if (at >= 0) {
      const what = `element ${at} of ${list.key} is ${longest[at]} for T${longestReader}, and ${elements[at]} for T${t}`;
      return this.anomaly('incompatible-order', what, longestReader, t);
    }
    if (elements.length > longest.length) {
      list.longest = elements;
      list.longestReader = t;
    }
    return null;
  }

  /** Every read is a prefix of the longest read, so only the longest read's elements need to be checked. */
  private placeAppends({ key, appends, longest, longestReader: reader }: List): ListAnomaly | null {
    for (const [position, element] of longest.entries()) {
      const append = appends.get(element);
      if (append === undefined) {
        return this.anomaly(
          'garbage-read',
          `T${reader} read ${element} in ${key}, which nobody appended`,
          reader,
        );
      }
      const writer = append.transaction;
      if (append.position >= 0) {
        return this.anomaly('duplicate', `T${reader} read ${element} twice in ${key}`, writer, reader);
      }
      if (this.history[writer]!.status === 'fail') {
        const what = `T${reader} read ${element} in ${key}, but T${writer}, which appended it, failed`;
        return this.anomaly('aborted-read', what, writer, reader);
      }
      append.position = position;
      this.isCommitted[writer] = true;
    }
    return null;
  }

  private checkAppends({ key, appends, longest, longestReader: reader }: List): ListAnomaly | null {
    for (const { transaction: t, element, length, previous, position } of appends.values()) {
      if (
        previous !== undefined &&
        position >= 0 &&
        (previous.position < 0 || previous.position > position)
      ) {
        const what = `T${reader} read ${element} in ${key} without ${previous.element} before it`;
        return this.anomaly('incompatible-order', what, t, reader);
      }
      if (length !== undefined && (position >= 0 ? length !== position + 1 : length <= longest.length)) {
        const what = `T${t} got a reply that ${element} is element ${length - 1} of ${key}, but T${reader} read a different order`;
        return this.anomaly('incompatible-order', what, t, reader);
      }
    }
    return null;
  }

  private checkReads({ key, appends, longest, lengthsSeen }: List): ListAnomaly | null {
    for (const [reader, seen] of lengthsSeen) {
      if (seen === 0) continue;
      const { transaction: writer, element, isLastOfTransaction } = appends.get(longest[seen - 1]!)!;
      if (writer === reader) {
        return this.anomaly('internal', `T${reader} read ${element} in ${key} before it appended it`, reader);
      }
      if (!isLastOfTransaction) {
        const what = `T${reader} read ${key} up to ${element}, in the middle of T${writer}'s appends`;
        return this.anomaly('intermediate-read', what, writer, reader);
      }
    }
    return null;
  }

  private addDataDependencies({ key, appends, longest, lengthsSeen }: List): void {
    const { graph } = this;
    const ww: Dependency = { kind: 'ww', why: (a, b) => `T${b} appended to ${key} after T${a}` };
    const wr: Dependency = { kind: 'wr', why: (a, b) => `T${b} saw T${a}'s append to ${key}` };
    const rw: Dependency = { kind: 'rw', why: (a, b) => `T${a} read ${key} without T${b}'s append` };
    const writers = longest.map((element) => appends.get(element)!.transaction);
    for (let i = 1; i < writers.length; i++) graph.add(writers[i - 1]!, writers[i]!, ww);

    // Committed appends that no read saw come after all other appends, in an unknown order.
    const unseenWriters = new Set<number>();
    for (const { transaction, position } of appends.values()) {
      if (position < 0 && this.isCommitted[transaction]) unseenWriters.add(transaction);
    }
    const beforeUnseen = graph.addJunction();
    for (const writer of unseenWriters) {
      if (writers.length > 0) graph.add(writers.at(-1)!, writer, ww);
      graph.add(beforeUnseen, writer, rw);
    }

    // A reader that saw the whole list precedes the writers of the unseen appends, through the junction `beforeUnseen`.
    // If the reader is itself one of those writers, the junction would make it depend on itself, so it gets direct
    // edges instead. Two such readers form a cycle.
    let firstReadingWriter = -1;
    for (const [reader, seen] of lengthsSeen) {
      if (seen > 0) graph.add(writers[seen - 1]!, reader, wr);
      if (seen < writers.length) graph.add(reader, writers[seen]!, rw);
      else if (!unseenWriters.has(reader)) graph.add(reader, beforeUnseen, rw);
      else if (firstReadingWriter >= 0) graph.add(reader, firstReadingWriter, rw);
      else {
        firstReadingWriter = reader;
        for (const writer of unseenWriters) graph.add(reader, writer, rw);
      }
    }
  }

  /**
   * Adds the real-time order as a chain of junctions (graph nodes that aren't transactions), one for each reply. A
   * transaction follows the last reply before its call.
   */
  private addTimeDependencies(): void {
    const { graph, history } = this;
    const realTime: Dependency = {
      kind: 'real-time',
      why: (a, b) => `T${a} returned before T${b} was called`,
    };
    const connection: Dependency = { kind: 'connection', why: (a, b) => `T${a} was sent before T${b}` };
    const events: { t: number; atNs: number; isReturn: boolean }[] = [];
    for (const [t, { status, callNs, returnNs, after = [] }] of history.entries()) {
      if (!this.isCommitted[t]) continue;
      events.push({ t, atNs: callNs, isReturn: false });
      if (status === 'ok' && returnNs !== null) events.push({ t, atNs: returnNs, isReturn: true });
      for (const earlier of after) if (history[earlier]!.status === 'ok') graph.add(earlier, t, connection);
    }
    // Calls sort before returns with the same timestamp, so that such transactions count as concurrent.
    events.sort((a, b) => a.atNs - b.atNs || Number(a.isReturn) - Number(b.isReturn));
    let now = graph.addJunction();
    for (const { t, isReturn } of events) {
      if (isReturn) {
        const next = graph.addJunction();
        graph.add(now, next, realTime);
        graph.add(t, next, realTime);
        now = next;
      } else graph.add(now, t, realTime);
    }
  }

  private listOf(key: string): List {
    let list = this.lists.get(key);
    if (list === undefined) {
      list = { key, appends: new Map(), lengthsSeen: new Map(), longest: [], longestReader: -1 };
      this.lists.set(key, list);
    }
    return list;
  }

  private anomaly(kind: ListAnomalyKind, what: string, ...involved: number[]): ListAnomaly {
    const transactions = [...new Set(involved)];
    const words = new Set(what.split(/,?\s+/));
    const lines = transactions.map((t) => `  T${t}: ${describeTransaction(this.history[t]!, words)}`);
    return { kind, transactions, explanation: [`${kind}: ${what}`, ...lines].join('\n') };
  }
}

const ELEMENTS_SHOWN = 4;
const STEPS_SHOWN = 8;

/** For a long transaction, shows only the steps whose keys appear in the explanation. */
function describeTransaction(
  { steps, status, callNs, returnNs, label }: ListTransaction,
  words: ReadonlySet<string>,
): string {
  const relevant = steps.length > STEPS_SHOWN ? steps.filter(({ key }) => words.has(key)) : steps;
  const texts = relevant.map((step) => {
    if (step.op === 'append') return `append ${step.key} ${step.element}`;
    if (status !== 'ok') return `read ${step.key}`;
    const hidden = step.elements.length - ELEMENTS_SHOWN;
    const shown = step.elements.slice(-ELEMENTS_SHOWN).join(' ');
    return `read ${step.key} [${hidden > 0 ? `(${hidden} more) ` : ''}${shown}]`;
  });
  if (relevant.length < steps.length) texts.push(`${steps.length - relevant.length} other steps`);
  const ms = (ns: number): string => `${(ns / 1e6).toFixed(3)} ms`;
  const end = status === 'ok' && returnNs !== null ? `, returned at ${ms(returnNs)}` : '';
  return `${texts.join(', ')} (${label === undefined ? '' : `${label}, `}${status}, called at ${ms(callNs)}${end})`;
}
