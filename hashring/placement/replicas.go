package placement

// This file has the rules for the number of replicas. The placement's number applies everywhere. A node's -replicas is
// the number that it asks for, and the controller raises the placement's number once all nodes ask for more.

// Admits reports whether a node's -replicas lets it take part: it must not be below the placement's number.
func (d *Document) Admits(m Member) bool { return m.Replicas == 0 || m.Replicas >= d.Replicas }

// NextRaised returns the document that follows d with more replicas, and the same nodes.
func NextRaised(d *Document, replicas int, why string) (*Document, error) {
	next, err := Next(d, d.Nodes, why)
	if err != nil {
		return nil, err
	}
	next.Replicas = replicas
	return next.fitted()
}

// RaiseShortfalls is Shortfalls for the move to more replicas on the same nodes.
func (d *Document) RaiseShortfalls(replicas int, rooms map[string]Room) []Shortfall {
	return d.shortfalls(d.Nodes, replicas, rooms)
}
