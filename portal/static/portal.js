// Progressive enhancement: every page works without JavaScript.
"use strict";

// Passkeys (WebAuthn). The forms appear only if the browser supports them and the origin matches.
{
  const bytes = text => Uint8Array.from(atob(text), letter => letter.charCodeAt(0));
  const text = buffer => btoa(String.fromCharCode(...new Uint8Array(buffer || [])));
  const minutes = 4; // slightly less than the lifetime of a challenge

  const ask = {
    async use(q) {
      const {rawId, response} = await navigator.credentials.get({publicKey: {
        challenge: bytes(q.challenge), rpId: q.host, userVerification: "required", timeout: minutes * 60000,
      }});
      return {id: rawId, client_data: response.clientDataJSON, authenticator_data: response.authenticatorData,
        signature: response.signature, user: response.userHandle};
    },
    async make(q) {
      const {response} = await navigator.credentials.create({publicKey: {
        challenge: bytes(q.challenge), rp: {id: q.host, name: q.host},
        user: {id: bytes(q.user), name: q.name, displayName: q.name},
        pubKeyCredParams: q.algorithms.map(alg => ({type: "public-key", alg})),
        excludeCredentials: q.have.map(id => ({type: "public-key", id: bytes(id)})),
        authenticatorSelection: {residentKey: "required", requireResidentKey: true, userVerification: "required"},
        attestation: "none", timeout: minutes * 60000,
      }});
      return {client_data: response.clientDataJSON, authenticator_data: response.getAuthenticatorData(),
        public_key: response.getPublicKey()};
    },
  };

  async function send(form) {
    const asked = await fetch(form.dataset.ask, {method: "POST"});
    if (asked.redirected) { // the session has ended
      location.assign(asked.url);
      return;
    }
    if (!asked.ok) throw new Error(asked.statusText);
    const answer = await ask[form.dataset.passkey](await asked.json());
    for (const name in answer) form.elements[name].value = text(answer[name]);
    form.submit();
  }

  for (const form of document.querySelectorAll("form[data-passkey]")) {
    if (!window.PublicKeyCredential || location.origin !== form.dataset.origin) continue;
    form.hidden = false;
    const instead = document.getElementById(form.dataset.instead);
    if (instead) instead.hidden = true;
    form.addEventListener("submit", event => {
      event.preventDefault();
      const says = why => form.querySelectorAll("[data-wrong]").forEach(p => { p.hidden = p.dataset.wrong !== why; });
      const button = form.querySelector("button");
      says("");
      button.disabled = true;
      send(form).catch(error => says(error.name === "InvalidStateError" ? "exists" : "failed")).finally(() => { button.disabled = false; });
    });
  }
}

// Restore form input after an expired session forces a new login. Input is kept only in this tab, for the same
// user and page. Passwords and files are never saved, and a message only if its session is known to have ended.
{
  const kept = sessionStorage.getItem("typed");
  sessionStorage.removeItem("typed");
  const typed = kept ? JSON.parse(kept) : null;
  const here = {page: location.pathname + location.search, who: document.body.dataset.who};
  const logsIn = !here.who;
  const identifies = field => field.type === "hidden" && !["once", "shown"].includes(field.name);
  const which = form => [form.getAttribute("action"), ...[...form.elements].filter(identifies).map(field => field.value)].join(" ");
  const isTyped = field => field.name && !["hidden", "password", "file", "submit"].includes(field.type);
  const fields = form => [...form.elements].filter(field => field.name === "shown" || isTyped(field));

  if (typed && logsIn) {
    sessionStorage.setItem("typed", JSON.stringify({...typed, lost: true}));
  } else if (typed && typed.lost && typed.page === here.page && typed.who === here.who) {
    const form = [...document.forms].find(form => which(form) === typed.form); // each row of a list has its own form
    if (form) fields(form).forEach((field, i) => {
      const was = typed.fields[i];
      if (!was || was.name !== field.name) return;
      if (field.type === "checkbox" || field.type === "radio") field.checked = was.value === field.value && was.checked;
      else field.value = was.value;
    });
  }

  const save = form => sessionStorage.setItem("typed", JSON.stringify({...here, form: which(form),
    fields: fields(form).map(({name, value, checked}) => ({name, value, checked}))}));

  // A message leaves the page only after the server has answered, so that it stays in the form if the network is down.
  let probed = false;
  async function probeAndSubmit(form, button) {
    const response = await fetch("/my/mail", {method: "HEAD", redirect: "manual"}).catch(() => null);
    const note = form.querySelector("[data-offline]");
    note.hidden = response !== null;
    note.textContent = note.dataset.offline;
    if (!response) return;
    if (response.type === "opaqueredirect") save(form);
    probed = true;
    form.requestSubmit(button);
    probed = false;
  }

  document.addEventListener("submit", event => {
    const form = event.target;
    if (logsIn || probed || form.getAttribute("method") !== "post") return;
    if (!form.matches(".compose")) return save(form);
    event.preventDefault();
    probeAndSubmit(form, event.submitter);
  });
}

// Select all rows of a list. The checkbox also shows whether none, some or all of them are selected.
for (const all of document.querySelectorAll("input[data-select-all]")) {
  const rows = [...all.form.querySelectorAll(`input[type=checkbox][name="${all.dataset.selectAll}"]`)];
  const update = () => {
    all.checked = rows.every(row => row.checked);
    all.indeterminate = !all.checked && rows.some(row => row.checked);
  };
  all.closest("label").hidden = rows.length === 0;
  all.addEventListener("change", () => {
    rows.forEach(row => { row.checked = all.checked; });
    all.scrollIntoView({block: "nearest"}); // on a phone, the buttons that appear could cover it
  });
  all.form.addEventListener("change", update);
  window.addEventListener("pageshow", update); // the browser may have restored a selection
}

// Keep each address in a list on one line. If it is too long for that, wrap it after the @ or at other punctuation
// instead of within a word. Neither affects copying or searching.
{
  const longPart = 14; // characters before or after the @ that fit in the narrowest column
  const longAddress = 32; // a longer address is likely to wrap anyway, so it need not start a new line

  function wrappable(address) {
    const span = document.createElement("span");
    span.classList.toggle("unbroken", address.length <= longAddress);
    const halves = address.match(/[^@]*@|[^@]+/g);
    const [first, ...rest] = halves.flatMap(half => half.length > longPart ? half.split(/(?=[.+_=])/) : [half]);
    span.append(first);
    for (const part of rest) span.append(document.createElement("wbr"), part);
    return span;
  }

  const walker = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  const texts = [];
  while (walker.nextNode()) {
    const text = walker.currentNode;
    if (text.data.includes("@") && text.parentElement.matches(":is(table, ul, dl) :not(option, textarea, code, pre)")) texts.push(text);
  }
  for (const text of texts) {
    const line = document.createElement("span"); // one element, in case the parent is a grid or a flex container
    for (const word of text.data.split(/(\s+)/)) line.append(word.includes("@") ? wrappable(word) : word);
    text.replaceWith(line);
  }
}

// Refuse attachments that are too large as soon as they are chosen, instead of after the upload.
for (const input of document.querySelectorAll("input[data-max-bytes]")) {
  input.form.addEventListener("change", event => {
    const kept = [...input.form.querySelectorAll("[data-size]:checked")].map(box => Number(box.dataset.size));
    const total = [...input.files].map(file => file.size).concat(kept).reduce((sum, size) => sum + size, 0);
    input.setCustomValidity(input.files.length && total > Number(input.dataset.maxBytes) ? input.dataset.tooLarge : "");
    if (event.target === input) input.reportValidity();
  });
}

// Ignore double submissions. The user would otherwise see the second response, such as a password that is
// no longer valid or an error that the code was already used.
{
  const again = 10000; // ms after which a second submission counts as deliberate
  let sent = new WeakMap();
  document.addEventListener("submit", event => {
    const form = event.target;
    if (event.defaultPrevented || form.getAttribute("method") !== "post") return;
    if (event.timeStamp - sent.get(form) < again) event.preventDefault();
    else sent.set(form, event.timeStamp);
  });
  window.addEventListener("pageshow", () => { sent = new WeakMap(); }); // the user navigated back to the form
}
