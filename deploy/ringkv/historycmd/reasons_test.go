//go:build unix

package historycmd

import (
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
)

func TestEachWayToWriteRecordsItsReason(t *testing.T) {
	clitest.Serial(t)
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		s.OutwaitSkew()
		dir := clitest.DirWithFile(t, "pool", "20")
		lines := clitest.DirWithFile(t, "lines", `{"key":"app/imported","value":"1"}`+"\n") + "/lines"
		editing := s.With("EDITOR=cp " + dir + "/pool")
		for i, command := range []string{"put app/a 1", "edit app/a", "cp app/a app/b", "mv app/b app/c", "rm app/c",
			"apply -yes " + dir + " app/", "apply -yes -key-by-key " + dir + " app/sub/", "import " + lines,
			"rm -r -yes app/sub/", "undo -yes -to " + clitest.TimeArgument() + " app/"} {
			editing.Run(0, "", fmt.Sprintf("ringkv %s -m step%d", command, i))
			s.Run(0, fmt.Sprintf("\tstep%d\n$", i), "ringkv log -q -sort time app/")
			time.Sleep(time.Second) // of the fake clock
		}

		s.Run(0, "", `ringkv put -m $'Zoë\t100%25\n\e[2J' odd 1`)
		s.Run(0, "", "ringkv put odd 2")
		escaped := regexp.QuoteMeta(`"Zoë\t100%25\n\x1b[2J"`)
		s.Run(0, `^[^\n]*\t"1"\t`+escaped+`\n[^\n]*\t"2"\t-\n$`, "ringkv log -q odd")
		s.Run(0, `\t`+escaped+`\n +@@`, "ringkv log -q -p odd")
		s.Run(0, regexp.QuoteMeta(`},"reason":"Zoë\t100%25\n\u001b[2J"}`), "ringkv log -json odd")

		before := clitest.TimeArgument()
		time.Sleep(time.Second)
		s.Run(0, "", `ringkv put -m $'hot\tfix' app/pool 0`)
		time.Sleep(time.Minute)
		for _, command := range []string{"apply -exit-if-no 0 " + dir + " app/", "undo -to " + before + " app/"} {
			s.Run(0, `\tby [^\t]+\tfor "hot\\tfix"\n`, "ringkv "+command+" -dry-run")
			s.Run(0, `"by":{"client":[^}]*,"reason":"hot\\tfix"}`, "ringkv "+command+" -dry-run -json")
		}
	})
}

// A logOfAuthors is the lines of /log/ for some changes, each as KEY MINUTE ADDRESS DESCRIPTION.
func logOfAuthors(changes ...string) (lines string) {
	for _, change := range changes {
		field := strings.SplitN(change, " ", 4)
		by := fmt.Sprintf(`,"by":{"client":%q,"description":%q}`, field[2], field[3])
		if field[2] == "-" {
			by = field[3]
		}
		lines += fmt.Sprintf(`{"key":%q,"change":"put","size":2,"value":%q,"version":%q%s}`+"\n", field[0], field[1],
			versionAt(atMinute(field[1])), by)
	}
	return lines
}

func atMinute(minute string) string { return "2000-01-01T11:" + minute + ":00Z" }

func TestLogFiltersAndSorts(t *testing.T) {
	lines := logOfAuthors("a 31 10.0.0.7 deploy bot", "a 44 10.0.0.70 ops", "b 42 10.0.0.7 ops", "c 41 - ",
		"c 43 10.0.0.8 deploy bot")
	said := clitest.Hints(t)
	for _, tt := range []struct {
		args       []string
		want, says string
	}{
		{nil, "31 44 42 41 43", "history of these keys begins at 2000-01-0"},
		{[]string{"-sort", "time"}, "31 41 42 43 44", ""},
		{[]string{"-sort", "time", "-until", atMinute("42")}, "31 41 42", ""},
		{[]string{"-by", "10.0.0.7"}, "31 42", "leaves out 1 change without a known author, such as one of c"},
		{[]string{"-by", "deploy bot", "-since", atMinute("40")}, "43", ""},
		{[]string{"-by", "ops, 10.0.0.70"}, "44", ""},
		{[]string{"-by", "-"}, "41", ""},
		{[]string{"-by", "deploy"}, "", "none of these changes is by deploy. Their authors include 'deploy bot, 10.0.0.7', 'ops"},
		{[]string{"-since", atMinute("10")}, "31 44 42 41 43", "begins only at 2000-01-0"},
	} {
		for _, format := range []string{"--", "-json", "-p"} {
			out, _, err := clitest.PlayOver(t, shortLog{lines: lines}, Log, append(tt.args, format)...)
			var got []string
			for _, match := range regexp.MustCompile(`(?m)"(\d\d)"|^ +\+(\d\d)$`).FindAllStringSubmatch(out, -1) {
				got = append(got, match[1]+match[2])
			}
			if remarks := said(); err != nil || strings.Join(got, " ") != tt.want || !strings.Contains(remarks, tt.says) {
				t.Errorf("log %s %q prints %q, says %q, and ends with %v", format, tt.args, out, remarks, err)
			}
		}
	}
}

func TestLogFailsIfItsAnswerMayBeIncomplete(t *testing.T) {
	clitest.Hints(t)
	unavailable := shortLog{lines: logOfAuthors(`a 41 - ,"by_unavailable":true`)}
	for _, tt := range []struct {
		gateway http.RoundTripper
		args    []string
		want    string
	}{
		{unavailable, nil, "didn't answer who made 1 change"},
		{unavailable, []string{"-json", "-by", "ops"}, "didn't answer who made 1 change"},
		{unavailable, []string{"-since", atMinute("50"), "-until", atMinute("40")}, "-until must be later"},
		{shortLog{}, []string{"-exit-if-no", "0", "-since", atMinute("10"), "gone"}, "and then is unknown"},
	} {
		if _, _, err := clitest.PlayOver(t, tt.gateway, Log, tt.args...); !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("log %q ends with %v, want %q", tt.args, err, tt.want)
		}
	}
}

func TestUndoByAuthor(t *testing.T) {
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		asWorker := func(key, value string) {
			s.With("RINGKV_GATEWAY="+s.Address(t, "n1")).Run(0, "", "ringkv put "+key+" "+value)
		}
		asWorker("app/pool", "20")
		asWorker("app/both", "old")
		s.OutwaitSkew()
		before := clitest.TimeArgument()
		s.OutwaitSkew()
		for _, key := range []string{"app/both", "app/pool", "app/new"} {
			s.Run(0, "", "ringkv put "+key+" deployed")
		}
		asWorker("app/both", "beat")
		asWorker("app/worker", "beat")
		s.Run(0, "", "ringkv put app/both deployed")
		time.Sleep(time.Minute) // of the fake clock
		const byNode = `"by":{"client":"127.0.0.2","gateway":"127.0.1.1:5000"}`
		s.Run(0, byNode, "ringkv log -json app/worker")

		// All clients of the test have one address, so those of the node get another name.
		var ofNode atomic.Value
		ofNode.Store(`"by":{"client":"worker"}`)
		named := s.Answering("/log/", func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "application/x-ndjson")
			_, _ = fmt.Fprint(w, strings.ReplaceAll(s.SendToGateway("GET", r.URL.String(), ""), byNode, ofNode.Load().(string)))
		})
		undo := "ringkv undo -all -yes -to " + before + " -by "
		named.Run(1, "authors include 127.0.0.2, worker(.|\n)*has changed no key", undo+"127.0.0")
		named.Run(1, "app/both\tleave alone\talso changed by worker(.|\n)*2 of 2 keys changed", undo+"127.0.0.2")
		s.ExpectKeys("app/", `{"key":"app/both","value":"deployed"}`+"\n"+`{"key":"app/pool","value":"20"}`+"\n"+
			`{"key":"app/worker","value":"beat"}`+"\n")
		named.Run(0, "nothing to roll back", "ringkv undo -yes -by 127.0.0.2 -to "+before+" app/pool")

		ofNode.Store(`"by_unavailable":true`)
		named.Run(1, "nothing was changed: the nodes didn't answer who", undo+"127.0.0.2")
	})
}

func TestAPlanNamesItsCluster(t *testing.T) {
	o := clitest.SmallCluster
	o.GatewayArgs = []string{"-label", "Staging"}
	clitest.WithShell(t, o, func(t *testing.T, s clitest.Shell) {
		s.Run(0, "this cluster is Staging", "ringkv put app/k v")
		s.Run(0, "this cluster is Staging\n(.|\n)*app/k\tdelete", "ringkv rm -r -dry-run app/")
		s.Run(0, "^v\n?$", "ringkv get app/k")
		clitest.AnswerWith(t, errors.New)
		s.Run(1, `Delete 1 key in Staging\? `, "ringkv rm -r app/")
	})
}
