/** Sequences of requested keys, read from files or generated. */
import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { gunzipSync } from 'node:zlib';

import { zipfPicker } from '../load/random.js';

/** The number of each request's key. */
export type Trace = Uint32Array;

/** Reads the start of each file NAME.gz, which has a 32-bit big-endian key for each request. */
export function readTraces(directory: string, requestsMax: number): Map<string, Trace> {
  const files = readdirSync(directory).filter((file) => file.endsWith('.gz'));
  return new Map(
    files.sort().map((file) => {
      const bytes = gunzipSync(readFileSync(path.join(directory, file)));
      if (bytes.length === 0 || bytes.length % 4 !== 0)
        throw new Error(`${file} isn't a list of 32-bit keys`);
      const length = Math.min(requestsMax, bytes.length / 4);
      return [path.basename(file, '.gz'), Uint32Array.from({ length }, (_, i) => bytes.readUInt32BE(4 * i))];
    }),
  );
}

const ZIPF_EXPONENT = 0.9;

/** Requests for `keys` keys, starting at `firstKey`, whose popularity follows Zipf's law. */
export function zipfTrace(requests: number, keys: number, firstKey: number): Trace {
  const ranks = Uint32Array.from({ length: keys }, (_, rank) => rank);
  const pick = zipfPicker(ranks, ZIPF_EXPONENT, firstKey);
  return Uint32Array.from({ length: requests }, () => firstKey + pick());
}

/** A steady load, one whose keys are replaced three times, and one that spends a fifth of its requests on scans. */
export function generateTraces(requests: number, itemsMax: number): Map<string, Trace> {
  const keys = 20 * itemsMax;
  const zipf = zipfTrace(requests, keys, 0);
  return new Map([
    ['zipf', zipf],
    ['shifts', zipf.map((key, at) => key + keys * Math.floor((4 * at) / requests))],
    ['scans', zipf.map((key, at) => (Math.floor(at / itemsMax) % 5 === 4 ? keys + at : key))],
  ]);
}
