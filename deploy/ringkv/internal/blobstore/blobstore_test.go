package blobstore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"ringkv/integration/harness/tier"
)

// fakeS3 starts an S3 service with the bucket "backups", and replaces all of AWS's variables with those
// for it. If intercept isn't nil and returns true, it has answered a request itself.
func fakeS3(t *testing.T, intercept func(http.ResponseWriter, *http.Request) bool) (url string) {
	backend := s3mem.New()
	if err := backend.CreateBucket("backups"); err != nil {
		t.Fatal(err)
	}
	s3 := gofakes3.New(backend).Server()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if intercept == nil || !intercept(w, r) {
			s3.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(server.Close)
	setAWS(t, server.URL)
	return server.URL
}

func setAWS(t *testing.T, endpoint string) {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	t.Setenv("AWS_ENDPOINT_URL", endpoint)
	t.Setenv(styleVariable, "")
	t.Setenv("AWS_REGION", "us-east-1")
	t.Setenv("AWS_ACCESS_KEY_ID", "made-up")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "made-up-secret")
}

// openFake opens a bucket that can connect only to the service of fakeS3.
func openFake(t *testing.T, path string, useRole bool) Place {
	t.Helper()
	_, fake, _ := strings.Cut(os.Getenv("AWS_ENDPOINT_URL"), "://")
	p, err := openBucket(silent, path, useRole, func(ctx context.Context, network, to string) (net.Conn, error) {
		if to != fake {
			return nil, errors.New("not the fake service: " + to)
		}
		return new(net.Dialer).DialContext(ctx, network, to)
	})
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func content(text string) *io.SectionReader {
	return io.NewSectionReader(strings.NewReader(text), 0, int64(len(text)))
}

func put(t *testing.T, p Place, name, text string) {
	t.Helper()
	if err := p.Put(t.Context(), name, content(text)); err != nil {
		t.Fatalf("Put(%s): %v", name, err)
	}
}

func wantFile(t *testing.T, p Place, name, want string) {
	t.Helper()
	file, size, err := p.Get(t.Context(), name)
	if err != nil {
		t.Fatalf("Get(%s): %v", name, err)
	}
	defer file.Close()
	if got, err := io.ReadAll(file); err != nil || string(got) != want || size != int64(len(want)) {
		t.Errorf("%s has %.20q, %d bytes (%v), want %.20q, %d", name, got, size, err, want, len(want))
	}
}

func wantNames(t *testing.T, p Place, want ...string) {
	t.Helper()
	var got []string
	err := p.List(t.Context(), Range{}, func(f File) bool {
		got = append(got, f.Name)
		return true
	})
	if slices.Sort(got); err != nil || !slices.Equal(got, want) {
		t.Errorf("%s has %q (%v), want %q", p, got, err, want)
	}
}

func TestPlaces(t *testing.T) {
	tier.CI(t)
	fakeS3(t, nil)
	dir := t.TempDir()
	for kind, open := range map[string]func(path string) Place{
		"folder": func(path string) Place { return folder(filepath.Join(dir, path)) },
		"s3":     func(path string) Place { return openFake(t, "backups/"+path, false) },
	} {
		t.Run(kind, func(t *testing.T) {
			p := open("prod")
			large := strings.Repeat("0123456789", 17<<20/10) // two parts in S3
			put(t, open("prod/below/"), "x", "x")
			put(t, open("prod2"), "y", "y")
			put(t, open(""), "z", "z")
			put(t, p, "large", large)
			wantFile(t, p, "large", large)
			wantNames(t, open(""), "z")
			if err := p.List(t.Context(), Range{}, func(f File) bool {
				if f.Size != int64(len(large)) || time.Since(f.Modified).Abs() > 24*time.Hour {
					t.Errorf("a file that was stored just now is listed as %+v", f)
				}
				return true
			}); err != nil {
				t.Error(err)
			}

			ranged := open("ranged")
			for _, name := range []string{"b4", "a1", "b1", "b3", "b2", "c1"} {
				put(t, ranged, name, "")
			}
			for last, want := range map[string]string{"b3": "b2 b3 ", "": "b2 b3 b4 "} {
				got := ""
				err := ranged.List(t.Context(), Range{Prefix: "b", After: "b1"}, func(f File) bool {
					got += f.Name + " "
					return f.Name != last
				})
				if err != nil || got != want {
					t.Errorf("the range up to %q has %q (%v), want %q", last, got, err, want)
				}
			}

			var winners atomic.Int32
			var writers sync.WaitGroup
			for range 4 {
				writers.Go(func() {
					if err := p.Put(t.Context(), "a", content("first")); err == nil {
						winners.Add(1)
					} else if !errors.Is(err, fs.ErrExist) {
						t.Error(err)
					}
				})
			}
			if writers.Wait(); winners.Load() != 1 {
				t.Errorf("%d writers have got one name", winners.Load())
			}
			if err := p.Put(t.Context(), "a", content("second")); !errors.Is(err, fs.ErrExist) {
				t.Errorf("Put of a name that is taken: %v", err)
			}
			wantFile(t, p, "a", "first")
			wantNames(t, p, "a", "large")

			if err := errors.Join(p.Remove(t.Context(), "a"), p.Remove(t.Context(), "a")); err != nil {
				t.Error(err)
			}
			if _, _, err := p.Get(t.Context(), "a"); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("Get of a removed file: %v", err)
			}
			wantNames(t, p, "large")
		})
	}
}

// A watchedFile calls seen before each read.
type watchedFile struct {
	io.ReaderAt
	seen func(offset int64) error
}

func (f watchedFile) ReadAt(b []byte, offset int64) (int, error) {
	if err := f.seen(offset); err != nil {
		return 0, err
	}
	return f.ReaderAt.ReadAt(b, offset)
}

// What a folder has in the middle of a Put is what a killed program leaves.
func TestAFolderNeverShowsAPartUnderItsName(t *testing.T) {
	p, broken, size := folder(t.TempDir()), errors.New("no space left"), int64(1<<20)
	err := p.Put(t.Context(), "a", io.NewSectionReader(watchedFile{bytes.NewReader(make([]byte, size)),
		func(offset int64) error {
			if offset < size/2 {
				return nil
			}
			if all, _ := os.ReadDir(string(p)); len(all) != 1 || !strings.HasPrefix(all[0].Name(), ".part-") {
				t.Errorf("halfway, the folder has %v", all)
			}
			return broken
		}}, 0, size))
	if !errors.Is(err, broken) {
		t.Errorf("Put: %v, want %v", err, broken)
	}
	wantNames(t, p)
}

func TestAFolderLosesOnlyOldParts(t *testing.T) {
	p := folder(t.TempDir())
	for name, hours := range map[string]time.Duration{".part-old": 25, ".part-young": 23, "other": 25} {
		then := time.Now().Add(-hours * time.Hour)
		err := errors.Join(os.WriteFile(p.path(name), nil, 0o600), os.Chtimes(p.path(name), then, then))
		if err != nil {
			t.Fatal(err)
		}
	}
	put(t, p, "a", "a")
	wantNames(t, p, ".part-young", "a", "other")
	if info, err := os.Stat(p.path("a")); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the file is %v (%v), want it private", info, err)
	}
}

func TestS3WithoutConditionalWrites(t *testing.T) {
	for _, status := range []int{http.StatusNotImplemented, http.StatusBadRequest} {
		fakeS3(t, func(w http.ResponseWriter, r *http.Request) bool {
			if r.Method == http.MethodPut && r.Header.Get("Content-Md5") == "" {
				t.Error("a PUT has no checksum")
			}
			refused := r.Header.Get("If-None-Match") != ""
			if refused {
				http.Error(w, "<Error><Code>NotImplemented</Code></Error>", status)
			}
			return refused
		})
		p := openFake(t, "backups", false)
		put(t, p, "a", "first")
		if err := p.Put(t.Context(), "a", content("second")); !errors.Is(err, fs.ErrExist) {
			t.Errorf("Put of a name that is taken: %v", err)
		}
		wantFile(t, p, "a", "first")
	}
}

func TestAMultipartUploadIsCompletedConditionally(t *testing.T) {
	tier.CI(t)
	var conditions []string
	fakeS3(t, func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method != http.MethodPost || !r.URL.Query().Has("uploadId") {
			return false
		}
		if conditions = append(conditions, r.Header.Get("If-None-Match")); len(conditions) == 1 {
			http.Error(w, "<Error><Code>NotImplemented</Code></Error>", http.StatusBadRequest)
		}
		return len(conditions) == 1
	})
	put(t, openFake(t, "backups", false), "large", strings.Repeat("x", 17<<20))
	if !slices.Equal(conditions, []string{"*", ""}) {
		t.Errorf("the completions have If-None-Match %q, want it until the service refuses it", conditions)
	}
}

func TestABrokenDownloadIsResumed(t *testing.T) {
	const text = "0123456789"
	for name, tt := range map[string]struct {
		perResponse int
		ranges      bool
		replaced    bool
		want        string
	}{
		"resumed":        {4, true, false, text + "<nil>"},
		"without ranges": {4, false, false, "0123the download keeps breaking off"},
		"no progress":    {0, true, false, "the download keeps breaking off"},
		"replaced":       {4, true, true, "0123resume the download after 4 bytes: a was replaced"},
	} {
		fakeS3(t, func(w http.ResponseWriter, r *http.Request) bool {
			from := 0
			_, _ = fmt.Sscanf(r.Header.Get("Range"), "bytes=%d-", &from)
			w.Header().Set("ETag", fmt.Sprint(tt.replaced && from > 0))
			w.Header().Set("Last-Modified", "Thu, 24 Dec 2026 12:00:00 GMT")
			status := http.StatusOK
			if !tt.ranges {
				from = 0
			} else if from > 0 {
				status = http.StatusPartialContent
				w.Header().Set("Content-Range", fmt.Sprintf("bytes %d-9/10", from))
			}
			w.Header().Set("Content-Length", fmt.Sprint(len(text)-from))
			w.WriteHeader(status)
			fmt.Fprint(w, text[from:min(from+tt.perResponse, len(text))])
			return true
		})
		file, _, err := openFake(t, "backups", false).Get(t.Context(), "a")
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(file)
		if _ = file.Close(); !strings.HasPrefix(fmt.Sprint(string(got), err), tt.want) {
			t.Errorf("%s: %q, %v, want %s", name, got, err, tt.want)
		}
	}
}

func TestS3Errors(t *testing.T) {
	fakeS3(t, func(w http.ResponseWriter, r *http.Request) bool {
		full := strings.Contains(r.URL.Path, "full")
		if full {
			http.Error(w, "<Error><Code>StorageFull</Code><Message>full\u202e</Message></Error>",
				http.StatusInsufficientStorage)
		}
		return full
	})
	for path, want := range map[string]string{
		"missing": "Create the bucket", "backups/full": `507, "StorageFull: full\u202e"`,
	} {
		err := openFake(t, path, false).Put(t.Context(), "a", content("a"))
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("Put in %s: %v, want %s", path, err, want)
		}
	}
}

func TestTheRoleIsUsedOnlyOnRequest(t *testing.T) {
	var signedBy atomic.Value
	url := fakeS3(t, func(w http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path != "/role" {
			signedBy.Store(r.Header.Get("Authorization"))
			return false
		}
		fmt.Fprint(w, `{"AccessKeyId":"of-the-role","SecretAccessKey":"made-up","Token":"made-up",`+
			`"Expiration":"2100-01-01T00:00:00Z"}`)
		return true
	})
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", url+"/role")
	for key, useRole := range map[string]bool{"made-up": false, "of-the-role": true} {
		put(t, openFake(t, "backups", useRole), key, "a")
		if got := fmt.Sprint(signedBy.Load()); !strings.Contains(got, "Credential="+key+"/") {
			t.Errorf("with useRole %v, a request has %s", useRole, got)
		}
	}
	t.Setenv("AWS_SECRET_ACCESS_KEY", "")
	if _, err := Open(silent, "s3://backups", false); !strings.Contains(fmt.Sprint(err), "-s3-role") {
		t.Errorf("Open without credentials: %v", err)
	}
}

func TestASilentS3TimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ours, silent := net.Pipe()
		defer silent.Close()
		if _, err := (idleTimeoutConn{ours}).Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("Read: %v", err)
		}
	})
}

func TestOpenRefuses(t *testing.T) {
	url := fakeS3(t, nil)
	for _, location := range []string{"", "s3://", "s3:/backups", "s3:///a", "gs://backups"} {
		if p, err := Open(silent, location, false); err == nil {
			t.Errorf("Open(%q) = %v, want an error", location, p)
		}
	}
	for _, endpoint := range []string{strings.TrimPrefix(url, "http://"), url + "/backups"} {
		t.Setenv("AWS_ENDPOINT_URL", endpoint)
		if _, err := Open(silent, "s3://backups", false); !strings.Contains(fmt.Sprint(err), "AWS_ENDPOINT_URL") {
			t.Errorf("Open with the endpoint %s: %v", endpoint, err)
		}
	}
}

func TestAListThatBreaksOffIsResumed(t *testing.T) {
	var breaks atomic.Int32
	fakeS3(t, func(w http.ResponseWriter, r *http.Request) bool {
		if !r.URL.Query().Has("list-type") || breaks.Add(-1) < 0 {
			return false
		}
		w.Header().Set("Content-Length", "1000")
		_, _ = io.WriteString(w, "<ListBucketResult>")
		return true
	})
	p := openFake(t, "backups/prod", false)
	put(t, p, "a", "1")
	breaks.Store(maxResumes)
	wantNames(t, p, "a")
	breaks.Store(maxResumes + 1)
	if err := p.List(t.Context(), Range{}, func(File) bool { return true }); err == nil {
		t.Error("a list that keeps breaking off passes for an empty one")
	}
}
