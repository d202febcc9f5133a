/**
 * Sample instances of the classes that otherwise exist only while a script runs (see `keepShape`). Without them, the
 * interpreter would start cold after every pause in the traffic.
 */
import { ByteWriter, keepShape } from '../../foundation/base/index.js';
import { WorkBudget } from '../compute/index.js';
import { RespWriter } from './codecs/resp-writer.js';
import { TableWalk } from './codecs/table-walk.js';
import type { Chunk } from './compiler/bytecode.js';
import { compile } from './compiler/parser.js';
import { getGlobal } from './globals.js';
import { JsonDecoder, JsonEncoder, JsonSettings } from './libraries/cjson.js';
import { Packer, Unpacker } from './libraries/cmsgpack.js';
import { RedisSession } from './libraries/redis.js';
import { LuaTable } from './table.js';
import { Matcher } from './text/matcher.js';
import { Call, LuaError } from './values.js';
import { Interpreter } from './vm/interpreter.js';
import { Frame, Machine, Upvalue } from './vm/machine.js';

let areKept = false;

export function keepInterpreterShapes(): void {
  // They are kept as one list, so that their integer fields stay integers.
  if (!areKept) keepShape(createSamples());
  areKept = true;
}

function createSamples(): readonly object[] {
  const budget = new WorkBudget();
  const host = { randomSeed: () => 0, onLimit: () => undefined };
  const machine = new Machine(compile('', '', 0).result as Chunk, getGlobal, budget, host);
  const settings = new JsonSettings();
  return [
    new Interpreter(machine),
    new Frame(null, 0, 0, 0, 0, false),
    new Upvalue(null, 0, null),
    new Call(undefined, []),
    new LuaError(undefined),
    new RedisSession(machine),
    new RespWriter(undefined, 2, new ByteWriter(), budget, host),
    new TableWalk(new LuaTable(), null, budget),
    new JsonEncoder(machine, settings, undefined),
    new JsonDecoder(machine, settings, ''),
    new Packer(machine, []),
    // The limit is usually infinite, and a field that holds a double has another layout.
    new Unpacker(machine, '', 0, Infinity),
    new Matcher(machine, '', '', 'plain'),
  ];
}
