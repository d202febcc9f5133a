/** The Lua interpreter, with Redis' libraries. It knows nothing about shards, and reaches them through host.ts. */
export type * from './host.js';
export { CR, FORMAT_BYTES, RespType } from './codecs/resp-types.js';
export { REPLY_DEPTH_MAX as LUA_REPLY_DEPTH_MAX } from './codecs/resp-writer.js';
export {
  compileScript,
  errorOfReply,
  functionsOfLibrary,
  INVALID_NAME,
  isCompileLimit,
  LOAD_STEPS_MAX,
  runScript,
  SCRIPT_BYTES_MAX,
  SCRIPT_FLAGS,
  VALID_NAME,
  type CompiledScript,
  type FunctionInfo,
} from './engine.js';
export { COMMAND_BYTES_MAX as LUA_COMMAND_BYTES_MAX } from './libraries/redis.js';
export { STRING_BYTES_MAX } from './strings.js';
export { ELEMENTS_MAX as TABLE_ELEMENTS_MAX, ENTRIES_MAX as TABLE_ENTRIES_MAX } from './table.js';
export { PATTERN_BYTES_MAX as LUA_PATTERN_BYTES_MAX } from './text/matcher.js';
export { DEPTH_MAX as LUA_DEPTH_MAX } from './values.js';
export { STACK_SLOTS_MAX as LUA_STACK_SLOTS_MAX, VALUES_MAX as LUA_VALUES_MAX } from './vm/machine.js';
