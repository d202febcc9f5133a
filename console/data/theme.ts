/** Light or dark: as the system has it, until the user chooses. Also the colours of charts, which suit both. */
import { Cell } from './cell.js';

const STORED = 'quorate.theme';
const system = matchMedia('(prefers-color-scheme: dark)');

export const isDark = new Cell(false);

export const COLORS = { violet: '#6e6ade', teal: '#12a594', amber: '#f0a020', red: '#e5484d', blue: '#3e9bf5', pink: '#d6569f' };
const NODE_COLORS = [COLORS.violet, COLORS.teal, COLORS.amber, COLORS.blue, COLORS.pink, '#7cb342', '#ef7b45', '#a97cd6', '#2bb8d4', '#a58b6f'];

/** Node 0 stands for none. */
export function colorOfNode(id: number): string {
  return id === 0 ? COLORS.red : (NODE_COLORS[(id - 1) % NODE_COLORS.length] as string);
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
