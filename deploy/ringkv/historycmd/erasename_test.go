package historycmd

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
	"ringkv/integration/harness/tier"
	"ringkv/integration/inprocess"
)

// expectNoErasure checks that erase fails with advice, and prints nothing that looks like a success.
func expectNoErasure(c clitest.Cluster, advice string, args ...string) {
	c.T.Helper()
	out := c.Expect(1, advice, append([]string{"erase", "-yes"}, args...)...)
	if strings.Contains(out, "no old value") || strings.Contains(out, `"success":true`) {
		c.T.Errorf("ringkv erase %q prints %s", args, out)
	}
}

func TestEraseFailsForAWrongName(t *testing.T) {
	for name, nodeArgs := range map[string][]string{"history": nil, "no history": {"-history", "0"}} {
		t.Run(name, func(t *testing.T) {
			if nodeArgs != nil {
				tier.CI(t)
				tier.SkipUnderRace(t)
			}
			clitest.WithCluster(t, inprocess.Options{Nodes: 1, Replicas: 1, NodeArgs: nodeArgs}, func(t *testing.T, c clitest.Cluster) {
				c.OutwaitSkew()
				for key, value := range map[string]string{"app/tree/": "", "app/tree/pw": leaked, "app/live/pw": "x",
					"app/odd/": leaked, "app/flag": "", "app/both": "", "app/both/a": "x"} {
					c.Put("/kv/"+key, "", []byte(value))
				}
				c.Expect(0, "", "rm", "-r", "-yes", "app/tree/")
				c.Send("DELETE", "/kv/app/odd/", "", nil)
				for name, advice := range map[string]string{
					"app/tree/":    "ringkv log app/tree/ lists",
					"app/live":     "ringkv log app/live/ lists",
					"app/live/pw/": "leave out the slash",
					"app/both":     "ringkv log app/both/ lists",
					"/app/tree/pw": "leading slash",
					"app/tree/pw ": "white space",
					"app/tree/*":   "no pattern",
					"app//tree/pw": "second slash",
					"App/live/pw":  "there is a key app/live/pw",
				} {
					expectNoErasure(c, advice, name)
				}
				expectNoErasure(c, "is its current one", "app/live/pw")
				expectNoErasure(c, "names a folder", "-json", "app/tree/")
				rightNames := []string{"app/odd/", "app/tree/pw", "app/tree/pw", "app/flag", "app/odd/"}
				if nodeArgs == nil {
					expectNoErasure(c, "ringkv log app/tree/ lists", "-q", "app/tree")
					expectNoErasure(c, "there is a key app/tree/pw", "app/tree/PW")
					expectNoErasure(c, "run ringkv log app/tree/", "app/tree/wp")
					expectNoErasure(c, "no key is known", "app/tree/wp") // the first erasure has left a tombstone
					c.Expect(1, "Go on only if a key had that very name", "erase", "app/tree")
					c.Expect(1, "there is no terminal", "erase", "app/odd/")
				} else {
					expectNoErasure(c, "no key is known", "app/tree/wp")
				}
				for _, name := range rightNames {
					c.Expect(0, "no old value is left", "erase", "-yes", name)
				}
			})
		})
	}
}

func TestEraseFailsWhileTheSecretIsTheCurrentValue(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{Nodes: 1, Replicas: 1}, func(t *testing.T, c clitest.Cluster) {
		c.OutwaitSkew()
		commit(c, "app/committed", "secret", "app/other", "x")
		expectNoErasure(c, "is its current one", "-json", "app/committed")
		c.Put("/kv/app/twice", "", []byte("secret"))
		c.Put("/kv/app/twice", "", []byte("secret"))
		expectNoErasure(c, "is its current one", "app/twice")

		c.Put("/kv/app/committed", "", []byte("sEcret")) // a rotation keeps the size
		for range 2 {
			c.Expect(0, "no old value is left", "erase", "-yes", "app/committed")
		}
	})
}

func TestEraseFailsWhileConsulHasAnOldCopy(t *testing.T) {
	o := inprocess.Options{Nodes: 1, Replicas: 1, GatewayArgs: []string{"-from-consul", "app/"}}
	clitest.WithCluster(t, o, func(t *testing.T, c clitest.Cluster) {
		c.OutwaitSkew()
		c.Expect(0, "", "put", passwordKey, leaked)
		c.Expect(0, "", "adopt", "-yes", "app/")
		expectNoErasure(c, "is its current one", passwordKey)
		c.Expect(0, "", "put", passwordKey, "rotated")
		c.Expect(1, "Consul still has one", "erase", "-yes", passwordKey)
		if files := filesWithLeak(c); len(files) > 0 {
			t.Errorf("the password is still in %q", files)
		}

		c.Expect(0, "", "put", "app/new", "first") // Consul has never had this key
		c.Expect(0, "", "rm", "app/new")
		c.Expect(0, "no old value is left", "erase", "-yes", "app/new")

		c.Expect(0, "", "finish", "-yes", "app/")
		c.Expect(0, "no old value is left", "erase", "-yes", passwordKey)
	})
}

func TestEraseOfAKeyThatConsulOwns(t *testing.T) {
	o := inprocess.Options{Nodes: 1, Replicas: 1, GatewayArgs: []string{"-from-consul", "app/"}}
	clitest.WithCluster(t, o, func(t *testing.T, c clitest.Cluster) {
		c.OutwaitSkew()
		c.Expect(0, "", "adopt", "-yes", "app/")
		c.Expect(0, "", "put", passwordKey, leaked+"1")
		c.Expect(0, "", "put", passwordKey, leaked+"2")
		c.Expect(0, "", "release", "-yes", "app/")
		c.Expect(0, "", "put", passwordKey, "rotated")
		c.Expect(0, "", "put", "app/new", "Consul's")
		c.Expect(0, "is in Consul, whose value stays", "erase", "-yes", passwordKey)
		c.Expect(0, "", "erase", "-yes", passwordKey)
		expectNoErasure(c, "Only Consul has this key", "app/new")

		if files := filesWithLeak(c); len(files) > 0 {
			t.Errorf("the password is still in %q", files)
		}
		c.Expect(0, "rotated", "get", passwordKey)
		c.Expect(0, "", "adopt", "-yes", "app/")
		c.Expect(0, "rotated", "get", passwordKey)
	})
}

func TestAnErasedValueTakesNothingFromOtherKeys(t *testing.T) {
	clitest.WithCluster(t, inprocess.Options{Nodes: 1, Replicas: 1}, func(t *testing.T, c clitest.Cluster) {
		c.OutwaitSkew()
		for _, key := range []string{"app/a", "app/only/p\"w", "app/z"} {
			c.Expect(0, "", "put", key, "old")
		}
		time.Sleep(time.Second)
		then := time.Now().UTC().Format(time.RFC3339Nano)
		time.Sleep(time.Second)
		c.Expect(0, "", "put", "app/only/p\"w", "rotated")
		c.Expect(0, "", "erase", "-yes", "app/only/p\"w")
		if out := c.Expect(1, "all keys but 1", "get", "-r", "-at", then, "app/"); out != "app/a:old\napp/z:old\n" {
			t.Errorf("get -r -at prints %q", out)
		}
		c.Expect(1, "dropped old values of", "get", "-r", "-exit-if-no", "0", "-at", then, "app/only/")
		for path, want := range map[string]string{
			"export?prefix=app/":                     "410 .*mark-dropped",
			"export?prefix=app/&mark-dropped":        `200 {"key":"app/a".*\n{"key":"app/only/p\\"w","version":"[-\w]+","dropped":true}\n{"key":"app/z"`,
			"export?key=app/only/p%22w&mark-dropped": "410 .*value_dropped",
			"v1/kv/app/?recurse":                     "410 .*get -r -at",
			"v1/kv/app/?keys":                        `(?s)200 .*app/a.*app/only/p.*app/z`,
		} {
			status, body := fetch(c, "g1", "/at/"+then+"/"+path)
			if got := fmt.Sprint(status, " ", body); !regexp.MustCompile("^" + want).MatchString(got) {
				t.Errorf("%s = %s, want %s", path, got, want)
			}
		}
	})
}

// History doesn't show this value, so the second erasure has only the mark of the first.
func TestEraseTwiceWhatOnlyAPlanHas(t *testing.T) {
	tier.SkipUnderRace(t)
	clitest.WithCluster(t, inprocess.Options{Static: true, Nodes: 3, Gateways: 2}, func(t *testing.T, c clitest.Cluster) {
		f := clitest.NewFleet(c)
		if err := os.WriteFile(filepath.Join(f.Dir, "password"), []byte(leaked), 0o600); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if status, _ := f.RollOut(ctx, "new", "-hold=1m"); status == 0 {
			t.Fatal("the rollout has ended")
		}
		c.Expect(1, "no key is known", "log", passwordKey)
		for range 2 {
			c.Expect(0, "no old value is left", "erase", "-yes", passwordKey)
		}
		if files := filesWithLeak(c); len(files) > 0 {
			t.Errorf("the password is still in %q", files)
		}
	})
}
