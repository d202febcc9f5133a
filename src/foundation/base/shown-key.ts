/** Redacts key names for the files that aren't encrypted. */

/** The `logKeys` setting. */
export type KeyVisibility = 'hide' | 'prefix' | 'show';

/** With `prefix`, the name is shown up to its first colon. */
export function shownKeyName(name: string, visibility: KeyVisibility): string {
  if (visibility === 'show') return name;
  return `${visibility === 'prefix' ? name.slice(0, name.indexOf(':') + 1) : ''}(hidden)`;
}
