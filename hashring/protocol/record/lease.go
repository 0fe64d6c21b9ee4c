package record

// LeaseType is the type of a value that only says that its writer is alive, such as the key of a leader election. The
// renewals of its TTL keep its version, and history leaves them out. Package client has a copy of this constant.
const LeaseType = "text/vnd.ringkv.lease"

// IsLease reports whether r has a value of LeaseType that expires.
func (r Record) IsLease() bool { return !r.Deleted && r.Type == LeaseType && r.Expires != 0 }
