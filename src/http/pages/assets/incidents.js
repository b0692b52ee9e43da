// The incident history.

import { h, prose } from './dom.js';
import { bytes, counted, duration, known, moment } from './format.js';

/**
 * @typedef {import('./dom.js').Tree} Tree
 * @typedef {{recent: Incident[], problem: ?string}} History The event `history`.
 */

/**
 * @typedef {Object} Incident An `IncidentSummary` of the daemon.
 * @property {number} number
 * @property {string} outcome
 * @property {number} began_ms
 * @property {boolean} [noticed_late]
 * @property {string} headline
 * @property {?string} cause_words
 * @property {boolean} cause_is_certain
 * @property {string} old_primary
 * @property {?string} new_primary
 * @property {?number} new_term
 * @property {Array<{label: string, took_ns: number}>} phases
 * @property {?number} outage_min_ns
 * @property {?number} outage_max_ns
 * @property {?number} lost_bytes_min
 * @property {?number} lost_bytes_max
 * @property {?number} lost_transactions
 * @property {string[]} [quorum_commit]
 */

/**
 * @param {Incident} incident An incident.
 * @returns {string} What happened.
 */
function title({ outcome, old_primary: old, new_primary: successor }) {
  if (outcome === 'failover') return `Failover from ${old} to ${successor}`;
  if (outcome === 'switchover') return `Switchover from ${old} to ${successor}`;
  if (outcome === 'reelected') return `${old} was re-elected`;
  return outcome === 'unresolved' ? `No member took over from ${old}` : 'No change of primary';
}

/**
 * @param {Incident} incident An incident.
 * @returns {string} The length of its write outage, or nothing if it is not known.
 */
function outage({ outage_min_ns: least, outage_max_ns: most, new_primary: successor }) {
  const [from, to] = [least, most].map((ns) => known(ns) && duration(ns / 1e6));
  if (successor === null) return from ? `at least ${from}` : '';
  if (from && to) return from === to ? from : `${from} to ${to}`;
  return (from && `at least ${from}`) || (to && `at most ${to}`) || '';
}

/**
 * @param {Incident} incident An incident.
 * @returns {string} What it lost, or nothing if no other member took over.
 */
function loss(incident) {
  if (incident.lost_transactions > 0) return counted(incident.lost_transactions, 'transaction');
  if (incident.lost_transactions === 0 || incident.lost_bytes_max === 0) return 'none';
  if (known(incident.lost_bytes_max)) return `${bytes(incident.lost_bytes_max)} of WAL`;
  if (incident.lost_bytes_min > 0) return `at least ${bytes(incident.lost_bytes_min)} of WAL`;
  return ['failover', 'switchover'].includes(incident.outcome) ? 'not known' : '';
}

/**
 * @param {Incident} incident An incident.
 * @returns {Tree} Its entry.
 */
function entry(incident) {
  const { phases, began_ms: began, new_term: term } = incident;
  const longest = Math.max(1, ...phases.map((phase) => phase.took_ns));
  const figure = (name, value) => h('div', {}, value && [h('dt', {}, name), h('dd', {}, value)]);
  const href = `report?began=${began}${known(term) ? `&term=${term}` : ''}`;
  const cause = incident.cause_words && `${incident.cause_is_certain ? 'Cause' : 'Cause not known'}: ${incident.cause_words}`;
  const when = `${incident.noticed_late ? 'Noticed here at ' : ''}${moment(began)}${known(term) ? ` · term ${term}` : ''}`;
  return h('li', { key: incident.number },
    h('div', { class: 'title' }, h('h3', {}, title(incident)), h('p', { class: 'note' }, when)),
    h('dl', {}, figure('Write outage', outage(incident)), figure('Data loss', loss(incident))),
    h('a', { href, 'aria-label': `Report on the incident of ${moment(began)}` }, 'Report'),
    h('p', { class: 'cause' }, prose(cause || incident.headline)),
    (incident.quorum_commit || []).map((sentence) => h('p', { class: 'cause' }, prose(`Quorum commit: ${sentence}`))),
    phases.length > 0 && h('details', {},
      h('summary', { 'aria-label': `Phases of the incident of ${moment(began)}` }, 'Phases'),
      h('ol', { class: 'phases' }, phases.map((phase) => h('li', {},
        h('span', {}, phase.label),
        h('span', {}, duration(phase.took_ns / 1e6)),
        h('span', { class: 'length', '--share': (phase.took_ns / longest).toFixed(3) }))))));
}

/**
 * @param {?History} history The history, if the daemon has sent it.
 * @returns {Tree} The section.
 */
export function incidents(history) {
  const { recent, problem } = history || { recent: [], problem: null };
  const nothing = history ? 'This member has recorded no incident.' : 'The daemon is reading its incident files.';
  return h('section', { key: 'incidents', 'aria-labelledby': 'incidents' },
    h('h2', { id: 'incidents' }, 'Incidents'),
    problem && h('p', { key: 'problem', class: 'card empty' }, prose(`The history may be incomplete: ${problem}`)),
    recent.length > 0 && h('ol', { class: 'card incidents' }, recent.map(entry)),
    recent.length === 0 && !problem && h('p', { class: 'card empty' }, nothing));
}
