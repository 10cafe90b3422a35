// The PDF preview. This script runs twice: in `pdf.html`, where it only creates a `data:` frame, and in that frame, which
// has no origin. There it receives the file from the console and passes it to the browser's PDF viewer.

{
  const frame = document.createElement('iframe');
  frame.title = 'PDF file';
  if (location.protocol === 'data:') {
    addEventListener('message', ({ source, data: { data } }) => {
      if (source !== parent.parent) return;
      // The type is fixed, so the browser never interprets the file as HTML.
      frame.src = `${URL.createObjectURL(new Blob([data], { type: 'application/pdf' }))}#navpanes=0&view=FitH`;
      document.body.append(frame);
    });
  } else {
    const [style, script] = ['sandbox.css', 'pdf.js'].map((name) => new URL(name, location.href));
    const inner = `<!DOCTYPE html><link rel="stylesheet" href="${style}"><body><script src="${script}"></script>`;
    frame.src = `data:text/html,${encodeURIComponent(inner)}`;
    document.body.append(frame);
  }
}
