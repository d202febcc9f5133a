export { state } from '../state/state.js';
