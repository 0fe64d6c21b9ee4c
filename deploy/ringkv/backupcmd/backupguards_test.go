//go:build unix

package backupcmd

import (
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"ringkv/deploy/ringkv/internal/clitest"
)

func TestAPlaceOfEncryptedBackupsGetsNoPlainFile(t *testing.T) {
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		place := t.TempDir()
		s.Put("app/secret", "1")
		s.Run(0, "whole", "ringkv backup "+place)
		s.Run(0, "whole", "ringkv backup -encrypt-to "+testRecipient(t)+" "+place)
		before := filesIn(place)
		s.Run(1, "is encrypted.*add -encrypt-to", "ringkv backup "+place)
		if after := filesIn(place); !slices.Equal(after, before) {
			t.Errorf("the place has %q, want %q", after, before)
		}
		s.Run(0, "whole", "ringkv backup "+t.TempDir())
	})
}

func TestARestoreAtTheTimeOfAnAccidentSaysThatItIncludesIt(t *testing.T) {
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		place := t.TempDir()
		s.Put("app/host", "db")
		s.Put("app/pool", "20")
		s.Run(0, "", "ringkv backup "+place)
		time.Sleep(time.Minute)
		s.Put("app/pool", "0")
		time.Sleep(time.Minute)
		s.Run(0, "", "ringkv backup "+place)
		accident := regexp.MustCompile(`(?m)^(\S+)\tput.*"0"`).FindStringSubmatch(s.Run(0, "", "ringkv log -from "+place+" app/pool"))[1]
		restore := "ringkv restore -only app/ -replace -delete -yes " + place + " -at "
		said := s.Run(0, "(?s)change of app/pool, and includes that.*has changed nothing.*0 keys stored, 2 left alone", restore+accident)
		said = s.Run(0, "1 keys stored, 1 left alone", restore+regexp.MustCompile(`use -at (\S+)`).FindStringSubmatch(said)[1])
		if regexp.MustCompile("includes that|changed nothing").MatchString(said) {
			t.Errorf("the restore of the time before the accident says:\n%s", said)
		}
		s.ExpectValue("app/pool", "20")
	})
}

func TestARestoreTakesNoBackupThatHasLostMostKeys(t *testing.T) {
	clitest.WithShell(t, clitest.SmallCluster, func(t *testing.T, s clitest.Shell) {
		place := t.TempDir()
		for _, key := range []string{"app/a", "app/b", "app/c", "kept"} {
			s.Put(key, "1")
		}
		s.Run(0, "", "ringkv backup "+place)
		s.Run(0, "", "ringkv rm -r -yes app/")
		s.Run(0, "", "ringkv backup "+place)
		s.Run(0, "", "ringkv rm kept")
		all := filesOfKind(place, "ringkv-")
		s.Run(1, "(?s)as large as "+filepath.Base(all[0])+".*nothing was stored.*PLACE/NAME", "ringkv restore "+place)
		s.ExpectKeys("", "")
		s.Run(0, "1 keys stored", "ringkv restore "+all[1])
		s.Run(0, "3 keys stored", "ringkv restore "+all[0])
	})
}
