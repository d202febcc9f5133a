/**
 * The value of the cluster setting `readOnly`: why clients may not write, and the token of the one program that may
 * (docs/decisions/0057-read-only-cluster.md). Both are in one setting, so that they change together.
 *
 *   REASON    or    REASON [writer TOKEN]
 */

export interface ReadOnlySetting {
  /** Clients get it with each refusal, and `quorate status` shows it. */
  readonly reason: string;
  /** At most 15 digits; 0: nobody may write. */
  readonly writer: number;
}

export const READ_ONLY_REASON_LENGTH_MAX = 200;

const WRITER = / \[writer ([1-9]\d{0,14})\]$/;
/** The reason becomes a part of an error line of Redis' protocol. */
const CONTROL_CHARACTER = /\p{Cc}/u;
const NO = /^(off|no|false|0)$/i;
const YES = /^(on|yes|true|1)$/i;

export function readOnlyText({ reason, writer }: ReadOnlySetting): string {
  return writer === 0 ? reason : `${reason} [writer ${writer}]`;
}

/** Null if the text says that the cluster is writable. */
export function parseReadOnly(text: string): ReadOnlySetting | null {
  if (NO.test(text)) return null;
  const reason = YES.test(text) ? 'an administrator has switched writes off' : text.replace(WRITER, '');
  return { reason, writer: Number(WRITER.exec(text)?.[1] ?? 0) };
}

/** Returns the value as it is stored; null if it is not accepted. */
export function readReadOnly(text: string): string | null {
  const setting = parseReadOnly(text);
  if (setting === null) return 'off';
  const { reason } = setting;
  const isValid =
    reason.trim() !== '' && reason.length <= READ_ONLY_REASON_LENGTH_MAX && !CONTROL_CHARACTER.test(reason);
  return isValid ? readOnlyText(setting) : null;
}
