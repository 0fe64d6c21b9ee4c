// Lets the user pause all automatic updates, so that nothing changes while they read it.
const control = document.querySelector('#pause');

export const isPaused = () => 'paused' in document.body.dataset;

control.addEventListener('click', () => {
  document.body.toggleAttribute('data-paused');
  control.textContent = isPaused() ? 'Resume updates' : 'Pause updates';
});
