/** The byte constants of a script's reply. */

/** The first byte of an element. */
export const RespType = {
  array: 42, // *
  bigNumber: 40, // (
  boolean: 35, // #
  bulk: 36, // $
  double: 44, // ,
  error: 45, // -
  integer: 58, // :
  map: 37, // %
  null: 95, // _
  set: 126, // ~
  status: 43, // +
  verbatim: 61, // =
} as const;

export const CR = 13;
export const LF = 10;
/** A verbatim string starts with a format of this length, such as `txt`, and a colon. */
export const FORMAT_BYTES = 3;
