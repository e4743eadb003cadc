// Shows the present state every two seconds while the page is visible, without a new page: focus, selection and
// scrolling stay. Text stays text, because only elements that the member wrote are taken over.
"use strict";
const stale = document.getElementById("stale");
const pause = document.getElementById("pause");
let paused = false;
let since = new Date();

const morph = (old, next) => {
  if (old.nodeType !== next.nodeType || old.nodeName !== next.nodeName) return old.replaceWith(next);
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.data !== next.data) old.data = next.data;
    return;
  }
  // Only the reader folds and unfolds.
  if (old.nodeName === "DETAILS") next.open = old.open;
  for (const { name } of [...old.attributes]) if (!next.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of next.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  const before = [...old.childNodes];
  const after = [...next.childNodes];
  after.forEach((node, at) => (at < before.length ? morph(before[at], node) : old.append(node)));
  before.slice(after.length).forEach((node) => node.remove());
};

const look = async () => {
  if (paused || document.hidden) return;
  try {
    const answer = await fetch("/", { headers: { accept: "text/html" }, signal: AbortSignal.timeout(5000) });
    if (!answer.ok) throw new Error(answer.status);
    const text = await answer.text();
    // Only this part is parsed: the style around it has a key that this page does not accept. No other "<main>"
    // can be in the text, since whatever users typed is escaped.
    const part = text.slice(text.indexOf("<main>"), text.indexOf("</main>"));
    const next = new DOMParser().parseFromString(part, "text/html").querySelector("main");
    morph(document.querySelector("main"), next);
    const words = [...document.querySelectorAll("h1, h1 + .role")].map((word) => word.textContent);
    document.title = [...words, "Quorate"].join(" · ");
    since = new Date();
    stale.hidden = true;
  } catch {
    const text = `This member has not responded since ${since.toISOString().slice(11, 19)}. What you see is from then.`;
    if (stale.textContent !== text) stale.textContent = text;
    stale.hidden = false;
  }
};

pause.hidden = false;
pause.addEventListener("click", () => {
  paused = !paused;
  pause.textContent = paused ? "resume" : "pause";
});
(async () => {
  for (;;) {
    await new Promise((done) => setTimeout(done, 2000));
    await look();
  }
})();
