/**
 * The value of `notify-keyspace-events`, as Redis writes it: `K` and `E` choose the channels, each other letter a class of
 * events, and `A` all classes but `m` and `n`.
 */
const CLASSES = 'g$lshzxetd';
/** Classes and channels of Redis 8. They are accepted and dropped, since there are no such events here. */
const NEWER = 'ocaSTIV';
const KNOWN = new Set(`A${CLASSES}KEmn${NEWER}`);

/** Returns the letters in Redis' order; null if there is an unknown one. */
export function readKeyspaceEvents(text: string): string | null {
  const letters = new Set(text);
  for (const letter of letters) if (!KNOWN.has(letter)) return null;
  const hasAll = letters.has('A') || [...CLASSES].every((letter) => letters.has(letter));
  const keep = (some: string): string => [...some].filter((letter) => letters.has(letter)).join('');
  return hasAll ? `A${keep('KEm')}` : keep(`${CLASSES}nKEm`);
}

/** Whether events of this class are wanted, on some channel. */
export function wantsKeyspaceEvents(events: string, eventClass: string): boolean {
  return (events.includes('A') || events.includes(eventClass)) && /[KE]/.test(events);
}
