// Runs in the frame without an origin, and shows the text, picture or recording that the page hands it.

addEventListener('message', ({ source, data: { text, data, type, player, url, scheme } }) => {
  if (source !== parent) return;
  const shown = document.createElement(player ? 'video' : type ? 'img' : 'pre');
  if (player) {
    Object.assign(shown, { controls: true, preload: 'metadata', src: url });
    shown.onerror = () => shown.replaceWith(Object.assign(document.createElement('pre'), { textContent: `This ${player} cannot be played. Reload the page, or download the object.` }));
  } else if (type) {
    shown.alt = 'Image preview';
    shown.onerror = () => { shown.alt = 'This image cannot be displayed.'; };
    shown.src = URL.createObjectURL(new Blob([data], { type }));
  } else shown.textContent = text;
  document.documentElement.style.colorScheme = scheme;
  document.body.replaceChildren(shown);
});
