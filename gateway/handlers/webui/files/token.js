// Keeps the user's ACL token: in this tab, or on request in this browser.
const form = document.querySelector('#token');
const secret = form.querySelector('#secret');
const remember = form.querySelector('#remember');
const opener = document.querySelector('#change-token');
const forget = form.querySelector('#forget-token');

// One proxy may serve several clusters below different paths, and none of them must be sent another's token.
const item = `token ${location.pathname}`;

let dismissed = false; // the user has closed the form, so polling must not open it again
let cameFrom = null; // the element that had the focus before the form

export const token = () => sessionStorage.getItem(item) ?? localStorage.getItem(item);

// showTokenForm asks for a token. Once the user has closed the form, it does so only for the user's own request.
export function showTokenForm(isOwnRequest = false) {
  dismissed &&= !isOwnRequest;
  form.hidden &&= dismissed;
}

function showState() {
  forget.hidden = !token();
  opener.textContent = token() ? 'Token in use' : 'Token';
  form.querySelector('#token-state').textContent = localStorage.getItem(item) ? '(this browser remembers one)' : '';
}

// store keeps a token, or forgets all if it is empty. A remembered token has no copy in any tab, so that all tabs
// forget it at once.
function store(text) {
  sessionStorage.removeItem(item);
  if (text) {
    (remember.checked ? localStorage : sessionStorage).setItem(item, text);
  } else {
    localStorage.removeItem(item);
  }
}

// returnFocus leads from the form back to where the user has come from.
function returnFocus() {
  if (form.contains(document.activeElement)) {
    (cameFrom?.checkVisibility() ? cameFrom : opener).focus();
  }
}

form.addEventListener('focusin', ({ relatedTarget }) => {
  if (relatedTarget && !form.contains(relatedTarget)) {
    cameFrom = relatedTarget;
  }
});

// onToken calls use whenever the token has changed.
export function onToken(use) {
  function change(text) {
    store(text);
    form.reset();
    returnFocus();
    form.hidden = true; // until the gateway responds with 403
    dismissed = false;
    showState();
    use();
  }
  opener.addEventListener('click', () => {
    form.hidden = false;
    secret.focus();
  });
  form.querySelector('#close-token').addEventListener('click', () => {
    returnFocus();
    form.hidden = dismissed = true;
  });
  form.addEventListener('submit', (event) => {
    event.preventDefault();
    change(secret.value.trim() || (remember.checked ? token() : ''));
  });
  forget.addEventListener('click', () => change(''));
  addEventListener('storage', ({ key }) => {
    if (key === item || key === null) { // another tab has remembered or forgotten a token
      showState();
      use();
    }
  });
  showState();
}
