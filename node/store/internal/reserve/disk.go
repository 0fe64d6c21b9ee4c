package reserve

import "ringkv/node/store/disk"

// Disk returns the reserve's disk for files that a node can't do without: they may take all of the reserve.
func (r *Reserve) Disk() disk.Disk { return spendingDisk{r.disk, r} }

type spendingDisk struct {
	disk.Disk
	reserve *Reserve
}

type spendingFile struct {
	disk.File
	reserve *Reserve
}

// Create implements disk.Disk.
func (d spendingDisk) Create(name string) (disk.File, error) {
	f, err := d.reserve.Create(name)
	if err != nil {
		return nil, err
	}
	return spendingFile{f, d.reserve}, nil
}

// Rename implements disk.Disk.
func (d spendingDisk) Rename(from, to string) error {
	return d.reserve.Spend(Compaction, 0, func() error { return d.Disk.Rename(from, to) })
}

// WriteAt implements disk.File.
func (f spendingFile) WriteAt(p []byte, off int64) (int, error) {
	if err := f.reserve.Write(Compaction, f.File, p, off); err != nil {
		return 0, err
	}
	return len(p), nil
}

// Create makes a file, whose name may need a block of the directory. Writes to the file don't use the reserve.
func (r *Reserve) Create(name string) (f disk.File, err error) {
	err = r.Spend(Compaction, 0, func() error {
		f, err = r.disk.Create(name)
		return err
	})
	return f, err
}

// Write is f.WriteAt with room from the reserve, down to floor.
func (r *Reserve) Write(floor Floor, f disk.File, p []byte, off int64) error {
	return r.Spend(floor, len(p), func() error {
		_, err := f.WriteAt(p, off)
		return err
	})
}
