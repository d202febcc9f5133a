/**
 * Collects the facts that a script needs, and appends them to its request
 * (docs/design/data.md#facts-for-scripts). The arguments are those of EVAL. In a transaction, the facts are collected when
 * the script is queued, so they may be outdated by the time of EXEC.
 */
import { ByteReader, ByteWriter, copyBytes, EMPTY_BYTES } from '../../../../foundation/base/index.js';
import { internalClient, Request } from '../../../gateway/port.js';
import {
  beginCall,
  hasWord,
  HeaderFlag,
  lengthOf,
  putDatabase,
  putValue,
  putWord,
  Tag,
  type Arguments,
} from '../../../../shard/protocol/index.js';
import { commandNamed, Fact, putFact } from '../../../../shard/kv/index.js';
import { keyCountOf, putFacts } from '../../script-calls.js';
import type { ChannelPart, ScriptNeeds } from '../../script-needs.js';
import type { CommandContext } from '../command-context.js';
import { MAPPED_NAME_BYTES_MAX } from '../limits.js';
import { nameOfBytes } from '../pubsub/subscriptions.js';

const FIRST_KEY = 3;
const PUBLISHING = ['publish', 'spublish'];
/** The limits on the keys or channels that are looked up for one script. */
const NAMES_MAX = 128;
const NAME_BYTES_MAX = 512;
/** A transaction's later scripts share their facts once it has this much. */
const FACTS_BYTES_MAX = 128 * 1024;
const ENTRY_BYTES = 128;
const IDLE_TIME_MS_MAX = 2000;
const IDLE_TIME = commandNamed('object|idletime');

function needsSubscribers({ subscribers }: ScriptNeeds, args: Arguments): boolean {
  return subscribers === 'ifNamed' ? hasWord(args, FIRST_KEY, PUBLISHING) : subscribers;
}

function needsFacts(needs: ScriptNeeds, args: Arguments): boolean {
  return needs.idleTimes || needsSubscribers(needs, args);
}

/** Implements `NodeCommand.prepare`. */
export function prepareFacts(c: CommandContext, needs: ScriptNeeds | undefined, done: () => void): boolean {
  return needs === undefined || !needsFacts(needs, c.args) || collect(c, needs, done);
}

function collect(c: CommandContext, needs: ScriptNeeds, done: () => void): boolean {
  const { args, server } = c;
  const w = new ByteWriter(64);
  let missing = 1;
  const expect = (): (() => void) => {
    missing++;
    return () => {
      if (--missing > 0) return;
      keep(c, w.take());
      done();
    };
  };
  const keysEnd = needs.idleTimes
    ? Math.min(args.count, FIRST_KEY + Math.min(keyCountOf(args), NAMES_MAX))
    : 0;
  for (let at = FIRST_KEY; at < keysEnd; at++)
    if (lengthOf(args, at) <= NAME_BYTES_MAX)
      putIdleTime(c, copyBytes(args.bytes, args.start(at), args.end(at)), w, expect());
  if (needsSubscribers(needs, args)) {
    const collected = expect();
    const isShared = (c.client.transaction.scriptFacts?.bytes ?? 0) > FACTS_BYTES_MAX;
    server.messages.facts.collect(
      likelyChannels(needs, args),
      needs.hasOtherChannels || isShared,
      (facts) => {
        w.bytes(facts);
        collected();
      },
    );
  }
  if (--missing === 0) keep(c, w.take());
  return missing === 0;
}

function keep({ client: { transaction } }: CommandContext, facts: Uint8Array): void {
  const kept = (transaction.scriptFacts ??= {
    byIndex: new Map<number, Uint8Array>(),
    latest: facts,
    bytes: 0,
  });
  kept.latest = facts;
  if (!transaction.isOpen || kept.bytes > FACTS_BYTES_MAX) return;
  kept.byIndex.set(transaction.queuedCount, facts);
  kept.bytes += ENTRY_BYTES + facts.length;
}

/**
 * The channels that the script's text spells out. If it has others, also its keys, arguments and strings, and then each
 * string joined to a key or argument.
 */
function likelyChannels({ strings, channels, hasOtherChannels }: ScriptNeeds, args: Arguments): Set<string> {
  const textOfPart = (part: ChannelPart): string => {
    if (typeof part === 'string') return part;
    const at = FIRST_KEY - 1 + part.index + (part.isKey ? 0 : keyCountOf(args));
    const isUsable = at >= FIRST_KEY && at < args.count && lengthOf(args, at) <= MAPPED_NAME_BYTES_MAX;
    return isUsable ? nameOfBytes(args.bytes, args.start(at), args.end(at)) : '';
  };
  const spelled = channels
    .map((parts) => parts.map(textOfPart).join(''))
    .filter(({ length }) => length <= MAPPED_NAME_BYTES_MAX);
  if (!hasOtherChannels) return new Set(spelled);
  const words: string[] = [];
  for (let at = FIRST_KEY; at < Math.min(args.count, NAMES_MAX); at++)
    if (lengthOf(args, at) <= NAME_BYTES_MAX)
      words.push(nameOfBytes(args.bytes, args.start(at), args.end(at)));
  const names = new Set([...spelled, ...words, ...strings]);
  for (const word of words)
    for (const text of strings) if (names.size < NAMES_MAX) names.add(text + word).add(word + text);
  return names;
}

/** If the key is missing or the read fails, the idle time is 0. */
function putIdleTime(
  { server, client }: CommandContext,
  key: Uint8Array,
  w: ByteWriter,
  done: () => void,
): void {
  const { gateway, clock } = server;
  const call = new ByteWriter(64);
  beginCall(call, IDLE_TIME, HeaderFlag.withVersion);
  putDatabase(call.buffer, 0, client.database);
  putWord(call, IDLE_TIME.word);
  putValue(call, key);
  const onResult = (_token: number, bytes: Uint8Array, start: number, end: number): void => {
    const r = new ByteReader(bytes, start, end);
    const isKnown = r.u8() === Tag.array && r.u32() === 2 && r.u8() === Tag.int;
    const [seconds, , version] = isKnown ? [r.u64(), r.u8(), r.u64()] : [0, 0, 0];
    putFact(w, Fact.idleTime, seconds, key, version);
    done();
  };
  const request = Request.of(call.view(), clock.monoMs() + IDLE_TIME_MS_MAX);
  gateway.submit(internalClient(onResult), request.toSlot(gateway.placements.slotOf(client.database, key)));
}

/** Appends the facts, if any, to the script that was just encoded in `scratch`. */
export function appendFacts(c: CommandContext, needs: ScriptNeeds): void {
  const { client, server, args } = c;
  const { tracking, transaction } = client;
  const kept = transaction.scriptFacts;
  const isClusterMode = needs.mayDependOnMode && c.routing.mode === 'moved';
  if (kept === null && tracking === null && !isClusterMode) return;
  const w = new ByteWriter(64);
  if (kept !== null && needsFacts(needs, args)) w.bytes(kept.byIndex.get(c.queuedIndex ?? -1) ?? kept.latest);
  if (c.queuedIndex === undefined) transaction.scriptFacts = null;
  if (tracking?.remembersReads === true && needs.mayRead) putFact(w, Fact.readsTracked, c.id, EMPTY_BYTES);
  if (tracking?.options.noLoop === true) putFact(w, Fact.writesTracked, c.id, EMPTY_BYTES);
  if (isClusterMode) putFact(w, Fact.clusterMode, 1, EMPTY_BYTES);
  if (w.length > 0 && client.user !== null) putFacts(server.scratch, client.user.permissions, w.view());
}
