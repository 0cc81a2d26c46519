// The frame: the stream of what happens, the address, the bar, the first view, and the keyboard.
import { $, ORDER, a, absent, agent, base, bones, byState, cell, changes, count, draw, go, group, h, here, instances, link, live, more, p, ref, request, rowKey, s, say, seconds, send, tick, trouble, worst } from './base.js';

const VIEWS = ['now', 'services', 'nodes', 'keys', 'changes', 'cluster'], views = () => agent.acl ? [...VIEWS, 'access'] : VIEWS;
const to = view => view === 'now' ? base : link(view);
// Views in files of their own, which come after the frame.
let shown;
Promise.all(['lists', 'keys', 'more'].map(file => import(`./${file}.js`))).then(all => { shown = Object.assign({}, ...all.map(file => file.views)); draw(); });

// The stream is read by fetch, as a browser's own reader of events cannot send a token.
const WATCHES = ['instances', 'troubles', 'changes', 'nodes', 'state'], told = new Set();
let reading = null, event = '', pause = 1000;
async function listen() {
  if (reading || document.hidden) return;
  const own = reading = new AbortController();
  try {
    const reply = await request('/v1/watch?stale&' + WATCHES.join('&'), { signal: own.signal, headers: event && { 'Last-Event-ID': event } });
    if (!reply.ok) throw reply;
    const skew = Date.parse(reply.headers.get('date')) - Date.now(), reader = reply.body.pipeThrough(new TextDecoderStream()).getReader();
    live.skew = Math.abs(skew) > 2000 ? skew : 0;
    for (let text = ''; ;) {
      const { value, done } = await reader.read();
      if (done) throw reply;
      if (!live.mute) live.at = Date.now(); pause = 1000;
      const events = (text + value).split('\n\n'); text = events.pop();
      for (const one of events) live.mute = one[0] === ':' ? one.slice(2) : take(one);
      if (live.phase !== 'live' && told.size === WATCHES.length) { live.phase = 'live'; draw(); }
    }
  } catch (error) {
    if (own.signal.aborted) return;
    reading = null; live.phase = error.status === 403 ? 'refused' : 'away'; live.next = Date.now() + pause;
    setTimeout(listen, pause); pause = Math.min(pause * 2, 15000); changed();
  }
}
function take(text) {
  const field = name => text.split('\n').filter(line => line.startsWith(name)).map(line => line.slice(name.length)).join('\n');
  const { Watch: watch, Key: key, Row: row, Rows: rows } = JSON.parse(field('data: ')), kind = field('event: '), by = { instances: rowKey, nodes: n => n.Node }[watch];
  event = field('id: '); told.add(watch);
  if (kind === 'snapshot') live[watch] = by ? new Map(rows.map(row => [by(row), row])) : rows;
  else if (by) kind === 'set' ? live[watch].set(key, row) : live[watch].delete(key);
  else live.state = { ...live.state, [key]: row };
  if (watch !== 'state') live.version++;
  changed();
}
const restart = () => { reading?.abort(); reading = null; listen(); };
document.addEventListener('visibilitychange', restart);

// Services down, nodes across, a cell for each instance. In a large cluster only those with trouble.
function grid(all) {
  const by = name => [...group(all, i => i[name])].sort((a, b) => ORDER[worst(a[1])] - ORDER[worst(b[1])] || a[0].localeCompare(b[0]));
  let services = by('Service'), nodes = by('Node').map(([name]) => name); const total = services.length;
  if (total > 40 || nodes.length > 40) {
    services = services.filter(([, on]) => worst(on) !== 'passing').slice(0, 40);
    nodes = nodes.filter(n => services.some(([, on]) => on.some(i => i.Node === n && i.Status !== 'passing'))).slice(0, 40);
  }
  const rest = total - services.length, head = (scope, view, name) => h('th', { scope }, ref(view, name));
  return [services.length ? h('div.scroll', h('table.grid', h('thead', h('tr', h('td'), nodes.map(n => head('col', 'nodes', n)))),
    h('tbody', services.map(([name, on]) => h('tr', head('row', 'services', name), nodes.map(n => h('td', on.filter(i => i.Node === n).sort(byState).slice(0, 3).map(cell)))))))) : '', rest ? p(`and ${count(rest, 'more service')}`) : ''];
}

function first() {
  const all = instances().filter(i => i.Service !== 'consul'), wrong = live.troubles, bad = wrong.length;
  if (!all.length && !bad) return agent.hidden ? [h('h1', 'Nothing that this token may see')] : [h('h1', 'Nothing is registered yet'), h('div.blank', 'The agent waits for services. Tell it of one:',
    h('pre', `curl -X PUT ${location.origin}/v1/agent/service/register \\\n  -d '{"Name": "web", "Port": 8080}'`), p('It appears here by itself.'))];
  return [h('h1', bad ? `${count(bad, 'thing is', 'things are')} wrong` : 'All is well'), p(`${count(new Set(all.map(i => i.Service)).size, 'service')}, ${count(all.length, 'instance')}, ${count(live.nodes.size, 'node')}`),
    h('div.split', h('section', { label: 'What is wrong' }, bad ? [h('ol.troubles', { 'data-still': true }, wrong.slice(0, 50).map(trouble)), more(wrong, 50)] : grid(all)),
      h('aside', bad ? h('section', h('h2', 'Where'), grid(all)) : '', h('section', h('h2', 'Last 10 minutes'), changes(live.changes.filter(c => seconds(c.Time) < 600), 15), a(link('changes') + '?since=1h', 'The last hour'))))];
}

const banner = () => {
  const { phase, at, next, state } = live, clock = new Date(at).toLocaleTimeString(), other = a(link('access'), 'Use another one');
  if (phase === 'away') return ['critical', `The agent does not answer. This is its last word, of ${clock}. Trying again at ${new Date(next).toLocaleTimeString()}.`];
  if (phase === 'refused') return ['warning', 'This token may not see anything here. ', other];
  if (phase === 'live' && state.LeaderlessSince) return ['critical', `No server leads since ${new Date(state.LeaderlessSince).toLocaleTimeString()}. This is what the agent knew then; nothing can be written.`];
  if (live.mute || phase === 'live' && Date.now() - at > 40000) return ['warning', `Nothing new was heard since ${clock}. ${live.mute || ''}`];
  return agent.hidden ? ['warning', 'There may be more than this token shows. ', other] : [''];
};

function view() {
  const { path, query } = here(), [name, ...rest] = path.split('/').filter(Boolean).map(decodeURIComponent);
  if (live.phase === 'begin' && name !== 'access') return performance.now() > 300 ? [h('h1', 'Asking the agent'), bones()] : [];
  if (live.phase === 'refused' && name !== 'access') return [h('h1', 'This token may not see anything')];
  if (!name) return first();
  return !shown ? [] : shown[name] ? shown[name](rest, query) : absent('page', name);
}

function bar(lost) {
  const servers = live.state.Servers || [], slow = servers.find(x => x.State === 'trails') || servers.find(x => x.State === 'silent');
  put('vital', s('svg', { viewBox: `0 0 ${servers.length * 9} 16`, width: servers.length * 9, height: 16, 'aria-hidden': true }, servers.map(({ State }, n) => {
    const tall = { silent: 3, trails: 8 }[State] || 16;
    return s('rect.' + (lost || tall === 3 ? 'critical' : tall < 16 ? 'warning' : 'passing'), { x: n * 9, y: 16 - tall, width: 6, height: tall, rx: 1 });
  })), h('span', !servers.length ? '' : lost ? 'no server leads' : slow ? `${slow.Node} ${slow.State === 'trails' ? 'trails' : 'is silent'}` : `${live.state.Leader} leads`));
}

function render() {
  const active = document.activeElement, scroll = $('tree')?.scrollTop;
  const held = active?.id && active !== $('main') ? '#' + active.id : '', from = active?.selectionStart, end = active?.selectionEnd;
  $('main').replaceChildren(...[view()].flat(9).filter(Boolean));
  frame();
  if ($('tree')) $('tree').scrollTop = scroll;
  const again = held && document.querySelector(held);
  if (again && again !== document.activeElement) { again.focus({ preventScroll: true }); if (from != null) again.setSelectionRange?.(from, end); }
}
// The bar is never held back. What has not changed stays, with its focus.
const put = (id, ...kids) => { const next = $(id).cloneNode(); next.append(...kids); if (!next.isEqualNode($(id)) && !$(id).matches(':active')) $(id).replaceChildren(...next.childNodes); };
function frame() {
  const { path } = here(), name = path.split('/')[0] || 'now', wrong = live.troubles.length;
  put('nav', ...views().map(id => h('a', { href: to(id), current: name === id }, id[0].toUpperCase() + id.slice(1), id === 'now' && wrong ? h('b', { label: wrong + ' wrong' }, wrong) : '')));
  bar(live.phase === 'live' && live.state.LeaderlessSince);
  const [state, ...words] = banner(); $('banner').className = state; put('banner', ...words);
  put('dc', agent.dc); document.title = `${wrong ? `(${wrong}) ` : ''}${decodeURIComponent(path) || 'now'} – lictor`;
}

// Rows do not move under the pointer, and what is being selected stays: what is new waits.
let waiting = false;
const touched = () => document.querySelector('[data-still]:hover, main :focus-visible:not(#q), #draft, [data-sure], main :active') || !getSelection().isCollapsed && $('main').contains(getSelection().anchorNode);
const news = h('span', 'Something has changed.'), release = () => { waiting = false; news.parentNode?.replaceChildren(); draw(); };
const changed = () => { if (!touched()) return draw(); frame(); waiting = true; $('said').firstChild || say(news, release, 'Show'); };
['pointermove', 'keyup'].forEach(name => addEventListener(name, () => waiting && !touched() && release()));
addEventListener('draw', render);
['moved', 'popstate'].forEach(name => addEventListener(name, () => { waiting = false; render(); }));
setInterval(() => { tick(); live.phase === 'begin' ? draw() : frame(); }, 1000);

addEventListener('click', e => {
  const href = e.target.closest?.('a[href]')?.getAttribute('href');
  if (!href?.startsWith(base) || e.button || e.ctrlKey || e.metaKey || e.shiftKey) return;
  e.preventDefault(); go(href);
});
const find = async () => (await import('./more.js')).find();
$('open-find').onclick = find; $('skip').onclick = () => $('main').focus();
addEventListener('keydown', e => {
  if (e.target.matches('input, textarea, select') || e.ctrlKey || e.metaKey || e.altKey || $('find').open) return;
  const rows = [...document.querySelectorAll('[data-row]')], at = rows.indexOf(document.activeElement), next = { j: at + 1, k: Math.max(0, at - 1) }[e.key];
  if (e.key === '/') { e.preventDefault(); find(); } else if (views()[e.key - 1]) go(to(views()[e.key - 1]));
  else if (next != null) rows[next]?.focus(); else if (e.key === 'u') document.querySelector('#said button')?.click(); else if (e.key === 'e' && $('edit')) { e.preventDefault(); $('edit').click(); }
});

const light = h('select', { label: 'Light', change: e => { localStorage.setItem('lictor-light', e.target.value); shine(); } }, [['light dark', 'as the system'], ['light', 'light'], ['dark', 'dark']].map(([value, word]) => h('option', { value, selected: value === localStorage.getItem('lictor-light') }, word)));
const shine = () => { document.documentElement.style.colorScheme = light.value; }; shine();
$('footer').append(light, ...[['/', 'find'], ['1–6', 'views'], ['j k', 'rows'], ['e', 'edit'], ['u', 'undo']].map(([key, word]) => h('span', h('kbd', key), ' ', word)));

async function introduce() {
  const { ok, value } = await send('GET', '/v1/agent/self');
  if (ok) Object.assign(agent, { dc: value.Config.Datacenter, node: value.Config.NodeName, domain: value.DebugConfig.DNSDomain.replace(/\.$/, ''), acl: value.DebugConfig.ACLsEnabled });
  else agent.acl = true; // only access control refuses this
  agent.hidden = agent.acl && (!sessionStorage.getItem('lictor-token') || (await send('GET', '/v1/catalog/services?stale')).filtered);
  draw();
}
restart(); introduce().catch(() => {}); render();
