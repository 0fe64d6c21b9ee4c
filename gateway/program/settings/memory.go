package settings

import (
	"fmt"

	"ringkv/hashring/base/machine"
)

// This file has the checks of -memory.

// minMemory catches a -memory whose unit was forgotten.
const minMemory = 1 << 20

func (f *Flags) checkMemory() error {
	if f.Memory > 0 && f.Memory < minMemory {
		return fmt.Errorf("-memory is only %d bytes: want a size with its unit, such as 512MiB", f.Memory)
	}
	return nil
}

// memoryWarnings returns a warning if -memory is more than m has.
func (f *Flags) memoryWarnings(m machine.Machine) []string {
	if f.Memory == 0 {
		return nil
	}
	detected := Bytes(m.MemoryLimit())
	if detected == 0 || f.Memory <= detected {
		return nil
	}
	return []string{fmt.Sprintf("-memory %v is above the %v that the machine or its control group allows, so the kernel "+
		"may kill this process before it refuses any load: raise that limit, or lower -memory", &f.Memory, &detected)}
}
