package clustercmd

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/deploy/ringkv/internal/output"
)

func TestTop(t *testing.T) {
	code, body := http.StatusOK, clitest.BusyReport
	gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(code)
		_, _ = io.WriteString(w, body)
	}))
	defer gateway.Close()
	clitest.SetGateway(t, gateway.URL)
	const want = `1,840 requests a second at 12 gateways, in the last 10 seconds

 READS/S  WRITES/S   BYTES/S  KEY         BUSIEST CLIENT
   1,210         0   3.1 MiB  app/flags    98 %  10.0.4.7 consul-template/0.41
       0       0.3      12 B  "a\x1b[2J"  100 %  "10.0.4.8 b\u202e"

 READS/S  WRITES/S   BYTES/S  FOLDER  BUSIEST CLIENT
       2         0       0 B  .        50 %  10.0.4.8

REQUESTS/S  CLIENT    USER AGENT            TOKEN     BYTES/S
     1,190  10.0.4.7  consul-template/0.41  "web\n"   2.0 KiB
         1  10.0.4.8  -                     -             0 B

CONNECTIONS  WAITING    MEMORY  CLIENT    USER AGENT  TOKEN
      4,210    4,200   1.0 MiB  10.0.4.9  "leak\n"    -
`
	if status, out, errs := clitest.Run(t, "top"); status != 0 || out != want || errs != "" {
		t.Errorf("exit status %d\n%s%s\nwant\n%s", status, out, errs, want)
	}
	if status, out, _ := clitest.Run(t, "top", "-json"); status != 0 || out != clitest.BusyReport+"\n" {
		t.Errorf("-json: exit status %d\n%s", status, out)
	}
	body = `{"seconds":10,"gateways":1,"silent":["gw-2: gone\u001b"],"restricted":true}`
	if status, out, errs := clitest.Run(t, "top"); status != 1 || !strings.Contains(out, "didn't answer (1):\n  gw-2: gone\\x1b\n") ||
		!strings.Contains(out, "only what your token may read") || !strings.Contains(errs, `missing: gw-2: gone\x1b`) {
		t.Errorf("with a silent gateway: exit status %d\n%s%s", status, out, errs)
	}
	code, body = http.StatusNotFound, `{"success":false,"error":"not_found","detail":"there is nothing at this path"}`
	if status, out, errs := clitest.Run(t, "top"); status != 1 || out != "" || !strings.Contains(errs, "this is a node") {
		t.Errorf("with a node: exit status %d\n%s%s", status, out, errs)
	}
}

func TestTopFitsTheScreen(t *testing.T) {
	var report topReport
	if err := json.Unmarshal([]byte(clitest.BusyReport), &report); err != nil {
		t.Fatal(err)
	}
	report.Keys = slices.Repeat(report.Keys, 10)
	screen := report.screen(output.Screen{Width: 80, Height: 24, Colour: true})
	if strings.Count(screen, "\n") != 23 || !strings.Contains(screen, "USER AGENT") {
		t.Errorf("want all tables in 23 lines:\n%s", screen)
	}
}

func TestTopKeepsARowOnOneLine(t *testing.T) {
	long := strings.NewReplacer("app/flags", strings.Repeat("app/", 30), "10.0.4.", "2001:db8:aaaa:bbbb:cccc:dddd:eeee:",
		`"token":""`, `"token":"the token of the payments team"`, `leak\n`, "consul-template/0.41 (linux)")
	var report topReport
	if err := json.Unmarshal([]byte(long.Replace(clitest.BusyReport)), &report); err != nil {
		t.Fatal(err)
	}
	screen := output.Screen{Width: 80}
	if text := report.text(screen, 10); screen.Lines(text) != strings.Count(report.text(output.Screen{}, 10), "\n") {
		t.Errorf("a row takes more than a line:\n%s", text)
	}
}
