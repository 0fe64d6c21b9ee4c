package backups

//lint:file-ignore SA1019 age deprecates X25519 keys, but most users have such keys, and their backups must go on.

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"
	"filippo.io/age/armor"
	"golang.org/x/text/encoding/unicode"
)

func TestFilesOfPrivateKeys(t *testing.T) {
	first, _ := age.GenerateX25519Identity()
	second, _ := age.GenerateHybridIdentity()
	a, b, public := first.String(), second.String(), first.Recipient().String()
	file := "# created: today\n# public key: " + public + "\n" + a + "\n"
	powerShell, _ := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(file)
	path := filepath.Join(t.TempDir(), "key.txt")
	for i, tt := range []struct{ file, want string }{
		{file, "1 <nil>"},
		{" " + a + " \t\r\n", "1 <nil>"},
		{"\ufeff" + file + "\ufeff" + b, "2 <nil>"},
		{"\ufeff# none\ufeff" + a + b + "# a comment", "2 <nil>"},
		{powerShell + powerShell, "2 <nil>"},
		{"Public key: " + public + "\n" + file, "1 <nil>"},
		{`KEY="` + a + `"`, "1 <nil>"},
		{"# " + b + "\n" + a, "1 <nil>"},
		{file + a[:len(a)-1], "line 4 is cut off"},
		{public, "only a public key"},
		{"-----BEGIN OPENSSH PRIVATE KEY-----\nhidden\n", "not supported"},
		{"AGE-PLUGIN-YUBIKEY-1hidden", "not supported"},
		{"age-encryption.org/v1\n-> scrypt hidden", "age -d"},
		{"hidden", "no line AGE-SECRET-KEY-1"},
	} {
		if err := os.WriteFile(path, []byte(tt.file), 0o600); err != nil {
			t.Fatal(err)
		}
		keys, err := ReadIdentities(path)
		if got := fmt.Sprint(len(keys), " ", err); !strings.Contains(got, tt.want) || strings.Contains(got, "hidden") ||
			strings.Contains(got, a[16:30]) {
			t.Errorf("file %d: %s, want %s", i, got, tt.want)
		}
	}
}

func TestListsOfPublicKeys(t *testing.T) {
	key, _ := age.GenerateX25519Identity()
	public := key.Recipient().String()
	for list, want := range map[string]string{
		"\ufeff# one\r\n" + public + " \r\n\ufeff" + public: "2 <nil>",
		public + " " + public + ", " + public:               "3 <nil>",
		"Public key: " + public:                             "1 <nil>",
		"ssh-ed25519 AAAAC3Nza me@host":                     "not supported",
		public + ",age1yubikey1qwt50d05nh5vutpdzmlg5wn80xq": "key 2 is a key of SSH or of a plugin",
		public[:61] + "1":                                   "no public key",
		"encryption.go":                                     "$(cat FILE)",
	} {
		if to, err := ParseRecipients(list); !strings.Contains(fmt.Sprint(len(to), " ", err), want) {
			t.Errorf("ParseRecipients(%q): %d keys, %v, want %s", list, len(to), err, want)
		}
	}
}

func TestABackupInASCIIArmor(t *testing.T) {
	public, private := newKey(t)
	in := newMemory()
	name, err := publish(t, in, public, twoKeys)
	if err != nil {
		t.Fatal(err)
	}
	var armored bytes.Buffer
	w := armor.NewWriter(&armored)
	_, _ = w.Write(in.files[name])
	_ = w.Close()
	in.files[name] = armored.Bytes()
	if got, err := restore(t, Source{in, name, private}, func() {}); got != twoKeys {
		t.Errorf("restored %q (%v)", got, err)
	}
}

func TestAKeyFileWhoseLinesWereJoined(t *testing.T) {
	_, err := parseIdentities("# created: today # public key: age1a AGE-SECRET-KEY-1A\n")
	wantError(t, "parseIdentities", err, "a line of its own")
}
