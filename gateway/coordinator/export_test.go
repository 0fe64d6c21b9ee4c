package coordinator

// Lanes returns how many keys have a lane.
func (c *Coordinator) Lanes() int { return c.lanes.Len() }
