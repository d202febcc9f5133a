/** The current page and its parameters. They are stored in the URL, so that a shared link opens the same view. */
import { Cell, useCell } from './cell.js';

const hash = new Cell(location.hash);
addEventListener('hashchange', () => (hash.value = location.hash));

export function usePlace(): { readonly page: string; readonly parameters: URLSearchParams } {
  const [page = '', query] = useCell(hash).replace(/^#\/?/, '').split('?');
  return { page, parameters: new URLSearchParams(query) };
}

export function linkTo(page: string, parameters: Readonly<Record<string, string>> = {}): string {
  const query = String(new URLSearchParams(parameters));
  return `#/${page}${query === '' ? '' : `?${query}`}`;
}

export function goTo(page: string, parameters: Readonly<Record<string, string>> = {}): void {
  location.hash = linkTo(page, parameters);
}
