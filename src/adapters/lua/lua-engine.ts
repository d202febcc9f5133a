/**
 * Runs scripts in the Lua engine (scripts/lua/engine.c), which is WebAssembly. It is loaded at the first script.
 *
 * Each run begins with the same memory, byte by byte: that of the engine after it has compiled the script. So no script
 * sees what others left, and whatever depends on addresses is equal on all replicas. Copies of that memory are kept for the
 * scripts that are used.
 *
 * A script that takes too many steps or too much memory is ended by an exception that passes through the engine. Nothing
 * has to be tidied up, since the next run begins with its own memory.
 */
import { brotliDecompressSync } from 'node:zlib';
import { ByteWriter, copyBytes, hashBytes } from '../../base/index.js';
import type { ScriptEnd, ScriptEngine, ScriptHost, ScriptInput } from '../../kv/index.js';
import { ENGINE_CODE } from './engine-code.js';
import { compileEngine, LuaInstance, ScriptStopped } from './lua-instance.js';

/**
 * Steps are about instructions of Lua: this many take 50 to 200 ms. They decide which scripts fail, so they may change only
 * with the cluster version.
 */
const RUN_STEPS_MAX = 5_000_000;
const COMPILE_STEPS_MAX = 1_000_000;
/** Memories kept, of about 64 KiB each. */
const IMAGES_MAX = 64;
/** A run that used this much memory takes the engine with it, so that the system gets the memory back. */
const KEPT_BYTES_MAX = 8 * 1024 * 1024;

interface CompiledScript {
  readonly text: Uint8Array;
  readonly image: Uint8Array;
}

export function createLuaEngine(): ScriptEngine {
  return new LuaEngine();
}

class LuaEngine implements ScriptEngine {
  private code: object | null = null;
  private instance: LuaInstance | null = null;
  /** The memory of an engine without a script. */
  private emptyImage: Uint8Array | null = null;
  /** By a hash of their text; the one that was used longest ago is first. */
  private readonly compiled = new Map<number, CompiledScript>();
  private last: CompiledScript | null = null;

  run(input: ScriptInput, host: ScriptHost, reply: ByteWriter): ScriptEnd {
    const instance = (this.instance ??= this.load());
    try {
      const script = this.compiledScript(instance, input);
      if (script === null) {
        instance.takeOutput(reply);
        return 'failed';
      }
      instance.restore(script.image);
      return instance.run(input, host, RUN_STEPS_MAX, reply);
    } catch (error) {
      return this.endOf(instance, error);
    } finally {
      if (instance.usedBytes > KEPT_BYTES_MAX) this.instance = null;
    }
  }

  check(script: Uint8Array): string {
    const instance = (this.instance ??= this.load());
    instance.restore(this.emptyImage as Uint8Array);
    try {
      if (instance.compile(script, 0, script.length, COMPILE_STEPS_MAX)) return '';
    } catch (error) {
      const why = this.endOf(instance, error) === 'trapped' ? 'the Lua engine failed' : 'it is too long';
      return `ERR Error compiling script (new function): ${why}`;
    }
    const reply = new ByteWriter(128);
    instance.takeOutput(reply);
    return Buffer.from(reply.buffer.subarray(1, reply.length - 2)).toString('latin1');
  }

  /** A trap must not end the node: every replica runs the script, and runs it again after a restart. */
  private endOf(instance: LuaInstance, error: unknown): ScriptEnd {
    if (error instanceof ScriptStopped) return error.end;
    const end = instance.endByTrap(error);
    if (end === null) throw error;
    this.instance = null;
    return end;
  }

  private load(): LuaInstance {
    this.code ??= compileEngine(brotliDecompressSync(Buffer.from(ENGINE_CODE, 'base64')));
    const instance = new LuaInstance(this.code);
    if (this.emptyImage === null) {
      instance.open();
      this.emptyImage = instance.image();
    }
    return instance;
  }

  /** Null when the script can't be compiled; the error is the instance's output. */
  private compiledScript(instance: LuaInstance, input: ScriptInput): CompiledScript | null {
    const { bytes, scriptStart, scriptEnd } = input;
    const { last, compiled } = this;
    if (last !== null && isText(last.text, bytes, scriptStart, scriptEnd)) return last;
    const hash = hashBytes(bytes, scriptStart, scriptEnd);
    let script = compiled.get(hash);
    if (script === undefined || !isText(script.text, bytes, scriptStart, scriptEnd)) {
      instance.restore(this.emptyImage as Uint8Array);
      if (!instance.compile(bytes, scriptStart, scriptEnd, COMPILE_STEPS_MAX)) return null;
      script = { text: copyBytes(bytes, scriptStart, scriptEnd), image: instance.image() };
    }
    compiled.delete(hash);
    compiled.set(hash, script);
    if (compiled.size > IMAGES_MAX) compiled.delete(compiled.keys().next().value as number);
    this.last = script;
    return script;
  }
}

function isText(text: Uint8Array, bytes: Uint8Array, start: number, end: number): boolean {
  return text.length === end - start && Buffer.compare(text, bytes.subarray(start, end)) === 0;
}
