/**
 * `cache.call`: runs any data command by name (docs/design/clients.md#the-generic-call).
 *
 * Ordering and sessions are per shard, so a call must wait in the queue of its first key's shard. Unless command-keys.ts
 * lists the command, the client guesses that the first argument is that key. If it isn't, the server runs nothing and
 * returns the key's position, and the client sends the call again. Blocking commands take another path (blocking/).
 *
 * A newer server's command is thus ordered only by its first key. If that isn't its first argument, its first call
 * takes two round trips, and later calls may overtake it.
 *
 * If a popped element can't be decoded, it isn't pushed back. That would be a second write, which can fail, and the
 * next pop would fail on the same element.
 */
import {
  copyBytes,
  decodeExactUtf8,
  EMPTY_BYTES,
  equalBytes,
  hashBytes,
  isBytes,
  QuorateError,
} from '../../foundation/base/index.js';
import { WireWriter } from '../../foundation/base/protobuf/index.js';
import {
  CALL_OPERATION,
  decodeReply,
  errorOfReply,
  MalformedMessage,
  OperationKind,
  type DecodedReply,
} from '../../foundation/cache-codec/index.js';
import { checkOptions, invalidArgument, listOf, readChoice, readFlag } from '../arguments.js';
import type { BlockingCalls } from '../blocking/blocking-calls.js';
import { blockingCommandOf } from '../blocking/blocking-commands.js';
import { Call } from '../calls/call.js';
import { sharedDeadline } from '../calls/multi-step.js';
import type { ClientDeps } from '../client-deps.js';
import { messageOf } from '../client-events.js';
import { CALL_OPTIONS, type CallOptions } from '../client-options.js';
import { evaluateNow } from '../evaluate-now.js';
import {
  decodeString,
  encodeKey,
  encodeValue,
  isPlainObject,
  KEY_BYTES_MAX,
  type Key,
} from '../keys-and-values.js';
import { keyIndexesOf, listsAllKeys } from './command-keys.js';
import { READ_COMMANDS } from './read-commands.js';

/** A string is sent as UTF-8, and a number as decimal text. */
export type CommandArgument = string | Uint8Array | number | bigint;

/** The options of `cache.call`. */
export interface CommandOptions extends CallOptions {
  /** The format of the strings in the reply. Default `'string'`, which requires them to be valid UTF-8. */
  readonly as?: 'string' | 'bytes';
}

/** The options of `cache.eval`. */
export interface EvalOptions extends CommandOptions {
  /** The script's `KEYS`. They decide which shards it runs in. */
  readonly keys?: readonly Key[];
  /** The script's `ARGV`. */
  readonly args?: readonly CommandArgument[];
  /** Runs the script with EVAL_RO. It then can't write, and is retried like any read. Default false. */
  readonly readOnly?: boolean;
}

/**
 * A command's reply, using RESP3 types. A status such as `'OK'` is always a string. An integer is a bigint only outside
 * the safe integer range. A `QuorateError` is an error reply nested in a collection.
 */
export type Reply<Text = string> =
  | null
  | string
  | Text
  | number
  | bigint
  | QuorateError
  | Reply<Text>[]
  | Set<Reply<Text>>
  | Map<Reply<Text>, Reply<Text>>;

const OPTIONS = [...CALL_OPTIONS, 'as'];
const EVAL_OPTIONS = [...OPTIONS, 'keys', 'args', 'readOnly'];
/**
 * A script is retried if it needs keys of another shard, unless a later operation on its keys has completed. So its first
 * runs with each first key are trials (docs/design/moving-keys.md#automatic-placement).
 */
const SCRIPT_TRIALS = 16;
const TRIAL_COUNTERS = 4096;
/** A protobuf field's tag and length. */
const FIELD_HEAD_BYTES_MAX = 6;
/** Room for a call's other fields. */
const CALL_MARGIN_BYTES = 32;

export class CommandCalls {
  /** For unknown commands whose first key isn't their first argument, the key's last known position (starting at 1). */
  private readonly keyPositions = new Map<string, number>();
  /** By a hash of the script's length and first key. */
  private readonly trialCounts = new Uint8Array(TRIAL_COUNTERS);

  /**
   * `onWrite` runs before and after each call that may write. It gets all of the call's arguments, because any argument may be a key
   * that the call changes.
   */
  constructor(
    private readonly deps: ClientDeps,
    private readonly blocking: BlockingCalls,
    private readonly onWrite: (args: readonly Uint8Array[], isDone: boolean) => void,
  ) {}

  /** The last element of `given` may be an options object. */
  async call(command: string, given: readonly unknown[]): Promise<Reply<string | Uint8Array>> {
    if (typeof command !== 'string') throw invalidArgument('command', command, "a name such as 'SETRANGE'");
    const last = given.at(-1);
    const options: CommandOptions | undefined = isPlainObject(last) ? last : undefined;
    checkOptions(options, OPTIONS);
    const asBytes = readChoice('as', options?.as, ['string', 'bytes']) === 'bytes';
    const body = encodeCall(
      command,
      (options === undefined ? given : given.slice(0, -1)).map(encodeArgument),
    );
    // These are views of the call's own copy, because the caller may reuse its buffers.
    const { args } = CALL_OPERATION.decode(body);
    const whole = sharedDeadline(this.deps, options);
    const name = command.toLowerCase();
    const isRead = READ_COMMANDS.has(name);
    const resultOf = (reply: DecodedReply): (() => Reply<string | Uint8Array>) => {
      if (reply.type !== 'error')
        return evaluateNow(() =>
          isRead ? valueOf(reply, asBytes) : resultOfWrite(reply, (reply) => valueOf(reply, asBytes)),
        );
      // The error is created later, so that its stack includes the caller.
      return () => {
        throw errorOfReply(reply.text);
      };
    };
    const send = (indexes: readonly number[]): Promise<ReturnType<typeof resultOf> | number> =>
      this.deps.runner.run('call', whole, () => {
        const [key = EMPTY_BYTES, ...otherKeys] = indexes.map((at) => args[at] ?? EMPTY_BYTES);
        const call = commandCall(key, body, isRead).map((reply) =>
          typeof reply === 'number' ? reply : resultOf(reply),
        );
        return Object.assign(call, { otherKeys, listsAllKeys: listsAllKeys(name) });
      });

    const blocking = blockingCommandOf(command, args);
    if (!isRead) this.onWrite(args, false);
    try {
      let reply = await (blocking === null
        ? send(keyIndexesOf(name, args) ?? [(this.keyPositions.get(name) ?? 1) - 1])
        : this.deps.runner
            .runApart('call', options, (traceParent) => this.blocking.run(blocking, options, traceParent))
            .then(resultOf));
      if (typeof reply === 'number') {
        if (reply > 0) this.keyPositions.set(name, reply);
        reply = await send([reply - 1]);
      }
      if (typeof reply === 'number')
        throw new QuorateError(
          'UNAVAILABLE',
          `${command} was not run, because the nodes disagree about which arguments are keys`,
        );
      return reply();
    } finally {
      if (!isRead) this.onWrite(args, true);
    }
  }

  eval(script: string, options: EvalOptions | undefined): Promise<Reply<string | Uint8Array>> {
    let written: readonly Uint8Array[] = [];
    const result = this.deps.runner.run('eval', options, () => {
      checkOptions(options, EVAL_OPTIONS);
      if (typeof script !== 'string') throw invalidArgument('script', script, 'Lua source code');
      const asBytes = readChoice('as', options?.as, ['string', 'bytes']) === 'bytes';
      const isReadOnly = readFlag('readOnly', options?.readOnly, false);
      const keys = listOf('keys', options?.keys ?? []).map((key, i) => encodeKey(key, `keys[${i}]`));
      const given = listOf('args', options?.args ?? []).map(encodeArgument);
      const args = [encodeValue(script, 'script'), encodeValue(String(keys.length)), ...keys, ...given];
      const [key = EMPTY_BYTES] = keys;
      const convert = (reply: DecodedReply): Reply<string | Uint8Array> => valueOf(reply, asBytes);
      const call = knownCall(key, isReadOnly ? 'EVAL_RO' : 'EVAL', args).map((reply) =>
        isReadOnly ? convert(reply) : resultOfWrite(reply, convert),
      );
      call.isReadCommand = isReadOnly;
      call.isScriptTrial = !isReadOnly && this.takeTrial(script, key);
      call.otherKeys = keys.filter((other) => !equalBytes(other, key));
      if (!isReadOnly) this.onWrite((written = keys), false);
      return call;
    });
    return result.finally(() => this.onWrite(written, true));
  }

  private takeTrial(script: string, key: Uint8Array): boolean {
    const at = (hashBytes(key) + script.length) & (TRIAL_COUNTERS - 1);
    const count = this.trialCounts[at] as number;
    if (count === SCRIPT_TRIALS || this.deps.dispatcher.routes.shards.length === 1) return false;
    this.trialCounts[at] = count + 1;
    return true;
  }
}

/**
 * Builds a generic call. Its result is the command's reply. If `key` isn't the command's first key, the result is
 * instead the position of the actual first key. The reply's bytes are only lent to the functions given to `map`.
 */
export function commandCall(key: Uint8Array, body: Uint8Array, isRead = false): Call<DecodedReply | number> {
  const routedBy = key.length > KEY_BYTES_MAX ? EMPTY_BYTES : key;
  const call = new Call(OperationKind.call, routedBy, (reply) => {
    const { bytes, valueStart, valueEnd, number, earlierParts } = reply;
    try {
      if (valueStart === valueEnd && !earlierParts?.length) return Number(number);
      return decodeReply(bytes.subarray(valueStart, valueEnd), earlierParts);
    } catch (error) {
      if (!(error instanceof MalformedMessage)) throw error;
      throw new QuorateError('INCOMPLETE', `the command ran, but its reply is unreadable: ${error.message}`);
    }
  });
  call.value = body;
  call.isReadCommand = isRead;
  return call;
}

/** Copies the arguments once, into a buffer that has room for all of them. */
function encodeCall(command: string, args: readonly Uint8Array[]): Uint8Array {
  const argsBytes = args.reduce((sum, { length }) => sum + FIELD_HEAD_BYTES_MAX + length, 0);
  const w = WireWriter.withRoom(argsBytes + 3 * command.length + CALL_MARGIN_BYTES, null);
  CALL_OPERATION.writeFields(w, { command, args, acceptsParts: true });
  return w.view();
}

/** Builds a generic call whose first key is known. An error reply rejects. */
export function knownCall(key: Uint8Array, command: string, args: readonly Uint8Array[]): Call<DecodedReply> {
  return commandCall(key, encodeCall(command, args)).map((reply) => {
    if (typeof reply === 'number')
      throw new QuorateError(
        'INTERNAL',
        `${command} was not run, because the server expects a different first key`,
      );
    if (reply.type === 'error') throw errorOfReply(reply.text);
    return reply;
  });
}

/**
 * Converts a write's reply. If that fails, it throws INCOMPLETE, because any other error would imply that the
 * write had no effect. The error includes the whole reply, because after a pop that is the only copy of the elements.
 * Pushing them back would be a second write, which can fail, and the next pop would fail on the same element.
 */
export function resultOfWrite<Result>(reply: DecodedReply, result: (reply: DecodedReply) => Result): Result {
  try {
    return result(reply);
  } catch (cause) {
    const message = `the command was applied, and its reply is in details.reply, but ${messageOf(cause)}`;
    throw new QuorateError('INCOMPLETE', message, { reply: JSON.stringify(plainOf(reply)) }, { cause });
  }
}

function plainOf(reply: DecodedReply): unknown {
  if ('items' in reply) return reply.items.map(plainOf);
  if (reply.type !== 'string')
    return 'number' in reply ? String(reply.number) : 'text' in reply ? reply.text : null;
  const { bytes } = reply;
  return (
    decodeExactUtf8(bytes) ?? {
      base64: bytes.toBase64(),
    }
  );
}

export function encodeArgument(given: unknown, index: number): Uint8Array {
  if (typeof given === 'string' || isBytes(given)) return encodeValue(given, `args[${index}]`);
  if (typeof given === 'bigint' || (typeof given === 'number' && !Number.isNaN(given)))
    return encodeValue(String(given).replace('Infinity', 'inf'));
  throw invalidArgument(`args[${index}]`, given, 'a string, a Uint8Array, a number or a bigint');
}

function valueOf(reply: DecodedReply, asBytes: boolean): Reply<string | Uint8Array> {
  switch (reply.type) {
    case 'nil':
      return null;
    case 'status':
      return reply.text;
    case 'error':
      return errorOfReply(reply.text);
    case 'integer':
    case 'double':
      return reply.number;
    case 'string':
      return (asBytes ? copyBytes : decodeString)(reply.bytes, 0, reply.bytes.length);
    case 'array':
      return reply.items.map((item) => valueOf(item, asBytes));
    case 'set':
      return new Set(reply.items.map((item) => valueOf(item, asBytes)));
    case 'map': {
      const items = reply.items.map((item) => valueOf(item, asBytes));
      return new Map(
        items.flatMap((item, at) => (at % 2 === 0 ? [[item, items[at + 1] ?? null] as const] : [])),
      );
    }
  }
}
