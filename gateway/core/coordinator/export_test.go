package coordinator

// Latches returns how many keys have a latch.
func (c *Coordinator) Latches() int { return int(c.latches.count.Load()) }
