/** The `cjson` library. Unlike in Redis, changes to its settings last for one run only. */
import { runJob } from '../codecs/job.js';
import { JsonDecoder } from '../codecs/json-decoder.js';
import { JsonEncoder } from '../codecs/json-encoder.js';
import { JsonSettings, type Switch } from '../codecs/json-settings.js';
import { newTable, type LuaTable } from '../table.js';
import {
  NativeFunction,
  NULL_USERDATA,
  type LuaValue,
  type NativeBody,
  type Results,
  type Runtime,
} from '../values.js';
import { checkInteger, checkString, defineLibrary } from './library.js';

const INT32_MAX = 0x7fffffff;
const PRECISION_MAX = 14;
/** Memory and steps for the functions of `cjson.new()`. */
const INSTANCE_BYTES = 4096;
const INSTANCE_STEPS = 200;
const SWITCH: readonly Switch[] = ['off', 'on'];

/** A setting that is an argument of a configuration function. It changes unless that is nil, and returns its value. */
type Option = (runtime: Runtime, settings: JsonSettings, args: LuaValue[], index: number) => LuaValue;

type NamesOf<T> = { [K in keyof JsonSettings]: JsonSettings[K] extends T ? K : never }[keyof JsonSettings];

function integerOption(name: NamesOf<number>, min: number, max = INT32_MAX): Option {
  return (runtime, settings, args, index) => {
    const value = checkInteger(runtime, args, index, settings[name]);
    // Redis blames the first argument, whichever is wrong.
    if (value < min || value > max)
      throw runtime.argumentError(0, `expected integer between ${min} and ${max}`);
    return (settings[name] = value);
  };
}

/** Booleans stand for 'off' and 'on'. */
function choiceOption<K extends NamesOf<string>>(name: K, choices: readonly JsonSettings[K][]): Option {
  return (runtime, settings, args, index) => {
    const given = args[index];
    const text =
      typeof given === 'boolean' ? (given ? 'on' : 'off') : checkString(runtime, args, index, settings[name]);
    const choice = choices.find((candidate) => candidate === text);
    if (choice === undefined) throw runtime.argumentError(index, `invalid option '${text.slice(0, 100)}'`);
    settings[name] = choice;
    return text === 'null' ? text : text === 'on';
  };
}

const CONFIGURATION_FUNCTIONS = Object.entries({
  encode_sparse_array: [
    choiceOption('sparseConvert', SWITCH),
    integerOption('sparseRatio', 0),
    integerOption('sparseSafe', 0),
  ],
  encode_max_depth: [integerOption('encodeMaxDepth', 1)],
  decode_max_depth: [integerOption('decodeMaxDepth', 1)],
  encode_number_precision: [integerOption('numberPrecision', 1, PRECISION_MAX)],
  encode_keep_buffer: [choiceOption('keepBuffer', SWITCH)],
  encode_invalid_numbers: [choiceOption('encodeInvalidNumbers', [...SWITCH, 'null'])],
  decode_invalid_numbers: [choiceOption('decodeInvalidNumbers', SWITCH)],
});

function configure(runtime: Runtime, settings: JsonSettings, args: LuaValue[], options: Option[]): Results {
  if (args.length > options.length) throw runtime.argumentError(options.length, 'found too many arguments');
  runtime.budget.charge(5 * options.length);
  return options.map((option, index) => option(runtime, settings, args, index));
}

function checkOneArgument(runtime: Runtime, args: LuaValue[]): void {
  if (args.length !== 1) throw runtime.argumentError(0, 'expected 1 argument');
}

function membersOf(settingsOf: (runtime: Runtime) => JsonSettings): [string, NativeBody | LuaValue][] {
  const encode: NativeBody = (runtime, args) => {
    checkOneArgument(runtime, args);
    return runJob(new JsonEncoder(runtime, settingsOf(runtime), args[0]), runtime.budget);
  };
  const decode: NativeBody = (runtime, args) => {
    checkOneArgument(runtime, args);
    return runJob(
      new JsonDecoder(runtime, settingsOf(runtime), checkString(runtime, args, 0)),
      runtime.budget,
    );
  };
  return [
    ['encode', encode],
    ['decode', decode],
    ...CONFIGURATION_FUNCTIONS.map(([name, options]): [string, NativeBody] => [
      name,
      (runtime, args) => configure(runtime, settingsOf(runtime), args, options),
    ]),
    ['new', newInstance],
    ['null', NULL_USERDATA],
    ['_NAME', 'cjson'],
    ['_VERSION', '2.1.0'],
  ];
}

/** A copy of the library with its own settings. */
function newInstance(runtime: Runtime): LuaTable {
  const { budget } = runtime;
  budget.allocate(INSTANCE_BYTES);
  budget.charge(INSTANCE_STEPS);
  const settings = new JsonSettings();
  const instance = newTable(runtime);
  for (const [name, member] of membersOf(() => settings)) {
    const value = typeof member === 'function' ? new NativeFunction(name, member, runtime.newId()) : member;
    instance.put(name, value, budget);
  }
  return instance;
}

export const CJSON_LIBRARY = defineLibrary(
  Object.fromEntries(membersOf((runtime) => runtime.state(JsonSettings))),
);
