import { createSha1 } from '../../src/adapters/hashes.js';
import { ByteWriter } from '../../src/foundation/base/index.js';
import { beginScript, putValue, type Script } from '../../src/shard/protocol/index.js';
import { CompiledScripts, ScriptRunner } from '../../src/shard/kv/index.js';

/** Shared by the whole process, since scripts can't see each other's state. */
export const compiledScripts = new CompiledScripts(createSha1);
export const scriptRunner = new ScriptRunner(compiledScripts);

export function scriptOf(source: string): Script {
  const text = Buffer.from(source);
  return {
    digest: String.fromCharCode(...Uint8Array.fromHex(createSha1().update(text).digest('hex'))),
    text,
  };
}

/** The state machine's command for a script. */
export function evalCommand(
  source: string,
  keys: readonly string[] = [],
  args: readonly string[] = [],
  { isRead = false, withText = true } = {},
): Uint8Array {
  const w = new ByteWriter();
  beginScript(w, isRead, keys.length, args.length, scriptOf(source), withText);
  for (const word of [...keys, ...args]) putValue(w, Buffer.from(word));
  return w.take();
}
