/** The settings of one instance of `cjson`, with their defaults. They last for one run. */

export type Switch = 'off' | 'on';

export class JsonSettings {
  /** Whether an excessively sparse array becomes an object instead of an error. */
  sparseConvert: Switch = 'off';
  /** An array is excessively sparse if its highest index is above `sparseSafe`, and above this many times its key count. */
  sparseRatio = 2;
  sparseSafe = 10;
  encodeMaxDepth = 1000;
  decodeMaxDepth = 1000;
  numberPrecision = 14;
  /** Has no effect. */
  keepBuffer: Switch = 'on';
  /** For NaN and the infinities. */
  encodeInvalidNumbers: Switch | 'null' = 'off';
  /** For NaN, the infinities, hexadecimal numbers, a plus sign and leading zeros. */
  decodeInvalidNumbers: Switch = 'on';
}
