(function () {
  "use strict";
  document.querySelectorAll("button[data-copy]").forEach(function (button) {
    if (!navigator.clipboard) { return; }
    button.hidden = false;
    button.addEventListener("click", function () {
      navigator.clipboard.writeText(button.previousElementSibling.textContent).then(function () {
        button.textContent = "Copied";
        setTimeout(function () { button.textContent = "Copy"; }, 1500);
      });
    });
  });
  var plot = document.querySelector("svg.plot");
  var text = document.getElementById("data");
  if (!plot || !text) { return; }
  var data = JSON.parse(text.textContent);
  var cross = document.getElementById("cross");
  var size = plot.viewBox.baseVal;
  var tip = document.createElement("div");
  tip.id = "tip";
  tip.hidden = true;
  document.body.appendChild(tip);
  // Move the titles into an attribute, so that the browser does not show its own tooltips as well.
  plot.querySelectorAll("rect title").forEach(function (title) {
    title.parentNode.dataset.tip = title.textContent;
    title.remove();
  });
  document.getElementById("tl-title").remove();
  plot.setAttribute("aria-label", "Timeline of the run");
  plot.setAttribute("aria-labelledby", "tl-desc");
  function time(ms) {
    return ms >= 1000 ? (ms / 1000).toFixed(2) + " s" : ms.toFixed(ms >= 10 ? 0 : 1) + " ms";
  }
  function figures(ms) {
    var row = data.rows[Math.floor(ms / data.step)];
    if (!row) { return ""; }
    var words = "\n" + Math.round(row[0] * 1000 / data.step) + "/s successful";
    if (row[1]) { words += ", " + Math.round(row[1] * 1000 / data.step) + "/s failed"; }
    if (row[2] !== null) { words += "\np50 " + time(row[2]) + ", p99 " + time(row[3]); }
    return words;
  }
  plot.addEventListener("pointermove", function (event) {
    var box = plot.getBoundingClientRect();
    var x = (event.clientX - box.left) * size.width / box.width;
    var part = (x - data.margin) / (size.width - 2 * data.margin);
    var ms = Math.min(Math.max(part, 0), 1) * data.span;
    cross.setAttribute("d", "M" + x.toFixed(1) + " 18V" + size.height);
    var owner = event.target.closest("[data-tip]");
    tip.textContent = (owner ? owner.dataset.tip + "\n" : "") + "at " + time(ms) + figures(ms);
    tip.hidden = false;
    var wide = tip.offsetWidth;
    var left = event.clientX + 14;
    if (left + wide > innerWidth - 8) { left = event.clientX - wide - 14; }
    tip.style.left = Math.max(left, 8) + "px";
    tip.style.top = Math.min(event.clientY + 14, innerHeight - tip.offsetHeight - 8) + "px";
  });
  plot.addEventListener("pointerleave", function () {
    tip.hidden = true;
    cross.setAttribute("d", "M0 0");
  });
}());
