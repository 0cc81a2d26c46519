// Keys: read first, then edited; saved only if nothing else was written since, and taken back if wanted.
import { $, a, ago, blocked, count, done, draw, enc, field, go, group, h, keyLink, link, more, need, p, search, send, still, toClipboard, twice } from './base.js';

const FOLD = 200; // with more keys, folders fold, and only names are searched
const bytes = value => Uint8Array.from(atob(value || ''), c => c.charCodeAt());
const decode = value => { try { return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes(value)); } catch { return null; } };
const encode = text => btoa(Array.from(new TextEncoder().encode(text), byte => String.fromCharCode(byte)).join(''));
const path = key => '/v1/kv/' + enc(key), large = op => op.Value?.length > 5e5;
// A value too large for a transaction goes alone.
const put = op => send('PUT', `${path(op.Key)}?cas=${op.Index}&flags=${op.Flags || 0}`, bytes(op.Value)).then(reply => /^false/.test(reply.value) ? { value: 'It has changed.' } : reply);
const txn = (...ops) => ops.some(large) ? !ops[1] && put(ops[0]) : send('PUT', '/v1/txn', ops.map(KV => ({ KV })));
const write = ({ Key, Value, Flags }, Index = 0) => ({ Verb: 'cas', Key, Value, Flags, Index }), remove = row => ({ Verb: 'delete-cas', Key: row.Key, Index: row.ModifyIndex });
// All names, with their values while they are few.
export function stored() {
  const names = need('/v1/kv/?keys', 'key'), rows = names?.[0] && !names[FOLD] && need('/v1/kv/?recurse', '', names) || [];
  return [names, new Map(rows.map(row => [row.Key, decode(row.Value) ?? 'no text'])), rows];
}

let draft, saving;
const leave = () => { draft.fresh && go(link('keys')); draft = null; draw(); };
const isJson = text => { try { return typeof JSON.parse(text) === 'object'; } catch { return false; } };
const lines = before => {
  const was = before.split('\n'), now = draft.text.split('\n');
  while (was.length && was[0] === now[0]) { was.shift(); now.shift(); }
  while (was.length && was.at(-1) === now.at(-1)) { was.pop(); now.pop(); }
  return h('div.diff', was.map(l => h('del', '− ' + l)), now.map(l => h('ins', '+ ' + l)), isJson(before) && !isJson(draft.text) && h('p.note', 'It is no JSON any more.'));
};

async function save() {
  if (saving) return;
  const { key, text, row } = draft, reply = await (saving = txn(write({ ...row, Key: key, Value: encode(text) }, row?.ModifyIndex))), made = reply.value.Results?.[0].KV;
  saving = null;
  done(reply, 'Saved.', made && (async () => done(await txn(row ? write(row, made.ModifyIndex) : remove(made)), 'As it was.')));
  if (reply.ok) { draft = null; go(keyLink(key)); }
}
function editor(now) {
  const was = decode(draft.row?.Value) ?? '', clash = !saving && now?.ModifyIndex !== draft.row?.ModifyIndex, off = clash || blocked();
  return [clash && h('div.note', { role: 'alert' }, 'Something else has ', h('span', now ? ['written ', h('code', decode(now.Value))] : 'deleted it'), '. Yours is not saved. ', h('button', { click: () => { draft.row = now; draw(); } }, 'Go on with mine')),
    now?.Session && h('p.note', 'A lock holder wrote this: changing it may make two lead.'),
    h('textarea', { id: 'draft', label: 'Value', spellcheck: 'false', input: e => { draft.text = e.target.value.replace(/\n/g, was.includes('\r') ? '\r\n' : '\n'); draw(); },
      keydown: e => { if (e.key === 'Enter' && (e.ctrlKey || e.metaKey) && !off) save(); if (e.key === 'Escape' && draft.text === was) leave(); } }, draft.text), lines(was),
    h('button.main', { disabled: off, click: save }, 'Save'), ' ', h('button', { click: leave }, 'Cancel')];
}

// Resolves to the rows for which it was done. A transaction does all or none: halves find the others.
const each = async (rows, op, half = rows.length / 2) => half <= 32 && (await txn(...rows.map(row => op(row)))).ok ? rows : half < 1 ? [] : [...await each(rows.slice(0, half), op), ...await each(rows.slice(half), op)];
// Only what was read is deleted, so that it can be written back.
async function drop(rows) {
  const gone = await each(rows, remove), tell = (some, all, word, undo) => done({ ok: true }, `${some.length} of ${count(all.length, 'key')} ${word}.`, undo);
  tell(gone, rows, 'deleted', async () => tell(await each(gone, write), gone, 'written back'));
}
const dropAll = folder => send('GET', path(folder) + '?recurse').then(reply => reply.ok ? drop(reply.value) : done(reply));

function one(key, found) {
  const text = decode(found.Value), holder = found.Session && need(`/v1/session/info/${found.Session}`)?.[0], time = need(`/v1/changes?kind=key&limit=1&about=${enc(key)}`, 'key')?.[0]?.Time;
  const edit = () => { draft = { key, text, row: found }; go(location, true); $('draft').focus(); $('draft').selectionStart = text.length; };
  return [h('h1', key), p(time ? ['Changed ', ago(time), ' ago'] : `Changed at index ${found.ModifyIndex}`, found.Session && `. Locked by ${holder ? `${holder.Name || 'a session'} on ${holder.Node}` : found.Session}`),
    text == null ? p(`${atob(found.Value).length} bytes, no text`) : h('pre.value.gap', text),
    h('div.bar', text != null && [h('button', { id: 'edit', disabled: blocked(), click: edit }, 'Edit'), h('button', { click: () => toClipboard(text) }, 'Copy')], twice('Delete', 'Yes, delete it', () => drop([found])))];
}

function keys(_, query) {
  const key = decodeURIComponent(location.pathname.slice(link('keys').length + 1)), text = (query.get('q') || '').toLowerCase(), making = query.has('new');
  const [told, value, rows] = stored(), names = told || [], few = !names[FOLD];
  const read = key => names.includes(key) ? (few ? rows : need(path(key), '', names))?.find(row => row.Key === key) : null, found = read(key);
  if (making !== !!draft?.fresh) draft = making && { key: query.get('new'), text: '', fresh: true };
  const fits = names.filter(k => k.toLowerCase().includes(text) || value.get(k)?.toLowerCase().includes(text)), folders = [...group(fits, k => k.slice(0, k.lastIndexOf('/', k.length - 2) + 1))];
  const lit = word => { const at = text ? word.toLowerCase().indexOf(text) : -1; return at < 0 ? word : [word.slice(0, at), h('mark', word.slice(at, at + text.length)), word.slice(at + text.length)]; };
  const tree = ([name, list]) => {
    const open = few || text || key.startsWith(name), href = k => keyLink(k) + (text && '?q=' + enc(text));
    return [h('h2', name && a(keyLink(name), lit(name)), !open && ` ${count(list.length, 'key')}`), open && list.slice(0, FOLD).map(k => h('a', { href: href(k), 'data-row': true, current: k === key }, h('b', lit(k.slice(name.length))), h('span', lit((value.get(k) || '').split('\n')[0])))), open && more(list, FOLD)];
  };
  const inside = key.endsWith('/') && names.filter(k => k.startsWith(key)).length, chosen = key || making;
  return h('div.keys' + (chosen ? '.chosen' : ''), h('section', h(chosen ? 'h2.title' : 'h1', 'Keys'), search(few ? 'Any part of a key or value' : 'Any part of a key'), h('p.gap', a(link('keys') + '?new=', 'New key')),
    h('div.tree', still(), folders.slice(0, 500).map(tree), told && !fits.length && p(names.length ? [`No key has “${text}”. `, a(link('keys'), 'Show all')] : 'No keys yet.'))),
  h('section', chosen && h('a.back', { href: link('keys') }, 'All keys'),
    making ? [h('h1', 'A new key'), h('p.bar', field('folder/name', { value: draft.key, input: e => { draft.key = e.target.value; } })), editor(read(draft.key))]
    : draft?.key === key ? [h('h1', key), h('div.gap', editor(found))] : found && inside < 2 ? one(key, found)
    : inside ? [h('h1', key), p(count(inside, 'key')), h('div.bar', a(`${link('keys')}?new=${enc(key)}`, 'New key in it'), twice('Delete all', `Yes, delete ${count(inside, 'key')}`, () => dropAll(key)))]
      : told && p(names.includes(key) ? 'Its value is not known yet.' : key ? `There is no key ${key}.` : 'Choose a key.')));
}
export const views = { keys };
