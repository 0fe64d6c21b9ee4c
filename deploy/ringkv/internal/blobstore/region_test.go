package blobstore

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
)

// refuseRegions starts a service that refuses a request with status, unless regionOf returns the region of its signature.
func refuseRegions(t *testing.T, status int, regionOf func(signed string) string) (refusals *atomic.Int32) {
	refusals = new(atomic.Int32)
	fakeS3(t, func(w http.ResponseWriter, r *http.Request) bool {
		signed := strings.Split(r.Header.Get("Authorization"), "/")[2]
		if regionOf(signed) == signed {
			return false
		}
		refusals.Add(1)
		w.Header().Set("x-amz-bucket-region", regionOf(signed))
		w.WriteHeader(status)
		return true
	})
	return refusals
}

func TestRequestsFollowTheRegionOfTheBucket(t *testing.T) {
	for _, status := range []int{http.StatusMovedPermanently, http.StatusTemporaryRedirect, http.StatusBadRequest} {
		t.Run(fmt.Sprint(status), func(t *testing.T) {
			refusals := refuseRegions(t, status, func(string) string { return "eu-west-1" })
			open := func(path string) Place { return openFake(t, path, false) } // each starts in the wrong region
			if err := open("backups").Put(t.Context(), "a", content("text")); err != nil {
				t.Fatal(err)
			}
			if n := refusals.Load(); n != 1 {
				t.Errorf("a Put is refused %d times, want once", n)
			}
			if _, _, ok := AsObject(t.Context(), open("backups/a")); !ok {
				t.Error("AsObject doesn't find the object")
			}
			var names []string
			err := open("backups").List(t.Context(), Range{}, func(f File) bool {
				names = append(names, f.Name)
				return true
			})
			if err != nil || len(names) != 1 {
				t.Errorf("List = %q, %v, want a", names, err)
			}
			body, _, err := open("backups").Get(t.Context(), "a")
			if err != nil {
				t.Fatal(err)
			}
			defer body.Close()
			if text, err := io.ReadAll(body); err != nil || string(text) != "text" {
				t.Errorf("Get = %q, %v", text, err)
			}
			if err := open("backups").Remove(t.Context(), "a"); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestAUselessRegionEndsARequest(t *testing.T) {
	for want, regionOf := range map[int32]func(string) string{
		2: func(signed string) string { return signed + "x" },
		1: func(string) string { return "a/b, c" },
	} {
		refusals := refuseRegions(t, http.StatusMovedPermanently, regionOf)
		if err := openFake(t, "backups", false).Remove(t.Context(), "a"); err == nil || refusals.Load() != want {
			t.Errorf("%v after %d refusals, want an error after %d", err, refusals.Load(), want)
		}
	}
}
