/** What a node knows about a script or a function before it sends it to a shard. */
import { decodeUtf8 } from '../../foundation/base/index.js';
import type { Script } from '../../shard/protocol/index.js';
import type { CreateSha1 } from '../../foundation/ports/index.js';
import { needsOf, type ScriptNeeds } from './script-needs.js';

const TIME_STRING = /['"]time['"]/i;

export interface StoredScript extends Script {
  /** The function's name, or the script's digest as clients write it: 40 hexadecimal digits. */
  readonly name: string;
  /** True if the script declares that it doesn't write, so it may run as a read. */
  readonly writesNothing: boolean;
  /** True if the script declares that it may write. */
  readonly mayWrite: boolean;
  /** True if the text has the string `TIME`, so the script probably calls that command. */
  readonly namesTime: boolean;
  readonly needs: ScriptNeeds;
  /** For a function: the script that shards store, which all functions of the library share. */
  readonly library?: Script;
}

export function describeScript(
  text: Uint8Array,
  createSha1: CreateSha1,
  writesNothing = false,
  mayWrite = false,
): StoredScript {
  const name = createSha1().update(text).digest('hex');
  const digest = String.fromCharCode(...Uint8Array.fromHex(name));
  const source = decodeUtf8(text, 0, text.length);
  return {
    name,
    digest,
    text,
    writesNothing,
    mayWrite,
    namesTime: TIME_STRING.test(source),
    needs: needsOf(source),
  };
}
