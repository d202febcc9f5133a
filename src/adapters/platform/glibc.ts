/** Calls the functions of glibc that Node.js doesn't offer. */
import { createRequire } from 'node:module';
import { GLIBC_FILE } from './processes.js';

export type GlibcFunction = (...args: (number | Int32Array)[]) => number;

interface Koffi {
  load(library: string): { func(declaration: string): GlibcFunction };
}

/** Returns null with another C library, or without the optional package koffi. */
export function loadGlibcFunction(declaration: string): GlibcFunction | null {
  if (GLIBC_FILE === null) return null;
  try {
    const koffi = createRequire(import.meta.url)('koffi') as Koffi;
    return koffi.load(GLIBC_FILE).func(declaration);
  } catch {
    return null;
  }
}
