package simulation

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"ringkv/integration/harness/oracle"
)

// oracleChecks are the checks that a saved history can name.
var oracleChecks = []any{
	oracle.CheckCopies, oracle.CheckCreateIndexes, oracle.CheckDecided, oracle.CheckFreed, oracle.CheckLinear, oracle.CheckLocks,
	oracle.CheckLogs, oracle.CheckPast, oracle.CheckRegister, oracle.CheckSemaphore, oracle.CheckValues, oracle.CheckVersions,
}

// A savedHistory is the file that a failed run leaves. A is the type of a check's arguments: any
// when writing, and json.RawMessage when reading.
type savedHistory[A any] struct {
	Seed     uint64
	Failures []string
	Ops      []oracle.Op // all that clients did with plain keys, even if the run ended before any check
	Checks   []checkCall[A]
	Trace    []string
}

// A checkCall is one call of package oracle.
type checkCall[A any] struct {
	Name string
	Args []A
}

func checkName(check any) string {
	return path.Base(runtime.FuncForPC(reflect.ValueOf(check).Pointer()).Name())
}

func checkNamed(name string) (check reflect.Value, err error) {
	i := slices.IndexFunc(oracleChecks, func(check any) bool { return checkName(check) == name })
	if i < 0 {
		return check, fmt.Errorf("oracleChecks lacks %s", name)
	}
	return reflect.ValueOf(oracleChecks[i]), nil
}

// recorded wraps one of oracleChecks, so that its calls become part of the world's saved history.
// The arguments must not change afterwards.
func recorded[F any](w *world, check F) F {
	name := checkName(check)
	f, err := checkNamed(name)
	if err != nil {
		panic(err)
	}
	return reflect.MakeFunc(f.Type(), func(args []reflect.Value) []reflect.Value {
		call := checkCall[any]{Name: name}
		for _, arg := range args {
			call.Args = append(call.Args, arg.Interface())
		}
		w.mu.Lock()
		w.checks = append(w.checks, call)
		w.mu.Unlock()
		return f.Call(args)
	}).Interface().(F)
}

// saveHistory writes a new file in dir, and returns its absolute path.
func (w *world) saveHistory(dir string) (string, error) {
	data, err := json.Marshal(savedHistory[any]{Seed: w.seed, Failures: w.failures, Ops: w.history.Ops(),
		Checks: w.checks, Trace: strings.Split(w.trace.String(), "\n")})
	if err != nil {
		return "", err
	}
	if dir, err = filepath.Abs(dir); err != nil {
		return "", err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	f, err := os.CreateTemp(dir, fmt.Sprintf("seed-%d-*.json", w.seed))
	if err != nil {
		return "", err
	}
	_, err = f.Write(data)
	return f.Name(), errors.Join(err, f.Close())
}

// judgeAgain repeats the calls of package oracle in a saved history, and returns their errors. It
// can't repeat what the simulation checks by itself, such as convergence and the bank.
func judgeAgain(file string, logf func(format string, args ...any)) error {
	data, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	var saved savedHistory[json.RawMessage]
	if err := json.Unmarshal(data, &saved); err != nil {
		return fmt.Errorf("%s is no saved history: %w", file, err)
	}
	logf("seed %d failed with:\n%s", saved.Seed, strings.Join(saved.Failures, "\n"))
	if len(saved.Checks) == 0 {
		return fmt.Errorf("%s has nothing to judge: its run ended before the oracle was asked", file)
	}
	logf("repeating %d checks of the oracle, but not those that the simulation makes itself", len(saved.Checks))
	var errs []error
	for _, call := range saved.Checks {
		if err := repeatCheck(call); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", call.Name, err))
		}
	}
	return errors.Join(errs...)
}

func repeatCheck(call checkCall[json.RawMessage]) error {
	check, err := checkNamed(call.Name)
	if err != nil {
		return err
	}
	args := make([]reflect.Value, check.Type().NumIn())
	if len(call.Args) != len(args) {
		return fmt.Errorf("the history has %d arguments for it, want %d", len(call.Args), len(args))
	}
	for i := range args {
		arg := reflect.New(check.Type().In(i))
		if err := json.Unmarshal(call.Args[i], arg.Interface()); err != nil {
			return fmt.Errorf("argument %d: %w", i+1, err)
		}
		args[i] = arg.Elem()
	}
	verdict, _ := check.Call(args)[0].Interface().(error)
	return verdict
}

func TestSavedHistoriesGetTheSameVerdict(t *testing.T) {
	put := oracle.Op{Kind: oracle.Put, Key: "k", Value: "v", Call: 1, Return: 2, Outcome: oracle.OK}
	get := oracle.Op{Kind: oracle.Get, Key: "k", Value: "v", Found: true, Call: 3, Return: 4, Outcome: oracle.OK}
	miss := oracle.Op{Kind: oracle.Get, Key: "k", Call: 3, Return: 4, Outcome: oracle.OK}
	turns := []oracle.Turn{{Session: "a", From: 1, To: 9}, {Session: "b", From: 5, To: 9}}
	semaphore := func(firstEnds int64) func(*world) error {
		return func(w *world) error {
			sessions := oracle.Sessions{"a": {Ended: firstEnds}, "b": {Ended: oracle.Never}}
			return recorded(w, oracle.CheckSemaphore)(turns, sessions, 1)
		}
	}
	linear := func(ops ...oracle.Op) func(*world) error {
		return func(w *world) error { return recorded(w, oracle.CheckLinear)(ops, time.Minute) }
	}
	for name, c := range map[string]struct {
		judge func(*world) error
		fails bool
	}{
		"a read of a write":     {linear(put, get), false},
		"a lost write":          {linear(put, miss), true},
		"one holder at a time":  {semaphore(2), false},
		"two holders at a time": {semaphore(oracle.Never), true},
		"no check":              {func(*world) error { return errors.New("nothing to judge") }, true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(1)
			first := c.judge(w)
			file, err := w.saveHistory(filepath.Join(t.TempDir(), "new"))
			if err != nil {
				t.Fatal(err)
			}
			again := judgeAgain(file, t.Logf)
			if (first != nil) != c.fails || (again != nil) != c.fails ||
				(c.fails && !strings.Contains(again.Error(), first.Error())) {
				t.Errorf("judged first: %v\njudged again: %v\nwant the same, and a failure: %v", first, again, c.fails)
			}
		})
	}
}
