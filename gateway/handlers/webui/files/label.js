// Names the cluster on the buttons that write, so that nobody writes to the wrong one.
const label = document.querySelector('#label')?.textContent;

// withLabel adds the cluster's -label to a button's text.
export const withLabel = (what) => (label ? `${what} in ${label}` : what);
