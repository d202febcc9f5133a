/** Recognizes the files that file managers and file systems add to directories. */

/** The names are matched on every operating system, because directories are copied and shared between systems. */
const SYSTEM_FILE = /^(\.DS_Store|\._.*|Thumbs\.db|desktop\.ini|lost\+found)$/i;

export function isSystemFile(name: string): boolean {
  return SYSTEM_FILE.test(name);
}
