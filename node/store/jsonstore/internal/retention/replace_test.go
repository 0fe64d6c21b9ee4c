package retention

import (
	"errors"
	"slices"
	"testing"
	"time"
)

func TestWhichFilesMayBeMerged(t *testing.T) {
	n := newNode(t)
	file := func(minute, segment int) File {
		at := n.wall.Add(time.Duration(minute) * time.Minute)
		return File{Name: fileName(at, segment, "id"), Time: at, Size: int64(segment)}
	}
	const refused = 9 // the segment number of a file that the caller doesn't accept
	for name, tc := range map[string]struct {
		files []File
		want  int // how many of the last files
	}{
		"all of one hour":             {[]File{file(1, 1), file(1, 2), file(2, 3), file(3, 4)}, 4},
		"none of the hour before":     {[]File{file(59, 1), file(60, 2), file(61, 3)}, 2},
		"none before a refused one":   {[]File{file(1, 1), file(2, refused), file(3, 3), file(4, 4)}, 2},
		"no part of an earlier time":  {[]File{file(1, refused), file(1, 10), file(2, 11), file(3, 12)}, 2},
		"a part of the same time":     {[]File{file(1, refused), file(1, 10), file(1, 11)}, 2},
		"none across a backfill":      {[]File{file(1, 1), file(2, 0), file(3, 3)}, 1},
		"none together with backfill": {[]File{file(1, 1), file(2, 0)}, 1},
	} {
		n.files = tc.files
		got := n.Mergeable(tc.files[len(tc.files)-1], func(f File) bool { return f.Size != refused })
		if !slices.Equal(got, tc.files[len(tc.files)-tc.want:]) {
			t.Errorf("%s: got %d files, want %d", name, len(got), tc.want)
		}
	}
}

func TestAReplacementDoesNotBringBackAnEvictedFile(t *testing.T) {
	n := newNode(t)
	n.retain(2)
	old := n.Files()
	r, err := n.NewReplacement(old, "new")
	if err != nil {
		t.Fatal(err)
	}
	n.evictOldest(errors.New("the disk is full"))
	if err := r.Commit(); !errors.Is(err, ErrEvicted) {
		t.Errorf("Commit = %v, want ErrEvicted", err)
	}
	if names := slices.DeleteFunc(n.disk.Names(), func(name string) bool { return !Owns(name) }); len(names) != 1 ||
		names[0] != old[1].Name {
		t.Errorf("there are %q, want only %s", names, old[1].Name)
	}
}
