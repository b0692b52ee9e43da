// The diagram of the members. It is a nested list, so a screen reader finds the same structure as the eye.

import { h, icon } from './dom.js';
import { bytes, known } from './format.js';

/**
 * @typedef {import('./dom.js').Tree} Tree
 * @typedef {import('./format.js').Member} Member
 * @typedef {import('./format.js').State} State
 */

/**
 * @param {Member} member A member.
 * @returns {{tone: string, words: string}} Its condition.
 */
function condition(member) {
  if (member.state === 'not heard') return { tone: 'bad', words: 'unreachable' };
  if (member.rejoin) {
    return { tone: 'warn', words: known(member.rejoin.percent) ? `rejoining, ${member.rejoin.percent}%` : 'rejoining' };
  }
  if (['down', 'unannounced primary'].includes(member.role)) return { tone: 'bad', words: member.state };
  const isWell = member.state === 'streaming' || (member.state === 'running' && ['primary', 'witness'].includes(member.role));
  return { tone: isWell ? 'good' : 'warn', words: member.role === 'primary' && isWell ? 'accepts writes' : member.state };
}

/**
 * @param {Member} member A standby.
 * @returns {string} Its distance from the primary.
 */
function lag(member) {
  if (known(member.ahead_bytes)) return `${bytes(member.ahead_bytes)} ahead`;
  return known(member.lag_bytes) ? `lag ${bytes(member.lag_bytes)}` : 'lag unknown';
}

/**
 * @param {Member} member A member.
 * @param {string} remark What the diagram's lines do not show.
 * @param {import('./format.js').Replication} [replication] The state of quorum commit.
 * @returns {Tree} Its box.
 */
function box(member, remark, replication) {
  const store = replication && replication.wal_stores.find((it) => it.member === member.name);
  const holds = store ? `keeps ${bytes(store.bytes)} of WAL` : 'holds no data';
  const confirms = replication && replication.confirming.includes(member.name);
  const { tone, words } = condition(member);
  const lsn = member.replay_lsn || member.receive_lsn;
  const position = [known(member.timeline) && `timeline ${member.timeline}`, lsn].filter(Boolean).join(' · ');
  const isBarred = member.role === 'standby' && member.electable === false;
  return h('div', { key: 'box', class: `member ${tone}${member.role === 'primary' ? ' primary' : ''}` },
    h('div', { class: 'head' }, h('h3', {}, member.name), member.role !== 'unknown' && h('span', { class: 'role' }, member.role)),
    h('p', { class: 'condition' }, icon(tone), words),
    position && h('p', { key: 'position', class: 'note' }, position),
    remark && h('p', { key: 'remark', class: 'note' }, remark),
    isBarred && h('p', { key: 'barred', class: 'note' }, `cannot take over: ${member.unelectable_because}`),
    member.role === 'witness' && h('p', { key: 'witness', class: 'note' }, `votes, and ${holds}`),
    confirms && h('p', { key: 'confirms', class: 'note' }, 'confirms commits'),
    !member.votes && h('p', { key: 'votes', class: 'note' }, 'has no vote'));
}

/**
 * @param {State} state A state with a status.
 * @returns {Tree} The section with the diagram and its text equivalent.
 */
export function topology({ status, upstreams }) {
  const sources = new Map(Object.entries(upstreams));
  const placed = new Set();
  const branch = (member, upstream) => {
    placed.add(member);
    const below = status.members.filter((other) => sources.get(other.name) === member.name && !placed.has(other));
    const remark = member.name === status.announced && status.primary === null ? 'the last elected primary' : '';
    return h('li', { key: member.name },
      upstream && h('p', { class: 'edge' }, h('span', { class: 'unseen' }, `${member.name} streams from ${upstream.name}, `), lag(member)),
      h('div', { class: 'branch' }, box(member, remark, status.replication),
        below.length > 0 && h('ul', {}, below.map((other) => branch(other, member)))));
  };
  const names = new Set(status.members.map((member) => member.name));
  const feeds = (member) => Array.from(sources.values()).includes(member.name) && !names.has(sources.get(member.name));
  const isRoot = (member) => member.name === (status.primary || status.announced) || feeds(member);
  const trees = [];
  for (const member of status.members.filter(isRoot)) {
    if (!placed.has(member)) trees.push(branch(member, null));
  }
  const source = (member) => (member.state === 'streaming' ? `from ${sources.get(member.name) || 'an unknown server'}, ${lag(member)}` : '');
  const apart = status.members.filter((member) => !placed.has(member));
  const sentences = status.members.map((member) => {
    const role = member.role === 'unknown' ? '' : `${member.role}, `;
    return `${member.name}: ${role}${sources.has(member.name) ? `streams from ${sources.get(member.name)}` : condition(member).words}.`;
  });
  return h('section', { key: 'topology', 'aria-labelledby': 'topology' },
    h('h2', { id: 'topology' }, 'Topology'),
    h('figure', { class: 'card topology', 'aria-labelledby': 'topology-text' },
      h('figcaption', { id: 'topology-text', class: 'unseen' }, sentences.join(' ')),
      trees.length > 0 && h('ul', { key: 'trees', class: 'trees', 'aria-label': 'Replication' }, trees),
      apart.length > 0 && h('ul', { key: 'apart', class: 'apart', 'aria-label': 'Other members' },
        apart.map((member) => h('li', { key: member.name }, box(member, source(member), status.replication))))));
}
