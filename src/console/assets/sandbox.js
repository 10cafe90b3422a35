// Runs in the frame without an origin, and shows the text or picture that the page hands it.

addEventListener('message', ({ source, data: { text, data, type, scheme } }) => {
  if (source !== parent) return;
  const shown = document.createElement(type ? 'img' : 'pre');
  if (type) {
    shown.alt = 'Image preview';
    shown.onerror = () => { shown.alt = 'This image cannot be displayed.'; };
    shown.src = URL.createObjectURL(new Blob([data], { type }));
  } else shown.textContent = text;
  document.documentElement.style.colorScheme = scheme;
  document.body.replaceChildren(shown);
});
