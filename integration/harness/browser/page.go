//go:build unix

package browser

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"
)

// A Page is a tab of a browser.
type Page struct {
	browser *Browser
	target  string // DevTools ID of the tab
	session string // DevTools ID of the connection to the tab
}

// Open opens a page in a tab of its own. In the headless shell, all tabs are visible and focused.
func (b *Browser) Open(ctx context.Context, url string) (*Page, error) {
	var target struct {
		ID string `json:"targetId"`
	}
	var session struct {
		ID string `json:"sessionId"`
	}
	err := b.call(ctx, "", "Target.createTarget", Object{"url": "about:blank"}, &target)
	if err == nil {
		err = b.call(ctx, "", "Target.attachToTarget",
			Object{"targetId": target.ID, "flatten": true}, &session)
	}
	if err != nil {
		return nil, err
	}
	p := &Page{b, target.ID, session.ID}
	return p, p.Go(ctx, url)
}

// Close closes the tab, without asking whether unsaved input may be discarded.
func (p *Page) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	return p.browser.call(ctx, "", "Target.closeTarget", Object{"targetId": p.target}, nil)
}

// An Object holds the parameters of a DevTools command.
type Object map[string]any

// Do sends a DevTools command. result may be nil.
func (p *Page) Do(ctx context.Context, method string, params Object, result any) error {
	return p.browser.call(ctx, p.session, method, params, result)
}

// Go navigates to a URL, and waits until its document is in the tab. Chromium may never answer a navigation that
// begins before that.
func (p *Page) Go(ctx context.Context, url string) error {
	var result struct{ ErrorText string }
	err := p.Do(ctx, "Page.navigate", Object{"url": url}, &result)
	switch {
	case err != nil:
		return err
	case result.ErrorText != "":
		return fmt.Errorf("open %s: %s", url, result.ErrorText)
	}
	return p.Wait(ctx, `document.readyState !== 'loading'`)
}

// Run evaluates JavaScript in the page, and decodes its value into result, which may be nil.
func (p *Page) Run(ctx context.Context, script string, result any) error {
	var ran struct {
		Result    struct{ Value json.RawMessage }
		Exception *struct {
			Text      string
			Exception struct{ Description string }
		} `json:"exceptionDetails"`
	}
	if err := p.Do(ctx, "Runtime.evaluate", Object{"expression": script, "awaitPromise": true,
		"returnByValue": true, "userGesture": true}, &ran); err != nil {
		return err
	}
	if e := ran.Exception; e != nil {
		return fmt.Errorf("%s: %s %s", script, e.Text, e.Exception.Description)
	}
	if result == nil || ran.Result.Value == nil {
		return nil
	}
	return json.Unmarshal(ran.Result.Value, result)
}

// Wait polls until a script evaluates to true.
func (p *Page) Wait(ctx context.Context, script string) error {
	for {
		var satisfied bool
		err := p.Run(ctx, script, &satisfied)
		if err == nil && satisfied {
			return nil
		}
		select {
		case <-ctx.Done():
			return errors.Join(fmt.Errorf("%s isn't true: %w", script, ctx.Err()), err)
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// clickAttempts bounds how often Click aims at an element that moves, or that another one covers.
const clickAttempts = 20

// aim returns the middle of the element that its argument selects. Until the next click has ended, it swallows mouse
// events that reach another element, and notes that in window.clickMissed.
const aim = `((selector) => {
	window.clickGuard?.abort();
	const guard = window.clickGuard = new AbortController();
	window.clickMissed = false;
	for (const type of ['mousedown', 'mouseup', 'click']) {
		addEventListener(type, (event) => {
			if (!event.isTrusted) return; // a script of the page has called click()
			if (window.clickMissed ||= !event.target.closest?.(selector)) {
				event.preventDefault();
				event.stopImmediatePropagation();
			}
			if (type === 'click') guard.abort();
		}, { capture: true, signal: guard.signal });
	}
	const e = document.querySelector(selector);
	e.scrollIntoView({ block: 'center', behavior: 'instant' });
	const box = e.getBoundingClientRect();
	return [box.x + box.width / 2, box.y + box.height / 2];
})`

// Click clicks into the middle of an element. If the layout shifts during the click, it aims again.
func (p *Page) Click(ctx context.Context, selector string) error {
	for range clickAttempts {
		var at []float64
		if err := p.Run(ctx, fmt.Sprintf("%s(%q)", aim, selector), &at); err != nil {
			return err
		}
		for _, event := range []string{"mousePressed", "mouseReleased"} {
			if err := p.Do(ctx, "Input.dispatchMouseEvent", Object{"type": event, "x": at[0], "y": at[1],
				"button": "left", "clickCount": 1}, nil); err != nil {
				return err
			}
		}
		// If the script fails, the click has begun to load another page.
		var missed bool
		if p.Run(ctx, `window.clickGuard?.abort(), window.clickMissed`, &missed) != nil || !missed {
			return ctx.Err()
		}
	}
	return fmt.Errorf("%s isn't where it gets a click", selector)
}

// Type inserts text into the focused element.
func (p *Page) Type(ctx context.Context, text string) error {
	return p.Do(ctx, "Input.insertText", Object{"text": text}, nil)
}

// Press presses a key, such as Enter, Tab, ArrowDown or /.
func (p *Page) Press(ctx context.Context, key string) error {
	codes := map[string]int{"Enter": 13, "Tab": 9, "Escape": 27, "ArrowUp": 38, "ArrowDown": 40, "Home": 36, "End": 35}
	text := map[string]string{"Enter": "\r", "/": "/"}[key]
	for _, event := range []string{"keyDown", "keyUp"} {
		if err := p.Do(ctx, "Input.dispatchKeyEvent", Object{"type": event, "key": key, "code": key,
			"windowsVirtualKeyCode": codes[key], "text": text}, nil); err != nil {
			return err
		}
	}
	return nil
}

// Look is LookAt with a height of 900 pixels.
func (p *Page) Look(ctx context.Context, width int, mode string) error {
	return p.LookAt(ctx, width, 900, mode)
}

// LookAt sets the viewport's size and the color scheme, "light" or "dark".
func (p *Page) LookAt(ctx context.Context, width, height int, mode string) error {
	return errors.Join(
		p.Do(ctx, "Emulation.setDeviceMetricsOverride", Object{"width": width, "height": height,
			"deviceScaleFactor": 1, "mobile": width < 600}, nil),
		p.Do(ctx, "Emulation.setEmulatedMedia", Object{"features": []Object{
			{"name": "prefers-color-scheme", "value": mode}}}, nil))
}

// Picture returns a full-page screenshot as a PNG.
func (p *Page) Picture(ctx context.Context) ([]byte, error) {
	var picture struct{ Data []byte }
	err := p.Do(ctx, "Page.captureScreenshot", Object{"captureBeyondViewport": true}, &picture)
	return picture.Data, err
}
