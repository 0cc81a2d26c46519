// The frame: the stream of what happens, the address, the bar, the first view, and the keyboard.
import { $, ORDER, a, absent, agent, base, blocked, bones, byState, cell, changes, count, draw, go, group, h, here, instances, link, live, more, p, put, ref, request, rowKey, rowsOf, s, seconds, send, still, token, trouble, worst } from './base.js';

const VIEWS = ['now', 'services', 'nodes', 'keys', 'changes', 'cluster', ...agent.acl ? ['access'] : []];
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
      pause = 1000;
      const events = (text + value).split('\n\n'); text = events.pop();
      for (const one of events) live.mute = one[0] === ':' ? one.slice(2) : take(one);
      if (told.size === WATCHES.length) live.phase = 'live';
      draw();
    }
  } catch (error) {
    if (own.signal.aborted) return;
    reading = null; live.phase = error.status === 403 ? 'refused' : 'away'; live.next = Date.now() + pause;
    setTimeout(listen, pause); pause = Math.min(pause * 2, 15000); draw();
  }
}
function take(text) {
  const field = name => text.split('\n').filter(line => line.startsWith(name)).map(line => line.slice(name.length)).join('\n');
  const { Watch: watch, Key: key, Row: row, Rows: rows } = JSON.parse(field('data: ')), kind = field('event: '), by = { instances: rowKey, nodes: n => n.Node }[watch];
  event = field('id: '); told.add(watch);
  if (watch === 'instances') for (const i of rows || [row]) if (/^_(node|service)_maint/.test(i?.Check?.CheckID)) i.Status = 'out';
  if (kind === 'snapshot') live[watch] = by ? new Map(rows.map(row => [by(row), row])) : rows;
  else if (by) kind === 'set' ? live[watch].set(key, row) : live[watch].delete(key);
  else live.state[key] = row;
  if (watch === 'state') live.at = Date.now(); // its LastContact moves each second
}
document.onvisibilitychange = () => { reading?.abort(); reading = null; listen(); };

// Services down, nodes across, a cell for each instance. In a large cluster only those with trouble.
function grid(all) {
  const by = name => [...group(all, i => i[name])].sort((a, b) => ORDER[worst(a[1])] - ORDER[worst(b[1])] || a[0].localeCompare(b[0]));
  let services = by('Service'), nodes = by('Node').map(([name]) => name); const total = services.length;
  if (total > 40 || nodes.length > 40) {
    services = services.filter(([, on]) => worst(on) !== 'passing').slice(0, 40);
    nodes = [...new Set(services.flatMap(([, on]) => on.filter(i => i.Status !== 'passing').map(i => i.Node)))].slice(0, 40);
  }
  const rest = total - services.length, head = (scope, view, name) => h('th', { scope }, ref(view, name));
  return [services.length ? h('div.scroll', h('table.grid', h('thead', h('tr', h('td'), nodes.map(n => head('col', 'nodes', n)))),
    h('tbody', services.map(([name, on]) => h('tr', head('row', 'services', name), nodes.map(n => h('td', on.filter(i => i.Node === n).sort(byState).slice(0, 3).map(cell)))))))) : '', rest ? p(services.length < 40 ? count(rest, 'service is', 'services are') + ' well' : `and ${rest} more`) : ''];
}

function first() {
  const all = instances().filter(i => i.Service !== 'consul'), wrong = live.troubles, bad = wrong.length;
  if (!all.length && !bad) return agent.hidden ? [h('h1', 'Nothing to see')] : [h('h1', 'Nothing is registered yet'), h('div.blank', 'The agent waits for services. Tell it of one:',
    h('pre', `curl -X PUT ${location.origin}/v1/agent/service/register \\\n  -d '{"Name": "web", "Port": 8080}'`), p('It appears here by itself.'))];
  return [h('h1', live.state.LeaderlessSince ? 'No server leads' : bad ? `${count(bad, 'thing is', 'things are')} wrong` : blocked() ? 'All was well' : 'All is well'), p(`${count(new Set(all.map(i => i.Service)).size, 'service')}, ${count(all.length, 'instance')}, ${count(live.nodes.size, 'node')}`),
    h('div.split', h('section', { label: 'What is wrong' }, bad ? [h('ol.troubles', still(), wrong.slice(0, 50).map(trouble)), more(wrong, 50)] : grid(all)),
      h('aside', bad ? h('section', h('h2', 'Where'), grid(all)) : '', h('section', h('h2', 'Last 10 minutes'), changes(live.changes.filter(c => seconds(c.Time) < 600), 15), a(link('changes') + '?since=1h', 'The last hour'))))];
}

function banner() {
  const { phase, at, next, state } = live, clock = time => new Date(time).toLocaleTimeString();
  if (phase === 'away') return ['critical', `The agent does not answer. This is its last word, of ${clock(at)}. Trying again at ${clock(next)}.`];
  if (state.LeaderlessSince) return ['critical', `No server leads since ${clock(state.LeaderlessSince)}. This is what was known then; nothing can be written. `, state.Missing > 0 && a(link('cluster'), `${count(state.Missing, 'server')} must come back`)];
  if (phase !== 'refused' && Date.now() - at > 5000) return ['warning', `Nothing was heard since ${clock(at)}. `, live.mute];
  return agent.hidden ? ['warning', `${token ? 'This token' : 'A tab without a token'} may not see all ${agent.hidden}. `, a(link('access'), 'Enter a token')] : [''];
}

function view() {
  const { path, query } = here(), [name, ...rest] = path.split('/').filter(Boolean).map(decodeURIComponent);
  if (live.phase === 'begin' && name !== 'access') return performance.now() > 300 ? [h('h1', 'Asking the agent'), bones()] : [];
  if (live.phase === 'refused' && name !== 'access') return [h('h1', 'This token is refused')];
  if (!name) return first();
  return !shown ? [] : shown[name] ? shown[name](rest, query) : absent('page', name);
}

function bar() {
  const { Servers: servers = [], Leader, LeaderlessSince: lost } = live.state, slow = servers.find(x => /trails|silent/.test(x.State));
  put('vital', s('svg', { width: servers.length * 9, height: 16, 'aria-hidden': true }, servers.map(({ State }, n) => {
    const tall = { silent: 3, trails: 8 }[State] || 16;
    return s('rect.' + (lost || tall === 3 ? 'critical' : tall < 16 ? 'warning' : 'passing'), { x: n * 9, y: 16 - tall, width: 6, height: tall, rx: 1 });
  })), lost ? 'no server leads' : slow ? `${slow.Node} ${slow.State === 'trails' ? 'trails' : 'is silent'}` : Leader ? Leader + ' leads' : 'servers');
}

function render() {
  const { path } = here(), name = path.split('/')[0] || 'now', wrong = live.troubles.length, [state, ...words] = banner();
  put('nav', VIEWS.map(id => h('a', { href: to(id), current: name === id }, id[0].toUpperCase() + id.slice(1), id === 'now' && wrong > 0 && h('b', wrong))));
  $('banner').className = state; put('banner', words); put('dc', agent.dc); bar();
  document.body.className = blocked() ? 'old' : '';
  document.title = `${wrong ? `(${wrong}) ` : ''}${decodeURIComponent(path) || 'now'} – lictor`;
  put('main', view());
}
addEventListener('draw', onpopstate = render);
setInterval(draw, 1000); setTimeout(draw, 300);

addEventListener('click', e => {
  const href = e.target.closest?.('a[href]')?.getAttribute('href');
  if (!href?.startsWith(base) || e.button || e.ctrlKey || e.metaKey || e.shiftKey) return;
  e.preventDefault(); go(href);
});
const find = async () => (await import('./more.js')).find();
$('open-find').onclick = find; $('skip').onclick = () => $('main').focus();
addEventListener('keydown', e => {
  if (e.target.matches('input, textarea, select') || e.ctrlKey || e.metaKey || e.altKey || $('find').open) return;
  const rows = rowsOf(document), at = rows.indexOf(document.activeElement), next = { j: at + 1, k: Math.max(0, at - 1) }[e.key];
  if (e.key === '/') { e.preventDefault(); find(); } else if (VIEWS[e.key - 1]) go(to(VIEWS[e.key - 1]));
  else if (next != null) rows[next]?.focus(); else if (e.key === 'u') document.querySelector('#said button')?.click(); else if (e.key === 'e' && $('edit')) { e.preventDefault(); $('edit').click(); }
});

const light = h('select', { label: 'Light', change: e => { localStorage.lictorLight = e.target.value; shine(); } }, [['light dark', 'as the system'], ['light', 'light'], ['dark', 'dark']].map(([value, word]) => h('option', { value, selected: value === localStorage.lictorLight }, word)));
const shine = () => { document.documentElement.style.colorScheme = light.value; }; shine();
$('footer').append(light, ...[['/', 'find'], ['1–6', 'views'], ['j k', 'rows'], ['e', 'edit'], ['u', 'undo']].map(([key, word]) => h('span', h('kbd', key), ' ', word)));

// Only a token is told what is kept from it.
const hides = async (name, url) => {
  const reply = token && await send('GET', url);
  return reply?.ok && !reply.headers.has('x-consul-results-filtered-by-acls') ? [] : name;
};
listen(); render();
if (agent.acl) agent.hidden = (await Promise.all([hides('services', '/v1/catalog/services?stale'), hides('nodes', '/v1/catalog/nodes?stale'), hides('keys', '/v1/kv/?keys&stale')])).flat().join(', ');
