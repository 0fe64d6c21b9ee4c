// Keeps a part of the page up to date, by polling for just what it shows. /watch/ would send all
// values below a folder, and a blocking query would have the gateway list the whole folder after each
// write. Both would also hold one of the six connections that a browser has for all its tabs.
import { isPaused } from './pause.js';

const maxPause = 30_000; // ms

// follow calls refresh until element leaves the page, except while the tab or the element is hidden, or updates
// are paused. It backs off after a failure or a slow refresh, or if refresh returns a longer pause.
export async function follow(element, refresh, minPause = 2000) {
  for (let pause = minPause; ;) {
    await new Promise((resolve) => setTimeout(resolve, pause));
    if (document.hidden) {
      await new Promise((resolve) => document.addEventListener('visibilitychange', resolve, { once: true }));
    }
    if (!element.isConnected) {
      return;
    }
    if (!element.checkVisibility() || isPaused()) {
      continue;
    }
    const began = performance.now();
    const wanted = await refresh().catch(() => 2 * pause); // the cluster status reports an outage
    pause = Math.min(Math.max(minPause, wanted ?? 0, 10 * (performance.now() - began)), maxPause);
  }
}
