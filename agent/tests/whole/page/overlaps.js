// Lists the texts that are drawn over a control. A box that scrolls hides what exceeds it.
(() => {
  const TOLERANCE = 3;
  // The dialog, the toast and a phone's navigation are opaque layers above the view.
  const layer = document.querySelector('dialog[open]') ?? document.querySelector('main');

  const intersect = (left, right) => ({
    left: Math.max(left.left, right.left),
    right: Math.min(left.right, right.right),
    top: Math.max(left.top, right.top),
    bottom: Math.min(left.bottom, right.bottom),
  });
  const isVisible = (box) => box.right - box.left > TOLERANCE && box.bottom - box.top > TOLERANCE;
  const visibleBoxes = (source, parent) => {
    let boxes = [...source.getClientRects()];
    for (let element = parent; element !== layer; element = element.parentElement) {
      if (getComputedStyle(element).overflow !== 'visible') {
        boxes = boxes.map((box) => intersect(box, element.getBoundingClientRect()));
      }
    }
    return boxes.filter(isVisible);
  };

  const controls = [...layer.querySelectorAll('a:not(svg *), button, input, select, textarea')].map((control) => ({
    control,
    boxes: visibleBoxes(control, control.parentElement),
  }));
  const overlaps = [];
  const walker = document.createTreeWalker(layer, NodeFilter.SHOW_TEXT);
  while (walker.nextNode()) {
    const text = walker.currentNode;
    const range = new Range();
    range.selectNode(text);
    const lines = text.data.trim() ? visibleBoxes(range, text.parentElement) : [];
    for (const { control, boxes } of controls) {
      if (lines.some((line) => boxes.some((box) => isVisible(intersect(line, box)))) && !control.contains(text)) {
        overlaps.push(`“${text.data.slice(0, 40)}” covers ${control.outerHTML.slice(0, 120)}`);
      }
    }
  }
  return overlaps;
})();
