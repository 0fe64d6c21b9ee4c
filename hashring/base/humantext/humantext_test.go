package humantext

import "testing"

func TestSize(t *testing.T) {
	for bytes, want := range map[int64]string{0: "0B", 1000: "1000B", 1 << 20: "1MiB", 3 << 29: "1.5GiB", 400e6: "381.5MiB"} {
		if got := Size(bytes); got != want {
			t.Errorf("Size(%d) = %q, want %q", bytes, got, want)
		}
	}
}

func TestFirstFew(t *testing.T) {
	names := []string{"a", "b", "c", "d"}
	for n, want := range []string{"", "a", "a, b", "a, b and 1 more", "a, b and 2 more"} {
		if got := FirstFew(names[:n], 2); got != want {
			t.Errorf("FirstFew(%q, 2) = %q, want %q", names[:n], got, want)
		}
	}
}
