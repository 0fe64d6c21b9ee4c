package frontcode

import "testing"

func FuzzANameComesBack(f *testing.F) {
	for _, last := range []string{"", "a", "app/config/first", "app/config/second/part"} {
		f.Add(last, "app/config/second")
	}
	f.Fuzz(func(t *testing.T, last, name string) {
		shared, suffix, rest, ok := Cut(Append(nil, last, name), len(last))
		if !ok || len(rest) > 0 || last[:shared]+string(suffix) != name {
			t.Fatalf("Cut = %d, %q, %q, %v", shared, suffix, rest, ok)
		}
		if shared < len(last) && len(suffix) > 0 && last[shared] == suffix[0] {
			t.Errorf("only %d bytes are shared", shared)
		}
		Cut([]byte(name), len(last)) // must not panic
	})
}
