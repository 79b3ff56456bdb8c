// Layout checks that run in the page.

/** Elements that reach past the right edge of the window, and tables that scroll sideways. */
export async function sidewaysScrolling(): Promise<string[]> {
  // A chart follows its container in a ResizeObserver, which runs after the animation callbacks of the next frame.
  await new Promise((rendered) => requestAnimationFrame(() => requestAnimationFrame(rendered)));
  const describe = (element: Element) =>
    `${element.tagName}.${element.getAttribute("class") ?? ""}: ${element.textContent.slice(0, 40)}`;
  const found = [...document.querySelectorAll(".table-box, .sessions")]
    .filter((table) => table.scrollWidth > table.clientWidth + 1)
    .map(describe);
  if (document.documentElement.scrollWidth <= window.innerWidth + 1) return found;
  const outside = [...document.querySelectorAll("body *")].filter(
    (element) => element.getBoundingClientRect().right > window.innerWidth + 1,
  );
  return [...found, "the page", ...outside.slice(0, 5).map(describe)];
}

/** Labels of the flow diagram that overlap another or are cut off. */
export function flowLabelProblems(): string[] {
  const frame = document.querySelector(".flow")?.getBoundingClientRect();
  const labels = [...document.querySelectorAll(".flow li")].map((label) => ({
    text: label.textContent,
    box: label.getBoundingClientRect(),
  }));
  if (!frame || labels.length < 10) return [`only ${labels.length} labels`];
  return labels.flatMap(({ text, box }, index) => {
    const overlapping = labels
      .slice(index + 1)
      .filter(
        ({ box: other }) =>
          box.left < other.right && other.left < box.right && box.top < other.bottom && other.top < box.bottom,
      );
    const isCut =
      box.left < frame.left - 1 ||
      box.right > frame.right + 1 ||
      box.top < frame.top - 1 ||
      box.bottom > frame.bottom + 1;
    return [...overlapping.map((other) => `${text} overlaps ${other.text}`), ...(isCut ? [`${text} is cut off`] : [])];
  });
}
