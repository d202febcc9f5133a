/** Reports the keys of one run of a script to a client with CLIENT TRACKING. It has no effect on the script. */
import { ByteReader, copyBytes, equalBytes } from '../../../foundation/base/index.js';
import { firstKeyAt, lastKeyAt, type Command } from '../commands/command.js';
import { KEY_BYTES_MAX, type Arguments } from '../../protocol/index.js';
import type { ReplicatedState } from '../state/replicated-state.js';
import type { ScriptInput } from '../../lua/index.js';
import { Fact, type ScriptFacts } from './script-facts.js';

/** The limit on each of the lists of keys, which are searched linearly. */
const LISTED_KEYS_MAX = 32;
const REPORTED_BYTES_MAX = 128 * 1024;
const REPORT_HEAD_BYTES = 32;
const KEY_STEPS = 100;

export class ScriptTracker {
  private readonly reader: number | undefined;
  private readonly writer: number | undefined;
  /** The client's node tracks these keys already. */
  private readonly tracked: Uint8Array[] = [];
  private readonly written: Uint8Array[] = [];
  private readonly versionBefore: number;
  private reportedBytes = 0;

  constructor(
    private readonly state: ReplicatedState,
    facts: ScriptFacts,
    { bytes, argumentsStart }: ScriptInput,
  ) {
    this.reader = facts.numberOf(Fact.readsTracked);
    this.writer = facts.numberOf(Fact.writesTracked);
    this.versionBefore = state.lastVersion;
    const r = new ByteReader(bytes, argumentsStart);
    const keyCount = Math.min(r.u32(), LISTED_KEYS_MAX);
    r.u32();
    while (this.tracked.length < keyCount) this.tracked.push(r.view(r.u32()));
  }

  onCommand({ keys, isWrite }: Command, args: Arguments): void {
    const client = isWrite ? this.writer : this.reader;
    if (client === undefined) return;
    const { state } = this;
    const known = isWrite ? this.written : this.tracked;
    for (const spec of keys) {
      for (let at = firstKeyAt(spec, args), last = lastKeyAt(spec, args); at <= last; at += spec.step) {
        if (isWrite ? known.length === LISTED_KEYS_MAX : this.reportedBytes > REPORTED_BYTES_MAX) return;
        state.work.shortenSlice(KEY_STEPS);
        const key = args.bytes.subarray(args.start(at), args.end(at));
        if (key.length > KEY_BYTES_MAX || known.some((other) => equalBytes(other, key))) continue;
        if (known.length < LISTED_KEYS_MAX) known.push(copyBytes(key));
        if (isWrite) continue;
        this.reportedBytes += REPORT_HEAD_BYTES + key.length;
        state.reportScriptKey(
          client,
          this.reportedBytes > REPORTED_BYTES_MAX ? { kind: 'readMany' } : { kind: 'read', key },
        );
      }
    }
  }

  /** Call it only if the changes can't be rolled back anymore. Other clients' writes would then get their versions. */
  reportWrites(): void {
    const { state, writer, versionBefore: afterVersion } = this;
    if (writer === undefined) return;
    for (const key of this.written)
      state.reportScriptKey(writer, { kind: 'wrote', key, afterVersion, lastVersion: state.lastVersion });
  }
}
