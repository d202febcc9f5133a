/**
 * Lists that are filled and taken in every turn, and mostly have no more than two items. The first `push` to an empty
 * array allocates room for 17 items, and each empty array is one more object to load into the CPU's cache.
 */

/** The empty list that everything shares. Unlike `[]`, it has the same shape in V8 as a list of objects. */
export const NO_ITEMS = [null].slice(1) as unknown as readonly never[];

/** Returns the list with one more item. The caller must own `list` unless it is empty, and must not use it afterward. */
export function appended<T>(list: readonly T[], item: T): readonly T[] {
  if (list.length === 0) return [item];
  if (list.length === 1) return [list[0] as T, item];
  (list as T[]).push(item);
  return list;
}
