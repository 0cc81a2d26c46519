// The cluster, access control, and the search for anything.
import { $, a, agent, ago, at, changes, copy, count, done, enc, field, go, group, h, instances, keyLink, link, live, mark, more, need, p, put, q, ref, row, s, send, table, toClipboard, token, twice, worst } from './base.js';
import { stored } from './keys.js';

function cluster() {
  const { Leader: leader, Servers: servers = [], FailureTolerance: spare, Missing: missing, LeaderlessSince: since } = live.state, heir = leader && servers.find(x => x.State === 'follows' && x.Voter);
  const members = need('/v1/agent/members', 'check') || [], told = need('/v1/changes?kind=server&limit=50', 'server'), fact = (n, word) => p(h('b', n), word), most = Math.max(100, ...servers.map(x => x.Behind));
  if (!servers.length) return [h('h1', 'Cluster'), p('This token may not see the servers.')];
  return [h('h1', since ? 'No server leads' : `${leader || 'Another server'} leads`, servers.map(x => ({ trails: `, ${x.Node} trails`, silent: `, ${x.Node} is silent` })[x.State])),
    h('div.facts', fact(`${servers.filter(x => ['leads', 'follows'].includes(x.State)).length} of ${servers.length}`, 'servers are well'), since ? fact(missing, 'more must come back before writes go on') : fact(spare, 'more may fail before writes stop'),
      !since ? fact(ago(told?.find(c => c.To === 'leads')?.Time), 'since the leader last changed') : fact(ago(since), 'without a leader'), !since && fact(`${members.filter(m => m.Status === 1).length} of ${members.length}`, 'members alive')),
    h('h2', 'How far behind the leader’s log'), h('div.lanes', servers.map(({ Node, State, Behind }) => {
      const state = { trails: 'warning', silent: 'critical' }[State] || 'passing';
      return [h('div', row('nodes', Node), State === 'leads' && ' leads'), s('svg.lane.' + state, State !== 'silent' && s('circle', { cx: 100 - 100 * Behind / most + '%', r: 7 })), h('div.' + state, State === 'silent' ? 'is not heard' : Behind ? count(Behind, 'entry', 'entries') + ' behind' : since ? 'waits' : 'in step')];
    })),
    heir && h('p.gap', twice(`Hand leadership to ${heir.Node}`, 'Yes: writes pause for a second', async () => done(await send('POST', '/v1/operator/raft/transfer-leader?id=' + heir.ID), `${heir.Node} is to lead.`))),
    h('section.gap', h('h2', 'Leaders and servers'), changes(told))];
}

// Who may do what: read here, changed by command.
function access([kind, id]) {
  const policies = t => (t.Policies || []).map(x => h('a.tag', { href: link('access', 'policy', x.ID) }, x.Name)), list = (url, cells) => { const rows = token && need(url); return rows?.length ? [table([], rows.slice(0, 200).map(cells)), more(rows, 200)] : p(rows ? 'None.' : 'This tab may not see them.'); };
  if (id) {
    const x = need(`/v1/acl/${enc(kind)}/${enc(id)}`) || {};
    return [p(a(link('access'), 'All of access control')), h('h1', x.Name || x.Description || id), p(x.Name && x.Description), h('p.names', copy(id)), x.Rules != null ? h('pre.value', x.Rules) : h('p', policies(x), (x.Roles || []).map(r => h('span.tag', r.Name)), (x.ServiceIdentities || []).map(s => h('span.tag', 'service ', s.ServiceName)))];
  }
  const own = token && need('/v1/acl/token/self'), use = e => { e.preventDefault(); sessionStorage.lictorToken = $('token').value.trim(); location = link(); };
  return [h('h1', 'Access'), p(own ? `This tab speaks as ${own.Description || own.AccessorID}.` : 'This tab has no valid token.', ' A token is kept until the tab is closed.'),
    h('form.bar', { submit: use }, field('Secret; empty for none', { id: 'token', type: 'password' }), h('button.main', 'Use it')),
    h('div.split.even', h('section', h('h2', 'Tokens'), list('/v1/acl/tokens', t => [a(link('access', 'token', t.AccessorID), t.Description || t.AccessorID), policies(t)])),
      h('section', h('h2', 'Policies'), list('/v1/acl/policies', x => [a(link('access', 'policy', x.ID), x.Name), q(x.Description)]),
        h('h2.gap', 'Sessions'), list('/v1/session/list', x => [x.Name || x.ID, ref('nodes', x.Node)])))];
}
export const views = { cluster, access };

// Find anything: one list of all names and addresses.
export function find() {
  let found = [], chosen = 0;
  const box = $('find'), pick = t => { box.close(); go(t.href); }, list = h('ul', { id: 'find-list', role: 'listbox', label: 'Found' });
  const look = () => {
    const text = input.value.toLowerCase().trim(), all = instances(), [keys, values] = stored(), thing = (kind, name, href, text = '', Status, more = '') => ({ kind, name, href, text, Status, more });
    const things = [...[...group(all, i => i.Service)].map(([name, on]) => thing('service', name, link('services', name), `${name}.service.${agent.domain}`, worst(on))),
      ...all.map(i => thing('instance', `${i.Service} on ${i.Node}`, link('services', i.Service), at(i), i.Status, i.Tags.join(' '))), ...[...live.nodes.values()].map(n => thing('node', n.Node, link('nodes', n.Node), n.Address)),
      ...(keys || []).map(k => thing('key', k, keyLink(k), '', '', values.get(k))), ...['services', 'nodes', 'keys', 'changes', 'cluster'].map(v => thing('view', v, link(v)))];
    const rank = t => t.name.toLowerCase().startsWith(text) ? 0 : t.name.toLowerCase().includes(text) ? 1 : `${t.text} ${t.more}`.toLowerCase().includes(text) ? 2 : 9;
    found = things.map(t => [rank(t), t]).filter(x => x[0] < 9).sort((a, b) => a[0] - b[0]).slice(0, 9).map(x => x[1]); chosen = Math.min(chosen, Math.max(0, found.length - 1));
    put('find-list', found.length ? found.map((t, n) => h('li', { id: 'found-' + n, role: 'option', 'aria-selected': String(n === chosen), click: () => pick(t) }, t.Status && mark(t.Status), t.name, q(t.kind), h('code', t.text))) : h('li.quiet', 'Nothing has this.'));
    input.setAttribute('aria-activedescendant', found.length ? 'found-' + chosen : '');
  };
  const press = e => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[e.key], t = found[chosen];
    if (step || e.key === 'Escape' || e.key === 'Enter') e.preventDefault();
    if (e.key === 'Escape') box.close(); // a search field would only empty itself
    if (step && t) { chosen = (chosen + step + found.length) % found.length; look(); }
    if (e.key === 'Enter' && t) e.ctrlKey || e.metaKey ? (box.close(), toClipboard(t.text || t.name)) : pick(t);
  };
  const input = field('Service, node, address, tag, key or value', { type: 'search', role: 'combobox', 'aria-expanded': 'true', 'aria-controls': 'find-list', input: () => { chosen = 0; look(); }, keydown: press });
  box.replaceChildren(input, list, p(h('kbd', 'Enter'), ' opens, ', h('kbd', 'Ctrl Enter'), ' copies the address, ', h('kbd', 'Esc'), ' closes'));
  box.onclick = e => e.target === box && box.close();
  look(); box.showModal();
  addEventListener('draw', look); box.addEventListener('close', () => removeEventListener('draw', look), { once: true });
}
