package output

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// logOf runs a command in fake time, and returns what it writes to a standard error that is a file.
func logOf(t *testing.T, console *Console, command func(context.Context)) string {
	file, err := os.Create(filepath.Join(t.TempDir(), "stderr"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	console.Err = file
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := console.WithProgress(t.Context(), io.Discard)
		defer stop()
		time.Sleep(time.Millisecond) // no sample coincides with a step of the command
		command(ctx)
	})
	text, err := os.ReadFile(file.Name())
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// work runs a phase that goes through 100 keys a second.
func work(ctx context.Context, phase Phase, seconds int) {
	p := Begin(ctx, phase)
	defer p.Finish()
	for i := range seconds {
		p.Add(100)
		p.SetOffset(int64(i + 1))
		time.Sleep(time.Second)
	}
}

func TestALogGetsEachPhaseOfALongCommand(t *testing.T) {
	got := logOf(t, new(Console), func(ctx context.Context) {
		work(ctx, Phase{Name: "listing"}, 9)
		work(ctx, Phase{Name: "reading"}, 3)
		work(ctx, Phase{Name: "writing", Total: 6000}, 60)
		work(ctx, Phase{Name: "checking", Size: 20}, 12)
		time.Sleep(time.Hour)
	})
	const want = `ringkv: reading: 100 keys, 1s so far
ringkv: writing: 100 of 6000 keys, 1%, 1s so far
ringkv: writing: 1100 of 6000 keys, 18%, about 49s left
ringkv: writing: 4100 of 6000 keys, 68%, about 19s left
ringkv: checking: 100 keys, 5%, 1s so far
ringkv: checking: 1100 keys, 55%, about 9s left
`
	if got != want {
		t.Errorf("the log is\n%swant\n%s", got, want)
	}
}

func TestALogGetsNoProgress(t *testing.T) {
	long := func(ctx context.Context) { work(ctx, Phase{Name: "reading"}, 60) }
	for name, log := range map[string]func() string{
		"of a short command": func() string {
			return logOf(t, new(Console), func(ctx context.Context) { work(ctx, Phase{Name: "reading"}, 9) })
		},
		"in quiet mode": func() string {
			return logOf(t, &Console{Quiet: true}, long)
		},
		"among results, as with 2>&1": func() string {
			console := new(Console)
			return logOf(t, console, func(ctx context.Context) {
				work(ctx, Phase{Name: "reading", Out: console.Err}, 60)
				work(ctx, Phase{Name: "printing", Out: &report{out: console.Err}}, 60)
			})
		},
	} {
		if got := log(); got != "" {
			t.Errorf("%s: the log is %q", name, got)
		}
	}
}

func TestAnEstimateIgnoresEarlierRounds(t *testing.T) {
	got := logOf(t, new(Console), func(ctx context.Context) {
		p := Begin(ctx, Phase{Name: "copying"})
		defer p.Finish()
		p.Set(900, 1000)
		time.Sleep(5 * time.Second)
		p.Set(100, 1000)
		time.Sleep(4 * time.Second)
		p.Set(200, 1000)
		time.Sleep(time.Second)
	})
	if want := "ringkv: copying: 200 of 1000 keys, 20%, about 40s left\n"; got != want {
		t.Errorf("the log is %q, want %q", got, want)
	}
}

func TestATerminalsLineMakesWayForOtherOutput(t *testing.T) {
	var screen strings.Builder
	console := new(Console)
	mark := func() {
		console.statusLine.mu.Lock() // it guards the writes to the terminal
		defer console.statusLine.mu.Unlock()
		screen.WriteString("|")
	}
	logOf(t, console, func(ctx context.Context) {
		j, stopped, ended := &job{console: console}, make(chan struct{}), make(chan struct{})
		go func() {
			defer close(ended)
			j.draw(&screen, stopped)
		}()
		time.Sleep(time.Millisecond)
		p := Begin(context.WithValue(ctx, jobKey{}, j), Phase{Name: "a"})
		time.Sleep(time.Second)
		console.Hint("a warning")
		mark()
		time.Sleep(time.Second)
		p.Finish()
		mark()
		time.Sleep(time.Second)
		close(stopped)
		<-ended
	})
	const blank = "\r            \r"
	if want := "\ra: 1s so far\r" + blank + "|\ra: 2s so far\r" + blank + "|"; screen.String() != want {
		t.Errorf("the terminal got %q, want %q", screen.String(), want)
	}
}

func TestAPagerGetsNoLinesWhileItHoldsUpACommand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lines strings.Builder
		j, stopped, logged := new(job), make(chan struct{}), make(chan struct{})
		p := Begin(context.WithValue(t.Context(), jobKey{}, j), Phase{Name: "reading"})
		go func() {
			defer close(logged)
			j.log(&lines, true, stopped)
		}()
		for range 15 {
			p.Add(1)
			time.Sleep(time.Second + time.Millisecond)
		}
		time.Sleep(10 * time.Minute)
		close(stopped)
		<-logged
		if n := strings.Count(lines.String(), "\n"); n != 1 {
			t.Errorf("the terminal has %d lines, want one from while the keys were read:\n%s", n, &lines)
		}
	})
}
