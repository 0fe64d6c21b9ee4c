package httpapi

// This file reports a listener's limits. Each is the lowest of a fixed number, the open files and the memory, so the
// status gets the value and the remedy of the one that binds.

const (
	moreGateways = "spread the clients over more gateways"
	moreFiles    = "allow more open files (LimitNOFILE, ulimit -n), or " + moreGateways
	moreMemory   = "give the gateway more memory (and raise -memory if that is set), or " + moreGateways
)

// noteFull reports that there is no room for another connection.
func (l *listener) noteFull() {
	l.mu.Lock()
	defer l.mu.Unlock()
	most, advice := l.maxConnsLocked(), moreGateways
	if int64(most) == l.connsInMemoryLocked() {
		advice = moreMemory
	} else if most == l.maxFiles-len(l.waiting) {
		advice = moreFiles
	}
	l.connLimit.ReachedAt(most, advice)
}

// noteOutOfFiles reports that the operating system has refused a file for another connection.
func (l *listener) noteOutOfFiles() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.connLimit.ReachedAt(len(l.conns), moreFiles)
}

// noteTurnedAwayLocked reports that a blocking query has found no place.
func (l *listener) noteTurnedAwayLocked() {
	advice := moreGateways
	if l.freeWaitsLocked() < int64(l.maxWaiting-len(l.waiting)) {
		advice = moreMemory
	} else if l.maxWaiting < maxWaiting {
		advice = moreFiles
	}
	l.waitLimit.ReachedAt(len(l.waiting), advice)
}
