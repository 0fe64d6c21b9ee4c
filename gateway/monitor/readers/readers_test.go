package readers

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// shown writes readers as "client key@index", with a star if they wait.
func shown(all []Reader) string {
	var words []string
	for _, r := range all {
		word := fmt.Sprintf("%s %s@%d", r.Client, r.Key, r.Index)
		if r.Waits {
			word += "*"
		}
		words = append(words, word)
	}
	return strings.Join(words, ", ")
}

func TestReaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r Readers
		want := func(key, want string) {
			t.Helper()
			if got := shown(r.Of(key)); got != want {
				t.Errorf("readers of %s: %s, want %s", key, got, want)
			}
		}
		want("app/a", "")
		first := r.Wait("h:1", "app/a", false, 2)
		time.Sleep(time.Second)
		folder := r.Wait("h:2", "app/", true, 4)
		time.Sleep(time.Second)
		other := r.Wait("i:1", "app", false, 6)
		want("app/a", "h:1 app/a@2*, h:2 app/@4*")
		want("app/b", "h:2 app/@4*")
		want("app", "i:1 app@6*")
		other(6)

		began := r.Of("app/a")[0].Since
		time.Sleep(time.Hour)
		first(8)
		want("app/a", "h:1 app/a@8, h:2 app/@4*")
		time.Sleep(Linger / 2)
		again := r.Wait("h:3", "app/a", false, 8) // over another connection
		want("app/a", "h:3 app/a@8*, h:2 app/@4*")
		if since := r.Of("app/a")[0].Since; !since.Equal(began) {
			t.Errorf("it reads since %v, want since %v", since, began)
		}
		again(10)
		folder(12)
		r.Wait("h:4", "app/a", false, 10)(0)
		want("app/a", "h:2 app/@12")
		time.Sleep(Linger + 1)
		want("app/a", "")
		if len(r.waits)+len(r.idle)+r.idles > 0 {
			t.Errorf("%d readers are left", len(r.waits)+len(r.idle)+r.idles)
		}
	})
}

func TestReadersThatNeverComeBackAreFew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r Readers
		for i := range 2 * maxIdle {
			r.Wait("h:1", fmt.Sprint(i), false, 2)(4)
		}
		if r.idles != maxIdle || len(r.idle) != maxIdle {
			t.Errorf("%d are remembered, %d of them by place, want %d", r.idles, len(r.idle), maxIdle)
		}
		time.Sleep(Linger + 1)
		r.Wait("h:1", "new", false, 2)(4)
		if r.idles != 1 {
			t.Errorf("%d are remembered after a while, want one", r.idles)
		}
	})
}
