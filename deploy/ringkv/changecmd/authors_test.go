package changecmd

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
)

func TestAPlanNamesTheAuthorOfWhatItReplaces(t *testing.T) {
	clitest.Serial(t)
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		s.PutAs("old", "app/pool")
		s.OutwaitSkew()
		before := clitest.TimeArgument()
		s.OutwaitSkew()
		s.PutAs("hotfix", "app/pool", "app/extra", "draft")
		time.Sleep(time.Minute) // of the fake clock
		by := "\tby " + strings.Split(s.Run(0, "", "ringkv log app/extra"), "\t")[4]
		if by == "\tby -" {
			t.Fatal("the log names no author")
		}
		dir := clitest.DirWithFile(t, "pool", "20")
		apply := "ringkv apply -delete -dry-run -exit-if-no 0 " + dir + " app/"
		for line, want := range map[string]string{
			apply:            `app/extra\tdelete\thas no file\t\(not shown\)` + by + "\n",
			apply + " -p":    `app/pool\tchange\twritten \S+\t"20", is "hotfix" now` + by + "\n    @@",
			apply + " -q":    `app/pool\tchange\twritten \S+` + by + "\n",
			apply + " -json": `"reason":"has no file","by":{"client":"`,

			"ringkv apply -dry-run -exit-if-no 0 " + dir + " new/": `has no key\t\(not shown\)\n`,
			"ringkv rm -r -dry-run app/":                           `app/pool\tdelete\t.*` + by + "\n",
			"ringkv mv -dry-run draft new":                         `to new\t\(not shown\)\n`,
			"ringkv undo -dry-run -to " + before + " app/":         `app/pool\tput back\t.*` + by + "\n",
		} {
			s.Run(0, want, line)
		}
		s.PutAs("other", "draft")
		s.Run(0, `replaces app/pool\t.*`+by+"\n", "ringkv mv -replace -dry-run draft app/pool")
		s.With("EDITOR=cp "+dir+"/pool").Run(0, by+"\n", "ringkv edit -dry-run app/pool")

		var status atomic.Int64 // 0 for no response
		withoutLog := s.Answering("/log/", func(w http.ResponseWriter, r *http.Request) {
			if status.Load() == 0 {
				<-r.Context().Done()
				return
			}
			w.WriteHeader(int(status.Load()))
		})
		for _, code := range []int64{0, http.StatusForbidden, http.StatusGone, http.StatusServiceUnavailable} {
			status.Store(code)
			withoutLog.Run(0, `^(app/\w+\t\w+\t[^\t]+\n){2}$`, apply+" -q")
		}
	})
}

func TestAuthorsCostNoReadOfOldHistory(t *testing.T) {
	clitest.Serial(t)
	const writers, rewrites = 12, 5
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		for i := range writers * rewrites {
			s.PutAs(fmt.Sprint("t", i), fmt.Sprint("app/k", i%writers))
		}
		s.PutAs("one", "few/a", "few/b", "few/c")
		time.Sleep(time.Minute) // of the fake clock
		var requests, lines atomic.Int64
		// Each Writer gets its own name, so that a row with another key's author shows.
		counted := s.Answering("/log/", func(w http.ResponseWriter, r *http.Request) {
			requests.Add(1)
			for line := range strings.Lines(s.SendToGateway("GET", r.URL.String(), "")) {
				lines.Add(1)
				key := strings.Split(line, `"`)[3]
				_, _ = fmt.Fprint(w, strings.Replace(line, `"by":{`, `"by":{"description":"of `+key+`",`, 1))
			}
		})
		out := counted.Run(0, "", "ringkv rm -r -q -dry-run app/")
		for row := range strings.Lines(out) {
			if key, _, _ := strings.Cut(row, "\t"); !strings.Contains(row, "of "+key+",") {
				t.Errorf("the row %q doesn't name its author", row)
			}
		}
		if requests.Swap(0) != 1 || lines.Swap(0) != writers {
			t.Errorf("the plan reads more than one log with a line for each key:\n%s", out)
		}
		counted.Run(0, "(.*\tby .*\n){3}", "ringkv rm -r -q -dry-run few/")
		if requests.Load() != 1 || lines.Load() != 1 {
			t.Errorf("the keys of one writer take %d requests with %d lines, want 1", requests.Load(), lines.Load())
		}
	})
}
