/**
 * The light or dark theme, which follows the system until the user picks one, and chart colors that work in both
 * themes.
 */
import { Cell } from './cell.js';

const STORED = 'quorate.theme';
const system = matchMedia('(prefers-color-scheme: dark)');

export const isDark = new Cell(false);

export const COLORS = { violet: '#6e6ade', amber: '#f0a020', red: '#e5484d', blue: '#3e9bf5', pink: '#e57fc4', slate: '#8494ab' };
/** Green, amber and red indicate status, so no node uses them. */
const NODE_COLORS = ['#3e8bf5', '#c45ad8', '#3cc3ee', '#a08a7c', '#f29ad0', '#4660a8', '#8494ab', '#a9b4fa'];

/** Node ID 0 means that a shard has no leader, so it gets the error color. */
export function colorOfNode(id: number): string {
  return id === 0 ? COLORS.red : (NODE_COLORS[(id - 1) % NODE_COLORS.length] as string);
}

/** Colors repeat in larger clusters. Charts use dashes to distinguish nodes that share a color. */
export function isNodeDashed(id: number): boolean {
  return Math.floor((id - 1) / NODE_COLORS.length) % 2 === 1;
}

export function toggleTheme(): void {
  localStorage.setItem(STORED, isDark.value ? 'light' : 'dark');
  apply();
}

function apply(): void {
  const theme = localStorage.getItem(STORED) ?? (system.matches ? 'dark' : 'light');
  document.documentElement.style.colorScheme = theme;
  isDark.value = theme === 'dark';
}

system.addEventListener('change', apply);
apply();
