package blobstore

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"ringkv/deploy/ringkv/internal/output"
)

func TestWhatMeansSomethingElseIsNoNewFolder(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, location := range []string{"-", "backup@host:/srv/ringkv", "host:backups", "10.0.0.12:22/x", "[::1]:x",
		"sftp:user@host:/srv", "rclone:remote:path", "b2:bucket", "arn:aws:s3:::backups", `C:\backups`, `\\nas\share`,
		"~", "~/backups", "~ringkv/x", "$HOME/x", "${DIR}", "%TEMP%/x", "{{ dir }}", `"/var/backups"`, "|gzip",
		"backups\r", " backups", "s3.amazonaws.com/backups", "b.s3.eu-west-1.amazonaws.com", "s3//backups",
		"s3/backups/prod", "gcs/backups",
		"backup.jsonl.gz", "dir/consul.snap", "b/${ENV}", "b/$(date +%F)", "b/`hostname`/x",
		"bk -keep-days 7", "–keep-days=7", "RINGKV_BACKUP=/x", "b/%DATE%", "b/%Y-%m-%d", "b/*", "“b”"} {
		if _, err := Open(silent, location, false); !strings.Contains(fmt.Sprint(err), "write ./ before it") {
			t.Errorf("Open(%q): %v, want a refusal", location, err)
		}
		if _, err := Open(silent, "./"+location, false); err != nil {
			t.Errorf("Open(%q): %v", "./"+location, err)
		}
	}
	if IsLocalFile("user:secret@host:x.gz") {
		t.Error("a remote file counts as a local one, whose name errors repeat")
	}
	if _, err := Open(silent, "//no-such-server/share", false); !strings.Contains(fmt.Sprint(err), "another machine") {
		t.Errorf("a share: %v", err)
	}
	if err := errors.Join(os.MkdirAll("host:/srv", 0o700), os.MkdirAll("d/e$f", 0o700), os.Mkdir("s3", 0o700)); err != nil {
		t.Fatal(err)
	}
	for _, location := range []string{"host:/srv", "backups", ".", "../x:y", "a/b:c", "/var/a:b", "/" + t.TempDir(),
		"2026-12-24T14:05:00+01:00", "before-14:05", "kv.example.com", "s3-copies", "prod@2026", "a b", "x.gz/", "d/e$f/2026",
		"a%20b%AB%F0", "env=prod/b", "kv - copy", "s3/2026", "gcs"} {
		if p, err := Open(silent, location, false); err != nil || p != folder(location) {
			t.Errorf("Open(%q) = %v, %v", location, p, err)
		}
	}
}

func TestS3Locations(t *testing.T) {
	fakeS3(t, nil)
	for location, want := range map[string]string{
		"s3://backups/prod?endpoint=secret": "AWS_ENDPOINT_URL",
		"s3://backups?region=secret":        "no query",
		"s3://id:secret@backups/prod":       "no credentials",
		"s3://id:secret/secret@backups":     "no credentials",
		"s3://localhost:9000/backups":       "no host",
		"s3://backups/prod\r":               "white space",
		"https://id:secret@localhost/b":     "neither",
		"s3://backups/./why?":               "s3://backups/why?<nil>",
		"s3://backups/./prod":               "s3://backups/./prod<nil>",
		"s3://tenant:backups/prod/":         "s3://tenant:backups/prod<nil>",
	} {
		p, err := Open(silent, location, false)
		if got := fmt.Sprintf("%v%v", p, err); !strings.Contains(got, want) || strings.Contains(got, "secret") {
			t.Errorf("Open(%q) = %s, want %s", location, got, want)
		}
	}
}

var silent = &output.Console{Err: io.Discard}

func TestAnOddFolderInS3GetsAWarning(t *testing.T) {
	fakeS3(t, nil)
	for folder, warns := range map[string]bool{"$ENV": true, "/prod": true, "prod/": false} {
		var said strings.Builder
		if _, err := Open(&output.Console{Err: &said}, "s3://backups/"+folder, false); err != nil || (said.Len() > 0) != warns {
			t.Errorf("for %s, Open says %q (%v)", folder, &said, err)
		}
	}
}

func TestThePackagesUnitRefusesWhatVanishes(t *testing.T) {
	unit, err := os.ReadFile("../../../package/ringkv-backup.service")
	set := regexp.MustCompile(`(?m)^Environment=` + temporaryVariable + `=(.*)$`).FindSubmatch(unit)
	if set == nil {
		t.Fatalf("the unit doesn't set %s (%v)", temporaryVariable, err)
	}
	t.Setenv(temporaryVariable, string(set[1]))
	for location, lost := range map[string]bool{"/tmp": true, "/tmp/b": true, "/var/tmp/backups": true,
		"/var/backups/../tmp/b": true, "/var/tmp2": false, "/var/backups/ringkv": false} {
		if _, err := Open(silent, location, false); strings.Contains(fmt.Sprint(err), "would be lost") != lost {
			t.Errorf("Open(%q): %v", location, err)
		}
	}
	temporary := t.TempDir()
	t.Setenv(temporaryVariable, temporary)
	t.Chdir(t.TempDir())
	if err := os.Symlink(temporary, "link"); err != nil {
		t.Fatal(err)
	}
	_, errBare := Open(silent, filepath.Join("link", "new"), false)
	_, errMeant := Open(silent, "./link/new", false)
	if strings.Count(fmt.Sprint(errors.Join(errBare, errMeant)), "would be lost") != 2 {
		t.Errorf("through a link: %v, %v", errBare, errMeant)
	}
}
