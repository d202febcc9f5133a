/**
 * Function libraries: checking their source code, and the table in which the meta group stores them. The table lists
 * each library's functions, so that a node can read it without running any Lua code.
 *
 *   table:    (value name | value source code | u32 count | function…)…
 *   function: value name | u8 flags, with a bit for each of `SCRIPT_FLAGS` | u8 has description | [value description]
 *   value:    u32 length | bytes
 */
import { ByteReader, ByteWriter, decodeLatin1, ShortBytesError } from '../../foundation/base/index.js';
import {
  functionsOfLibrary,
  INVALID_NAME,
  SCRIPT_FLAGS,
  VALID_NAME,
  type FunctionInfo,
} from '../../shard/lua/index.js';
import { putValue } from '../../shard/protocol/index.js';
import { FUNCTION_TABLE_BYTES_MAX } from '../../cluster/meta/index.js';

export const LIBRARIES_TOO_LARGE = `ERR function libraries are limited to ${FUNCTION_TABLE_BYTES_MAX} bytes in total`;
const NEWLINE = 10;

export interface Library {
  readonly name: string;
  readonly code: Uint8Array;
  readonly functions: readonly FunctionInfo[];
}

/** Returns the new list of libraries, or the text of an error reply. */
export type LibraryEdit = (
  present: readonly Library[],
  added: readonly Library[],
) => readonly Library[] | string;

/** The policies of FUNCTION RESTORE. */
export const POLICIES = {
  flush: (_, added) => added,
  append: (present, added) => [...present, ...added],
  replace: (present, added) => {
    const names = new Set(added.map(({ name }) => name));
    return [...present.filter(({ name }) => !names.has(name)), ...added];
  },
} satisfies Record<string, LibraryEdit>;

/** Compiles a library and runs its top-level code. Returns the text of an error reply if that fails. */
export function readLibrary(code: Uint8Array): Library | string {
  if (decodeLatin1(code.subarray(0, 2)) !== '#!') return 'ERR Missing library metadata';
  const lineEnd = code.indexOf(NEWLINE);
  if (lineEnd < 0) return 'ERR Invalid library metadata';
  const [engine = '', ...options] = decodeLatin1(code, 2, lineEnd).trimEnd().split(/\s+/, 3);
  let name: string | null = null;
  for (const option of options) {
    if (!/^name=/i.test(option)) return `ERR Invalid metadata value given: ${option}`;
    if (name !== null) return 'ERR Invalid metadata value, name argument was given multiple times';
    name = option.slice('name='.length).replace(/^(["'])(.*)\1$/, '$2');
  }
  if (name === null) return 'ERR Library name was not given';
  if (!VALID_NAME.test(name)) return `ERR ${INVALID_NAME}`;
  if (engine.toLowerCase() !== 'lua') return `ERR Engine '${engine}' not found`;
  const functions = functionsOfLibrary(code);
  return typeof functions === 'string' ? functions : { name, code, functions };
}

/** Returns the table, or the text of an error reply if the libraries can't be stored together. */
export function encodeLibraries(libraries: readonly Library[]): Uint8Array | string {
  const libraryNames = new Set<string>();
  const functionNames = new Set<string>();
  for (const { name, functions } of libraries) {
    if (libraryNames.has(name)) return `ERR Library ${name} already exists`;
    libraryNames.add(name);
    for (const each of functions) {
      if (functionNames.has(each.name.toLowerCase())) return `ERR Function ${each.name} already exists`;
      functionNames.add(each.name.toLowerCase());
    }
  }
  const w = new ByteWriter();
  // With a fixed order, loading a library again leaves the table unchanged.
  for (const library of [...libraries].sort((a, b) => (a.name < b.name ? -1 : 1))) putLibrary(w, library);
  return w.length > FUNCTION_TABLE_BYTES_MAX ? LIBRARIES_TOO_LARGE : w.view();
}

/** The library's size in the table. */
export function storedBytesOf(library: Library): number {
  const w = new ByteWriter();
  putLibrary(w, library);
  return w.length;
}

function putLibrary(w: ByteWriter, library: Library): void {
  putByteText(w, library.name);
  putValue(w, library.code);
  w.u32(library.functions.length);
  for (const { name, flags, description } of library.functions) {
    putByteText(w, name);
    w.u8(flags.reduce((bits, flag) => bits | (1 << SCRIPT_FLAGS.indexOf(flag)), 0));
    w.u8(Number(description !== null));
    if (description !== null) putByteText(w, description);
  }
}

function putByteText(w: ByteWriter, text: string): void {
  w.u32(text.length);
  for (let i = 0; i < text.length; i++) w.u8(text.charCodeAt(i));
}

/** Returns null if the table is malformed. */
export function decodeLibraries(table: Uint8Array): Library[] | null {
  const r = new ByteReader(table);
  const readText = (): string => decodeLatin1(r.view(r.u32()));
  const libraries: Library[] = [];
  try {
    while (r.remaining > 0) {
      const functions: FunctionInfo[] = [];
      libraries.push({ name: readText(), code: r.bytes(r.u32()), functions });
      for (let left = r.u32(); left > 0; left--) {
        const [name, bits] = [readText(), r.u8()];
        const flags = SCRIPT_FLAGS.filter((_, i) => (bits & (1 << i)) !== 0);
        functions.push({ name, flags, description: r.u8() === 0 ? null : readText() });
      }
    }
  } catch (error) {
    if (error instanceof ShortBytesError) return null;
    throw error;
  }
  return libraries;
}
